"""Runs workers until a signal, a request to stop, a permanent error or an empty queue, and shuts them down."""

import asyncio
import contextlib
import threading
import time
from collections import Counter
from collections.abc import Sequence
from typing import Any, TypedDict

from ._connection import SOCKET_SECONDS, WARN_EVERY_SECONDS, log
from ._errors import UnavailableError
from ._options import Definition
from ._signals import listening
from ._threads import in_thread
from ._units import Duration, check_names, milliseconds
from ._worker import TICK_SECONDS, Summary, Worker

FLUSH_SECONDS = SOCKET_SECONDS + 3
REPEATED_SIGNAL_SECONDS = 0.25


class RunOptions(TypedDict, total=False):
    drain: bool
    """Returns once no job is waiting, running or retrying. It does not wait for delayed and recurring jobs."""
    grace: Duration
    """How long a shutdown waits for running jobs before it returns them to the queue. The default is 25 seconds."""
    signals: bool
    """Whether SIGINT and SIGTERM stop the workers, if this is the main thread. The default is true."""


class Runner:
    def __init__(self, definitions: Sequence[Definition], options: RunOptions) -> None:
        check_names(options, RunOptions.__annotations__)
        if not definitions:
            raise ValueError("there is no worker to run; define one with @queue.worker()")
        self.definitions, self.options = list(definitions), options
        self.grace = milliseconds("grace", options.get("grace", "25s")) / 1000
        self.policies: list[dict[str, Any]] = []
        self.workers: list[Worker] = []
        self.report_at = time.monotonic() + WARN_EVERY_SECONDS
        self.first_signal_at: float | None = None
        for title, count in Counter(definition.title for definition in definitions).items():
            if count > 1:
                log.warning("%s: %d handlers have this queue and group, and each job goes to only one", title, count)
        for definition in definitions:
            definition.stop_requested = False

    def prepare(self) -> None:
        """All groups must exist before one starts, because the stream deletes the jobs that no group needs."""
        self.policies = [each.stream.prepare_group(each.group, each.policy) for each in self.definitions]

    async def run(self) -> Summary:
        self.workers = [Worker(*pair) for pair in zip(self.definitions, self.policies, strict=True)]
        has_signals = self.options.get("signals", True) and threading.current_thread() is threading.main_thread()
        with listening(self._on_signal) if has_signals else contextlib.nullcontext():
            try:
                for worker in self.workers:
                    worker.start()
                while not self._is_stopping() and not (self.options.get("drain") and await in_thread(self._is_drained)):
                    await asyncio.sleep(TICK_SECONDS)
            finally:
                await self._shut_down()
        for worker in self.workers:
            if worker.failure:
                raise worker.failure
        return Summary(**sum((worker.outcomes for worker in self.workers), Counter[str]()))

    def _is_stopping(self) -> bool:
        return any(worker.failure or worker.definition.stop_requested for worker in self.workers)

    def _stop(self) -> None:
        for definition in self.definitions:
            definition.stop_requested = True

    def _is_drained(self) -> bool:
        # A job of one queue can add to another that was already checked. A token changes with each delivery.
        tokens = [worker.token for worker in self.workers]
        if any(worker.held for worker in self.workers):
            return False
        for definition in self.definitions:
            try:
                counts = definition.stream.counts(definition.group, seconds=0)
            except UnavailableError:
                return False
            if counts.waiting or counts.running or counts.retrying:
                if time.monotonic() >= self.report_at:
                    log.warning("%s: still draining: %s; `weir keys` shows why jobs wait", definition.title, counts)
                    self.report_at = time.monotonic() + WARN_EVERY_SECONDS
                return False
        return tokens == [worker.token for worker in self.workers]

    async def _shut_down(self) -> None:
        self._stop()
        if running := sum(len(worker.active) for worker in self.workers):
            log.info("stopping: waiting up to %gs for %d jobs", self.grace, running)
        began = time.monotonic()
        try:
            while any(worker.held for worker in self.workers) and time.monotonic() < began + self.grace:
                await asyncio.sleep(TICK_SECONDS)
        finally:
            for worker in self.workers:
                worker.return_jobs()
            # In a thread, this completes even if the task is cancelled again.
            await asyncio.shield(in_thread(self._close))

    def _close(self) -> None:
        deadline = time.monotonic() + FLUSH_SECONDS
        while any(worker.held or worker.is_taking for worker in self.workers) and time.monotonic() < deadline:
            time.sleep(TICK_SECONDS)
        for worker in self.workers:
            worker.close()

    def _on_signal(self) -> None:
        # A launcher may forward a signal that the terminal has already sent to the whole process group.
        self.first_signal_at = self.first_signal_at or time.monotonic()
        if time.monotonic() - self.first_signal_at > REPEATED_SIGNAL_SECONDS:
            self.grace = 0
        self._stop()
