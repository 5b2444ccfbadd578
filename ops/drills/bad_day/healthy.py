"""The healthy queue, which must not notice its neighbour's bad day."""

import logging
import threading
import time
from collections.abc import Iterator
from queue import SimpleQueue
from typing import NamedTuple

from lib.driver import Failure, progress
from weir_queue import Job, Queue, QueueError, ServerError

from .plan import HEALTHY_QUEUE, Check, Plan

COUNTER = f"{HEALTHY_QUEUE}:commits"
PAUSE_SECONDS = 0.1


class Wait(NamedTuple):
    began: float
    ended: float


class HealthyQueue:
    """Times one job after another from `add` to its handler. They share a key, so a slow commit delays the next."""

    def __init__(self, url: str, runs: bool) -> None:
        self.queue: Queue[int] = Queue(url, HEALTHY_QUEUE, timeout="2m")
        self.waits: list[Wait] = []
        self.refused_adds = self.worker_refusals = 0
        self.failure: QueueError | None = None
        self.started: SimpleQueue[int] = SimpleQueue()
        self.stopping = threading.Event()
        logging.getLogger("weir_queue").addFilter(self._on_warning)
        self.queue.worker(self._handle, runs=runs)
        self.threads = [threading.Thread(target=task, daemon=True) for task in (self._work, self._produce)]
        for thread in self.threads:
            thread.start()

    def check(self) -> None:
        if self.failure:
            raise Failure(f"the healthy queue failed: {self.failure}")

    def results(self, plan: Plan, killed_at: float, elected_at: float, commits: int) -> Iterator[Check]:
        during = {wait for wait in self.waits if wait.began <= elected_at and wait.ended >= killed_at}
        yield Check("healthy queue: jobs", len(self.waits), "jobs")
        yield Check("healthy queue: missing or extra commits", abs(commits - len(self.waits)), "jobs", 0)
        yield Check("healthy queue: OOM for its producer", self.refused_adds, "errors", None if plan.volume_mb else 0)
        yield Check("healthy queue: OOM for its worker", self.worker_refusals, "errors", 0)
        yield Check("healthy queue: longest wait", longest(set(self.waits) - during), "s", plan.wait_seconds)
        yield Check("healthy queue: longest wait in the failover", longest(during), "s")

    def _on_warning(self, record: logging.LogRecord) -> bool:
        self.worker_refusals += "OOM" in record.getMessage()
        progress(f"  {record.getMessage()}")
        return False

    def _handle(self, job: Job[int]) -> None:
        job.write("INCR", COUNTER)
        self.started.put(job.data)

    def _work(self) -> None:
        try:
            self.queue.run()
        except QueueError as error:
            self.failure = error

    def _produce(self) -> None:
        while not self.stopping.wait(PAUSE_SECONDS):
            number, began = len(self.waits), time.monotonic()
            try:
                self.queue.add(number, key="customer", id=number)
            except QueueError as error:
                if isinstance(error, ServerError) and error.code == "OOM":
                    self.refused_adds += 1
                else:
                    self.failure = error
                continue
            while self.started.get() != number:
                pass
            self.waits.append(Wait(began, time.monotonic()))
            if (seconds := time.monotonic() - began) > 1:
                progress(f"  a healthy job waited {seconds:.1f} s")
        self.queue.stop()


def longest(waits: set[Wait]) -> float:
    return round(max((wait.ended - wait.began for wait in waits), default=0), 2)
