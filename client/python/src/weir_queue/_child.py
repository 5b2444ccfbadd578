"""The program of a child process: it runs one job or batch at a time, and its parent reports the results.

The child first sends None when it is ready, or the text of an error. It then answers each `Request` with None before
the call and a `Reply` after it, until it receives None. In between, it sends the jobs' notes when they change, and
receives the indexes of a batch's cancelled jobs.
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
from ._attempt import Attempt, Result, describe, log_failure, result_of
from ._connection import Command
from ._executor import LocalExecutor
from ._exit import flush_output
from ._fork_server import PARENT_CHECK_SECONDS, kill
from ._held import TICK_SECONDS
from ._job import Job
from ._loop import Loop, run_loop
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


class Reply(NamedTuple):
    outcomes: list[Outcome]
    resident_bytes: int
    stop_requested: bool


def serve_parent(definition: Definition, run: Sequence[Definition], pipe: Connection) -> None:
    ignore_signals()
    # The parent learns of a crash when the pipe closes, so a process that a handler forks must not keep it open.
    os.register_at_fork(after_in_child=pipe.close)
    _django.leave_parent()
    with contextlib.suppress(EOFError, ConnectionError):  # The parent is gone.
        run_loop(serve(definition, run, pipe))
    flush_spans()


async def serve(definition: Definition, run: Sequence[Definition], pipe: Connection) -> None:
    watch_fork_server(os.getppid())
    async with contextlib.AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(definition.hooks.started())
        except Exception as error:  # noqa: BLE001 - The parent raises it.
            pipe.send(describe(error))
            return
        errors: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()
        executor = LocalExecutor(definition, stack.enter_context(Loop()), lambda _, error: errors.put(error))
        await Threads("weir_child").call(run_jobs, executor, errors, run, pipe)


def run_jobs(
    executor: LocalExecutor,
    errors: queue.SimpleQueue[BaseException | None],
    run: Sequence[Definition],
    pipe: Connection,
) -> None:
    definition = executor.definition
    pipe.send(None)
    while request := pipe.recv():
        if not isinstance(request, Request):
            continue  # The batch ended before this cancellation arrived.
        jobs: list[Job[Any]] = [Job(definition.stream, each) for each in request.jobs]
        lead, *others = (Attempt(job, receipt=b"", lease=math.inf, renewed_at=0) for job in jobs)
        lead.batch, lead.job.is_last_attempt = [lead, *others], request.is_last_attempt
        lead.span.resume(request.trace)
        pipe.send(None)
        executor.start([lead])
        ends = [await_handler(jobs, errors, pipe), *(errors.get() for _ in others)]
        outcomes = [conclude(definition, job, error) for job, error in zip(jobs, ends, strict=True)]
        lead.batch = ()
        # A later job may get this process killed.
        flush_output()
        size = resident_bytes() if definition.child_bytes_max < math.inf else 0
        pipe.send(Reply(outcomes, size, any(each.stop_requested for each in run)))


def conclude(definition: Definition, job: Job[Any], error: BaseException | None) -> Outcome:
    result, job._is_over = result_of(error), True
    if result.action in ("FAIL", "FATAL"):
        log_failure(definition.title, job, error)
    return Outcome(result, job._writes, job._written_bytes, job._result)


def await_handler(
    jobs: list[Job[Any]], errors: queue.SimpleQueue[BaseException | None], pipe: Connection
) -> BaseException | None:
    sent: dict[int, dict[str, bytes]] = {}
    while True:
        try:
            return errors.get(timeout=TICK_SECONDS if len(jobs) > 1 or jobs[0].record_id else None)
        except queue.Empty:
            for index in pipe.recv() if len(jobs) > 1 and pipe.poll() else ():
                jobs[index].cancelled.set()
        finally:
            if changed := {index: job._notes for index, job in enumerate(jobs) if job._notes != sent.get(index, {})}:
                pipe.send(changed)
                sent |= changed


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
