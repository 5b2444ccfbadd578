"""The event loop that runs async handlers, as other threads see it."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, Self, TypeVar

from ._attempt import Attempt

R = TypeVar("R")

HANDLER_TASK = "weir_handler"
BEAT_SECONDS = 0.05
BLOCKED_SECONDS = 0.15
PROBE_SECONDS = 1


class Loop:
    def __init__(self) -> None:
        self.loop, self.thread = asyncio.get_running_loop(), threading.get_ident()
        self.tasks: dict[Attempt, asyncio.Task[Any]] = {}

    def is_blocked(self, seconds: float = BLOCKED_SECONDS) -> bool:
        return time.monotonic() - self.beat_at > seconds

    def is_held_up(self, attempt: Attempt) -> bool:
        """Whether the attempt cannot continue, because the handler of another one blocks the loop."""
        if attempt not in self.tasks or not self.is_blocked():
            return False
        blocker = asyncio.current_task(self.loop)
        return blocker is not None and blocker is not self.tasks.get(attempt) and blocker.get_name() == HANDLER_TASK

    def call_soon(self, function: Callable[[], None], context: contextvars.Context) -> None:
        """Calls a function that creates tasks. Any thread may use this."""
        # With an eager task factory, each job would run inside the call that ends its predecessor.
        if threading.get_ident() == self.thread and not self.loop.get_task_factory():
            context.copy().run(function)
        else:
            self.loop.call_soon_threadsafe(function, context=context)

    def track(self, attempt: Attempt, task: asyncio.Task[Any]) -> None:
        if not task.done():  # An eager task factory has already run its first step.
            self.tasks[attempt] = task
        task.set_name(HANDLER_TASK)
        if attempt.has_missed_cancel:
            self.cancel(attempt)

    def untrack(self, attempt: Attempt) -> None:
        self.tasks.pop(attempt, None)

    def cancel(self, attempt: Attempt) -> None:
        # The first step of a task must run before its cancellation, or it would never report its end.
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self.loop.call_soon, self._cancel, attempt)

    def _cancel(self, attempt: Attempt) -> None:
        if not (task := self.tasks.get(attempt)):
            attempt.has_missed_cancel = True
            return
        task.cancel()
        # The handler may leave a call of `asyncio.to_thread` behind, and a few of those would use up that pool for all
        # later jobs. The old pool finishes its work. One that the program has set stays.
        if not hasattr(self.loop, "_default_executor"):
            # uvloop hides whose pool it has, so that is replaced only if it starts no more calls.
            probe = self.loop.run_in_executor(None, int)
            self.loop.call_later(PROBE_SECONDS, lambda: None if probe.done() else self._replace_pool())
        elif getattr(self.loop._default_executor, "_thread_name_prefix", None) == "asyncio":
            self._replace_pool()

    def _replace_pool(self) -> None:
        self.loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(thread_name_prefix="asyncio"))

    def _beat(self) -> None:
        self.beat_at, self.timer = time.monotonic(), self.loop.call_later(BEAT_SECONDS, self._beat)

    def __enter__(self) -> Self:
        self._beat()
        return self

    def __exit__(self, *_: object) -> None:
        self.timer.cancel()


def run_loop(main: Coroutine[Any, Any, R], waits_for_threads: Callable[[], bool] = lambda: False) -> R:
    """Like `asyncio.run`, but it waits neither for a handler that ignores its cancellation, nor by default for threads."""
    runner = asyncio.Runner()
    loop = runner.get_loop()
    try:
        return runner.run(main)
    finally:
        # An exit from a signal handler or a task interrupts the loop, but the workers must still shut down.
        if unfinished := {task for task in asyncio.all_tasks(loop) if task.get_coro() is main}:
            for task in asyncio.all_tasks(loop):
                task.cancel()
            loop.run_until_complete(asyncio.wait(unfinished))
        if any(task.get_name() == HANDLER_TASK for task in asyncio.all_tasks(loop)):
            asyncio.set_event_loop(None)
            loop.close()
        else:
            if not waits_for_threads():
                loop.set_default_executor(concurrent.futures.ThreadPoolExecutor())
            runner.close()
