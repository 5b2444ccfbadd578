"""Runs workers until a signal, a request to stop, a permanent error or an empty queue, and shuts them down."""

import contextlib
import functools
import math
import threading
import time
from collections import Counter
from collections.abc import Sequence
from typing import Any, TypedDict

from . import _loading, _spawn
from ._child import serve_parent
from ._connection import SOCKET_SECONDS, log
from ._draining import Drain
from ._errors import QueueError
from ._exit import exit_now
from ._fork_server import ForkServer
from ._held import TICK_SECONDS
from ._interrupt import Interrupt
from ._loop import Loop, run_loop
from ._options import Definition
from ._signals import listening, pass_on_signal
from ._threads import Threads, outlast
from ._units import Duration, check_names, milliseconds
from ._worker import CLEANUP_SECONDS, Summary, Worker

FLUSH_SECONDS = SOCKET_SECONDS + 3
BLOCKED_SECONDS_MIN = 5
REPEATED_SIGNAL_SECONDS = 0.25


class RunOptions(TypedDict, total=False):
    drain: bool
    """Returns once no job is waiting, running or retrying. It does not wait for delayed and recurring jobs."""
    grace: Duration
    """How long a shutdown waits for running jobs before it returns them to the queue. The default is 25 seconds."""
    signals: bool
    """Whether SIGINT and SIGTERM stop the workers, if this is the main thread. The default is true."""
    exit_if_blocked: bool
    """Ends the process if a cancelled handler blocks the event loop for a lease. By default, the workers wait for it."""


