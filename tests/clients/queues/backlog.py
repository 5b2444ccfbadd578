"""Numbered jobs, and a proxy that sees which of them a worker takes together.

A worker sizes its takes from measured times, so a test cannot know in advance which job will be in the middle of one.
`intercept` therefore holds back the first large take, and the test then amends a job in it.
"""

import asyncio
import contextlib
import json
import re
import signal
from collections.abc import Callable, Iterator
from typing import Any

from lib.proxy import Filter, Proxy
from programs import PATIENCE_SECONDS, Program, Programs, entries, until
from weir_queue import NewJob, Queue

ROUND_TRIP_MS = 10
LARGE_TAKE = 5
REFILL = 60
NUMBER = re.compile(rb'"n": ?(\d+)')


class Link(Filter):
    """One filter for all connections."""

    def __init__(self) -> None:
        self.takes: list[list[int]] = []
        self.followers = 0
        self.is_armed = False
        self.held: list[int] = []
        # The next reply with each of these is lost.
        self.markers: list[bytes] = []

    async def reply(self, data: bytes) -> bytes:
        if b"\nreceipt\r" in data:
            self.takes.append([int(number) for number in NUMBER.findall(data)])
            self.followers += data.count(b"\nfollows\r")
            if self.is_armed and len(self.takes[-1]) >= LARGE_TAKE:
                self.is_armed, self.held = False, self.takes[-1]
        while self.held:
            await asyncio.sleep(0.002)
        if self.markers and self.markers[0] in data:
            del self.markers[0]
            raise ConnectionResetError
        return data


class Backlog:
    """Job N has the record `N`, and appends its number to a list when it commits."""

    def __init__(self, app: Programs, port: int, db: Callable[..., Any], queue: Queue[Any]) -> None:
        self.app, self.db, self.queue = app, db, queue
        self.link, self.proxy = Link(), Proxy(ROUND_TRIP_MS)
        self.url = f"redis://127.0.0.1:{self.proxy.expose(port, lambda: self.link)}/1"
        self.size = 0

    def close(self) -> None:
        self.proxy.close()

    def write(self, number: int) -> list[str]:
        return ["RPUSH", f"{self.app.name}:commits", str(number)]

    def add(self, count: int, keys: int = 0, priority: int = 3, **instructions: Any) -> None:
        def new_job(number: int) -> NewJob[Any]:
            data = {"n": number, "amendment": f"{number}.json", "writes": [self.write(number)], **instructions}
            return NewJob(data, id=str(number), key=number % keys if keys else None, priority=priority)

        self.queue.submit_many(map(new_job, range(self.size, self.size + count)))
        self.size += count

    def amend(self, number: int, **instructions: Any) -> None:
        (self.app.directory / f"{number}.json").write_text(json.dumps(instructions))

    def worker(self, *flags: str, **options: Any) -> Program:
        return self.app.worker(*flags, url=self.url, options={"backoff": "0s", **options})

    @contextlib.contextmanager
    def intercept(self, worker: Program, **jobs: Any) -> Iterator[int]:
        """Adds jobs until the worker takes many at once. Yields one in their middle, before the worker has got them."""

        def refill() -> list[int]:
            assert worker.process.poll() is None, worker.log
            if self.unfinished() < REFILL // 2:
                self.add(REFILL, **jobs)
            return self.link.held

        self.link.is_armed = True
        yield until(refill)[LARGE_TAKE // 2]
        self.link.held = []

    def unfinished(self) -> int:
        return self.db("XINFO", "JOBS", self.app.name)["queued"] if self.size else 0

    def finish(self, worker: Program) -> dict[str, int]:
        until(lambda: worker.process.poll() is not None or not self.unfinished())
        worker.process.terminate()
        return worker.summary()

    def end_leases(self, killed: Program) -> None:
        """Saves the wait for the leases of the only worker."""
        killed.finish(-signal.SIGKILL)
        until(lambda: not self.proxy.connections)
        for consumer in self.db("XINFO", "CONSUMERS", self.app.name, "workers"):
            self.db("XGROUP", "DELCONSUMER", self.app.name, "workers", consumer["name"])

    def supervise(self, worker: Program, **options: Any) -> None:
        """Replaces the worker after each crash, until the queue is empty."""
        while worker.process.wait(PATIENCE_SECONDS):
            self.end_leases(worker)
            worker = self.worker("--drain", **options)

    def numbers(self, *without: int) -> list[int]:
        return [number for number in range(self.size) if number not in without]

    def starts(self, attempt_min: int = 1) -> list[int]:
        events = [event for worker in self.app.started for event in worker.events("start")]
        return [event["data"]["n"] for event in events if event["attempt"] >= attempt_min]

    def retries(self) -> list[int]:
        return self.starts(attempt_min=2)

    def commits(self) -> list[int]:
        return list(map(int, self.db("LRANGE", f"{self.app.name}:commits", 0, -1)))

    def dead(self) -> dict[int, str]:
        letters = entries(self.db, f"{{{self.app.name}}}:dead")
        return {json.loads(letter["data"])["n"]: letter["dead-error"] for letter in letters}
