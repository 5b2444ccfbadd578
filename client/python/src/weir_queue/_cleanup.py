"""Tells an asyncio program's cleanup after a run from the rest of its activity, such as a server and periodic tasks.

A task that waited for the run, by whatever means, moves on to other code and does not come back. A server stays at the
same `await`, and a periodic task returns to it.
"""

import asyncio
import inspect
import time
import traceback
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, TypeAlias

from ._connection import log

Position: TypeAlias = list[tuple[object, int]]

CHECK_SECONDS = 0.05
QUIET_SECONDS = 3


class Cleanup:
    """Create it in the run's task. It calls `on_end` if the loop still runs some seconds after the cleanup."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        self.loop, self.on_end = asyncio.get_running_loop(), on_end
        self.origins = {task: position_of(task) for task in asyncio.all_tasks()}
        if current := asyncio.current_task():
            self.origins[current] = []  # The position of a running task is incomplete.
        self.moved: set[asyncio.Task[Any]] = set()
        self.active_at = time.monotonic()
        self.loop.call_soon(self._start)
        self.loop.call_later(QUIET_SECONDS, self._report)

    def _report(self) -> None:
        if self.moved:
            log.info("a signal has stopped the workers; waiting for the code after run")

    def _start(self) -> None:
        self.callers = callers()
        self.loop.call_later(CHECK_SECONDS, self._add_new_tasks)

    def _add_new_tasks(self) -> None:
        """The cleanup may have its own task. One more task of a known function is probably a server's request."""
        functions = {origin[0][0] for origin in self.origins.values() if origin}
        for task in asyncio.all_tasks():
            if (position := position_of(task)) and position[0][0] not in functions:
                self.origins[task] = []
        self.loop.call_soon(self._check)

    def _check(self) -> None:
        if callers() != self.callers:
            return  # The program has left `run_until_complete`, and uses the loop again for its cleanup.
        if self.moved:
            self.active_at = time.monotonic()
        for task, origin in list(self.origins.items()):
            if not task.done() and position_of(task) != origin and not awaits_server(task):
                self.moved.add(task)
            elif task.done() or task in self.moved:
                self.moved.discard(task)
                del self.origins[task]
        if self.moved or time.monotonic() < self.active_at + QUIET_SECONDS:
            self.loop.call_later(CHECK_SECONDS, self._check)
        else:
            self.on_end()


def position_of(task: asyncio.Task[Any]) -> Position:
    return [(frame.f_code, frame.f_lasti) for frame in frames_of(task)]


def awaits_server(future: object) -> bool:
    """Whether it waits for `serve_forever`, directly or through a task, `gather` or a task group."""
    if not isinstance(future, asyncio.Task):
        return any(map(awaits_server, getattr(future, "_children", ())))
    awaited = [getattr(future, "_fut_waiter", None)]
    for frame in frames_of(future):
        if frame.f_code.co_name == "serve_forever" and not future.cancelling():
            return True
        if frame.f_code is asyncio.TaskGroup.__aexit__.__code__:
            awaited += getattr(frame.f_locals.get("self"), "_tasks", ())
    return any(map(awaits_server, awaited))


def frames_of(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def callers() -> Position:
    frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    return [(frame.f_code, frame.f_lineno) for frame in frames if frame.f_globals is not globals()]