class Runner:
    def __init__(self, definitions: Sequence[Definition], options: RunOptions) -> None:
        check_names(options, RunOptions.__annotations__)
        if _loading.is_loading:
            raise RuntimeError('a spawned child imports the program; call run under `if __name__ == "__main__":`')
        if not definitions:
            raise ValueError("there is no worker to run; define one with @queue.worker() or @queue.task()")
        self.definitions, self.options = list(definitions), options
        self.grace = milliseconds("grace", options.get("grace", "25s")) / 1000
        self.policies: list[dict[str, Any]] = []
        self.workers: list[Worker] = []
        self.stopped_at = 0.0
        self.give_up_at = math.inf
        self.is_blocked = False
        self.first_signal_at: float | None = None
        for title, count in Counter(definition.title for definition in definitions).items():
            if count > 1:
                log.warning("%s: %d handlers have this queue and group, and each job goes to only one", title, count)
        for definition in definitions:
            definition.stop_requested = False
            # In a thread, this could hold an import lock while another run forks, and so block that run's children.
            for task in definition.tasks.values():
                task.prepare()

    def prepare(self) -> None:
        """All groups must exist before one starts, because the stream deletes the jobs that no group needs."""
        self.policies = [each.prepare() for each in self.definitions]

    def run_blocking(self, waits_for_threads: bool = True) -> Summary:
        """The code after the run may rely on calls that handlers have left in the loop's executor."""
        self.prepare()
        try:
            return run_loop(self.run(), lambda: waits_for_threads and self._has_ended_cleanly())
        finally:
            pass_on_signal()

    async def run(self) -> Summary:
        has_signals = self.options.get("signals", True) and threading.current_thread() is threading.main_thread()
        async with contextlib.AsyncExitStack() as stack:
            # A signal interrupts the start, which could hang, but not the hooks at the end.
            outermost = stack.enter_context(contextlib.ExitStack())
            # Children must inherit neither the workers' threads nor the resources that the hooks open.
            forks = {each: stack.enter_context(self._fork_server(each)) for each in self.definitions if each.processes}
            for hooks in dict.fromkeys(each.hooks for each in self.definitions if not each.processes):
                await stack.enter_async_context(hooks.started())
            if has_signals:
                outermost.enter_context(listening(self._on_signal))
            loop, threads = stack.enter_context(Loop()), stack.enter_context(Threads("weir_runner"))
            for definition, policy in zip(self.definitions, self.policies, strict=True):
                self.workers.append(Worker(definition, policy, loop, forks.get(definition)))
            interrupt = stack.enter_context(contextlib.closing(Interrupt()))
            await outlast(threads.call(self._supervise, loop, interrupt), self._on_cancel)
        for worker in self.workers:
            if worker.failure:
                raise worker.failure
        return Summary(**sum((worker.results.outcomes for worker in self.workers), Counter[str]()))

    def _fork_server(self, definition: Definition) -> ForkServer:
        if definition.start_method == "spawn":
            return ForkServer(functools.partial(_spawn.replace_process, _spawn.plan_of(definition)))
        return ForkServer(functools.partial(serve_parent, definition, self.definitions))

    def exit_seconds(self, has_failed: bool) -> float | None:
        """How long the process should wait for the program's threads after the run. None means until they end."""
        if any(worker.held.abandoned for worker in self.workers):
            return CLEANUP_SECONDS
        # A cancelled handler that has ended may have left a call in a pool, which looks like any other work.
        if not has_failed and not self.first_signal_at and self._has_ended_cleanly():
            return None
        return max(CLEANUP_SECONDS, self.stopped_at + self.grace - time.monotonic())

    def _supervise(self, loop: Loop, interrupt: Interrupt) -> None:
        """Runs in a thread, because a handler can block the event loop."""
        drain = Drain(self.workers) if self.options.get("drain") else None
        try:
            for worker in self.workers:
                worker.start(interrupt)
            while not self._is_stopping() and not (drain and drain.is_complete()):
                self._check_loop(loop)
                time.sleep(TICK_SECONDS)
        finally:
            self._shut_down(interrupt)
        while loop.loop.is_running() and loop.is_blocked() and any(worker.held.abandoned for worker in self.workers):
            if (self.options.get("exit_if_blocked") or self.first_signal_at) and (error := self._loop_error(loop)):
                # `run` cannot raise an error while its thread is blocked.
                log.critical("exiting: %s", error)
                exit_now(1)
            time.sleep(TICK_SECONDS)

    def _check_loop(self, loop: Loop) -> None:
        error = self._loop_error(loop)
        if error and self.options.get("exit_if_blocked"):
            self.workers[0].fail(error)
            self.grace = 0
        elif error and not self.is_blocked:
            log.error("%s; async jobs wait until it returns, unless you pass exit_if_blocked to run", error)
        if error or self.is_blocked:
            self.is_blocked = error is not None
            for worker in self.workers:
                worker.set_loop_blocked(self.is_blocked)

    def _loop_error(self, loop: Loop) -> QueueError | None:
        for worker in self.workers if loop.is_blocked() else ():
            is_blocked = loop.is_blocked(max(worker.group.lease, BLOCKED_SECONDS_MIN))
            if is_blocked and worker.held.abandoned & set(loop.tasks):
                # If the whole process was paused, the loop has not had its turn yet.
                self.give_up_at = min(self.give_up_at, time.monotonic() + CLEANUP_SECONDS)
                if time.monotonic() < self.give_up_at:
                    return None
                return QueueError(
                    f"{worker.group.title}: a cancelled handler blocks the event loop; "
                    "make it a plain function, or set processes so that a timeout kills it"
                )
        self.give_up_at = math.inf
        return None

    def _has_ended_cleanly(self) -> bool:
        return bool(self.workers) and not any(each.failure or each.held.has_cancelled for each in self.workers)

    def _is_stopping(self) -> bool:
        return any(worker.failure or worker.definition.stop_requested for worker in self.workers)

    def _stop(self) -> None:
        for definition in self.definitions:
            definition.stop_requested = True

    def _shut_down(self, interrupt: Interrupt) -> None:
        self._stop()
        interrupt.set()
        self.stopped_at = time.monotonic()
        for worker in self.workers:
            if worker.failure:
                # A program that runs the workers in a background task may not look at its result for a long time.
                log.error("stopping: %s", worker.failure)
        if running := sum(len(worker.held.active) for worker in self.workers):
            log.info("stopping: waiting up to %gs for %d jobs", self.grace, running)
        while any(worker.held.unsettled for worker in self.workers) and time.monotonic() < self.stopped_at + self.grace:
            time.sleep(TICK_SECONDS)
        for worker in self.workers:
            worker.return_jobs()
        deadline = time.monotonic() + FLUSH_SECONDS
        while any(each.held.unsettled or each.taker.is_taking for each in self.workers) and time.monotonic() < deadline:
            time.sleep(TICK_SECONDS)
        for worker in self.workers:
            worker.close()

    def _on_cancel(self) -> None:
        if self.stopped_at:
            self.grace = 0
        self._stop()

    def _on_signal(self) -> None:
        # A launcher may forward a signal that the terminal has already sent to the whole process group.
        self.first_signal_at = self.first_signal_at or time.monotonic()
        if time.monotonic() - self.first_signal_at > REPEATED_SIGNAL_SECONDS:
            self.grace = 0
        self._stop()
