"""Takes, renews and settles the jobs of one group. Each has its own thread, so no handler can delay it."""

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from typing import Any

from ._attempt import Result, log_death
from ._batch import BatchHandler
from ._batch_buffer import BatchBuffer
from ._buffer import Buffer
from ._children import Children
from ._connection import Backoff, log
from ._errors import QueueError, ServerError, UnavailableError
from ._executor import Executor, LocalExecutor
from ._fork_server import ForkServer
from ._group import Group
from ._held import HeldJobs
from ._hooks import STOP_SECONDS
from ._interrupt import Interrupt
from ._job import Job
from ._leases import Leases
from ._loop import Loop
from ._options import Definition, Handler
from ._progress import Progress
from ._results import Results
from ._taking import Taker
from ._taking_ahead import AheadTaker

CLEANUP_SECONDS = 2.0


@dataclass(frozen=True)
class Summary:
    """The attempts of one run."""

    done: int = 0
    failed: int = 0
    returned: int = 0
    """Given back without spending an attempt, as by `RetryAfter`, `cancel` or a shutdown."""
    lost: int = 0
    """The server rejected the result as late, or never confirmed it."""


class Worker:
    def __init__(self, definition: Definition, policy: dict[str, Any], loop: Loop, forks: ForkServer | None) -> None:
        self.definition = definition
        self.failure: Exception | None = None
        self.group = Group(definition, policy)
        self.buffer = self._make_buffer()
        self.held = self.buffer or HeldJobs(definition.title)
        self.executor: Executor = (
            Children(definition, forks, self.held, self.fail)
            if forks
            else LocalExecutor(definition, loop, self.held.handler_ended)
        )
        self.leases = Leases(self.group, self.held, self.executor)
        if self.buffer:
            self.buffer.executor = self.executor
            self.taker: Taker = AheadTaker(definition, self.group, self.buffer, self.leases, self.executor)
        else:
            self.taker = Taker(definition, self.group, self.held, self.leases, self.executor)
        self.results = Results(self.group, self.held, self.buffer is not None, self._report_death)
        self.reporter = ThreadPoolExecutor(1, "weir_deaths")

    def start(self, interrupt: Interrupt) -> None:
        self.taker.interrupt = interrupt
        processes = self.definition.processes
        size = f"{processes} child processes" if processes else f"concurrency {self.definition.concurrency}"
        log.info("%s: started with %s", self.group.title, size)
        progress = Progress(self.group, self.held)
        steps = [self.taker.take, self.results.settle, self.leases.renew, self.leases.watch, progress.report]
        for step in [*steps, self.buffer.expire] if self.buffer else steps:
            threading.Thread(target=self._repeat, args=[step], name=f"weir_{step.__name__}", daemon=True).start()

    def fail(self, error: Exception) -> None:
        """The runner stops, and raises the first such error."""
        self.failure = self.failure or error

    def return_jobs(self) -> None:
        result = Result("SILENT", "Shutdown: the worker stopped before the job was finished")
        self.held.advance()  # This returns the buffer.
        for attempt in (attempts := self.held.snapshot()):
            attempt.may_wait_for_room = False
            # A child that is cleaning up is soon killed, and must not overlap the next attempt.
            if not self.executor.can_kill:
                attempt.settle_at = 0
        for attempt in attempts:
            self.leases.cancel(attempt, result, CLEANUP_SECONDS)

    def set_loop_blocked(self, is_blocked: bool) -> None:
        """A worker that needs the blocked event loop leaves its jobs to other processes."""
        with self.held.lock:
            stuck = [attempt for attempt in self.held.running if attempt.lead.needs_loop] if is_blocked else []
        self.taker.is_suspended = bool(stuck)
        for attempt in stuck:
            self.leases.cancel(attempt, Result("SILENT", "Blocked: another handler has blocked the event loop"))

    def close(self) -> None:
        self.held.close()
        if unsettled := self.held.snapshot():
            self.results.outcomes["lost"] += len(unsettled)
            log.warning(
                "%s: %d results are not confirmed, so those jobs may run again", self.group.title, len(unsettled)
            )
            self.held.release(dict.fromkeys(unsettled, False))
        elif not self.taker.is_taking:
            with contextlib.suppress(QueueError):
                self.group.send([["XGROUP", "DELCONSUMER", *self.group.words, self.group.consumer]])
        self.executor.close()
        if self.definition.handler and self.definition.handler.reports_deaths:
            wait([self.reporter.submit(int)], STOP_SECONDS)
        self.reporter.shutdown(wait=False)

    def _report_death(self, job: Job[Any], error: str) -> None:
        """The program's code must not delay the results of other jobs."""

        def report(handler: Handler) -> None:
            try:
                handler.report_death(job, error)
            except Exception:  # noqa: BLE001
                log.warning("%s: cannot report the end of %r", self.group.title, job, exc_info=True)
            log_death(self.group.title, job)

        if (handler := self.definition.handler) and handler.reports_deaths and not self.held.closed.is_set():
            self.reporter.submit(report, handler)
        else:
            log_death(self.group.title, job)

    def _make_buffer(self) -> Buffer | None:
        if isinstance(handler := self.definition.handler, BatchHandler):
            return BatchBuffer(self.definition, handler, self.group, self.fail)
        return Buffer(self.definition, self.group, self.fail) if self.definition.takes_ahead else None

    def _repeat(self, step: Callable[[], None]) -> None:
        backoff = Backoff()
        while not self.held.closed.is_set():
            try:
                step()
                backoff = Backoff()
            except Exception as error:  # noqa: BLE001
                is_full = isinstance(error, ServerError) and error.code == "OOM"
                if not is_full and not isinstance(error, UnavailableError):
                    self.fail(error)
                backoff.wait(error)
