"""The program of a child process: it runs one job or batch at a time, and its parent reports the results.

The child first sends None when it is ready, or the text of an error. It then answers each `Request` with None before
the call and a `Reply` after it, until it receives None. In between, it sends the jobs' notes when they change, and
receives the indexes of the cancelled jobs. Once all are cancelled, it interrupts the handler.
"""

import asyncio
import contextlib
import math
import os
import queue
import sys
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

from . import _django
from ._attempt import Attempt, Result, describe, is_final, log_failure, result_of
from ._connection import Command
from ._executor import LocalExecutor
from ._exit import flush_output
from ._fork_server import PARENT_CHECK_SECONDS, kill
from ._held import TICK_SECONDS
from ._job import Job
from ._loop import Loop, run_loop
from ._main_thread import MainThread, SideThread, has_async_code
from ._options import Definition
from ._signals import ignore_signals
from ._threads import Threads
from ._tracing import flush_spans


class Request(NamedTuple):
    jobs: list[dict[str, Any]]
    is_last_attempt: bool
    trace: dict[str, str]


class Outcome(NamedTuple):
    result: Result
    writes: list[Command]
    written_bytes: int
    value: bytes | None
    repairs: bytes | None
    is_reported: bool


class Reply(NamedTuple):
    outcomes: list[Outcome]
    resident_bytes: int
    stop_requested: bool


def serve_parent(definition: Definition, run: Sequence[Definition], pipe: Connection) -> None:
    ignore_signals()
    # The parent learns of a crash when the pipe closes, so a process that a handler forks must not keep it open.
    os.register_at_fork(after_in_child=pipe.close)
    _django.leave_parent()
    main = None if has_async_code(definition) else MainThread()

    def run_event_loop() -> None:
        with contextlib.suppress(EOFError, ConnectionError):  # The parent is gone.
            run_loop(serve(definition, run, pipe, main))

    if main:
        main.serve_beside(run_event_loop)
    else:
        run_event_loop()
    flush_spans()
    # A forked process does not run the exit function that would do this.
    if flush_events := getattr(sys.modules.get("sentry_sdk"), "flush", None):
        flush_events()


async def serve(definition: Definition, run: Sequence[Definition], pipe: Connection, main: MainThread | None) -> None:
    watch_fork_server(os.getppid())
    async with contextlib.AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(definition.hooks.started(main))
        except Exception as error:  # noqa: BLE001 - The parent raises it.
            pipe.send(f"check on_start: {describe(error)}")
            return
        session = Session(definition, stack.enter_context(Loop()), pipe, main)
        await Threads("weir_child").call(session.run_jobs, run)


class Session:
    def __init__(self, definition: Definition, loop: Loop, pipe: Connection, main: MainThread | None) -> None:
        self.definition, self.pipe = definition, pipe
        self.thread = main or SideThread(definition.title)
        self.outcomes: queue.SimpleQueue[Outcome] = queue.SimpleQueue()
        self.executor = LocalExecutor(definition, loop, self._conclude, self.thread)

    def run_jobs(self, run: Sequence[Definition]) -> None:
        self.pipe.send(None)
        while request := self.pipe.recv():
            if not isinstance(request, Request):
                continue  # The call ended before this cancellation arrived.
            outcomes = self._call(request)
            # A later job may get this process killed.
            flush_output()
            size = resident_bytes() if self.definition.child_bytes_max < math.inf else 0
            self.pipe.send(Reply(outcomes, size, any(each.stop_requested for each in run)))
        self.thread.is_interrupted = False

    def _call(self, request: Request) -> list[Outcome]:
        jobs: list[Job[Any]] = [Job(self.definition.stream, each) for each in request.jobs]
        lead, *others = (Attempt(job, receipt=b"", lease=math.inf, renewed_at=0) for job in jobs)
        lead.batch, lead.job.is_last_attempt = [lead, *others], request.is_last_attempt
        lead.span.resume(request.trace)
        self.pipe.send(None)
        self.executor.start([lead])
        outcomes = [self._await_handler(lead), *(self.outcomes.get() for _ in others)]
        lead.batch = ()
        return outcomes

    def _conclude(self, attempt: Attempt, error: BaseException | None) -> None:
        job, result = attempt.job, result_of(error)
        job._is_over = True
        if result.action in ("FAIL", "FATAL") and not job._is_cancelled():
            job._is_reported = is_final(job, result, error)
            log_failure(self.definition.title, job, error)
        self.outcomes.put(Outcome(result, job._writes, job._written_bytes, job._result, job._repairs, job._is_reported))

    def _await_handler(self, lead: Attempt) -> Outcome:
        jobs, sent = [each.job for each in lead.members], dict[int, dict[str, bytes]]()
        while True:
            try:
                return self.outcomes.get(timeout=TICK_SECONDS)
            except queue.Empty:
                if self.pipe.poll():
                    self._cancel(lead, [jobs[index] for index in self.pipe.recv()])
            finally:
                if changed := {
                    index: job._notes for index, job in enumerate(jobs) if job._notes != sent.get(index, {})
                }:
                    self.pipe.send(changed)
                    sent |= changed

    def _cancel(self, lead: Attempt, jobs: list[Job[Any]]) -> None:
        for job in jobs:
            job.cancelled.set()
        if all(each.job._is_cancelled() for each in lead.members):
            if lead.thread or not lead.needs_loop:
                self.thread.interrupt()
            # A plain handler may be about to return a coroutine.
            if not (lead.thread and lead.needs_loop):
                self.executor.loop.cancel(lead)


def watch_fork_server(pid: int) -> None:
    """The fork server kills its children when it exits, unless it is killed itself."""
    if os.getppid() != pid:
        kill(os.getpid())
    asyncio.get_running_loop().call_later(PARENT_CHECK_SECONDS, watch_fork_server, pid)


def resident_bytes() -> int:
    """Without /proc, this returns the peak."""
    import resource  # Windows lacks it.

    try:
        with open("/proc/self/statm") as pages:
            return int(pages.read().split()[1]) * resource.getpagesize()
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
