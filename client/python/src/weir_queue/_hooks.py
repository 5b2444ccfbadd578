"""A queue's middleware, and its hooks at start and stop."""

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, NamedTuple, TypeAlias

from ._connection import log
from ._job import Job
from ._threads import Threads

Hook: TypeAlias = Callable[[], object]
Middleware: TypeAlias = Callable[[Job[Any]], Iterator[object] | AsyncIterator[object]]

STOP_SECONDS = 10


class Layer(NamedTuple):
    open: Callable[[Job[Any]], Any]
    """Returns a context manager."""
    is_async: bool


class Hooks:
    def __init__(self) -> None:
        self.middleware: list[Layer] = []
        self.on_start: list[Hook] = []
        self.on_stop: list[Hook] = []

    def add_middleware(self, function: Callable[[Job[Any]], Any]) -> None:
        if inspect.isasyncgenfunction(function):
            self.middleware.append(Layer(contextlib.asynccontextmanager(function), is_async=True))
        elif inspect.isgeneratorfunction(function):
            self.middleware.append(Layer(contextlib.contextmanager(function), is_async=False))
        else:
            raise TypeError("middleware must be a function of the job with one yield, where the handler runs")

    @contextlib.asynccontextmanager
    async def started(self, given: Threads | None = None) -> AsyncIterator[None]:
        """Plain functions share one thread, so that they may block."""
        with given or Threads("weir_hooks") as threads:
            for hook in self.on_start:
                await call(hook, threads)
            try:
                yield
            finally:
                deadline = asyncio.get_running_loop().time() + STOP_SECONDS
                for hook in reversed(self.on_stop):
                    try:
                        async with asyncio.timeout_at(deadline):
                            await call(hook, threads)
                    except Exception:  # noqa: BLE001 - The other hooks must still run.
                        log.exception("an on_stop hook failed")


def checked_hook(hook: Hook) -> Hook:
    if not callable(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise TypeError("a hook must be a function or an async function, without yield")
    return hook


async def call(hook: Hook, threads: Threads) -> None:
    if inspect.isawaitable(result := await threads.call(hook)):
        await result
