"""Runs blocking calls in threads, and makes them awaitable."""

import asyncio
import concurrent.futures
import contextvars
import functools
import os
import queue
import threading
from collections.abc import Callable
from typing import Self, TypeVar, TypeVarTuple

from ._unanswered import Caller

Arguments = TypeVarTuple("Arguments")
R = TypeVar("R")

REQUESTS_MAX = 32


def in_thread(function: Callable[[*Arguments], R], *arguments: *Arguments) -> asyncio.Future[R]:
    """Avoids the loop's own executor, which an outage would fill with retries, and which also resolves host names."""
    caller = Caller()
    future = asyncio.get_running_loop().run_in_executor(pool(os.getpid()), caller.run, lambda: function(*arguments))
    future.add_done_callback(lambda _: caller.cancel() if future.cancelled() else None)
    return future


@functools.cache
def pool(_pid: int) -> concurrent.futures.Executor:
    """Threads do not survive a fork, so each process has its own pool."""
    return concurrent.futures.ThreadPoolExecutor(REQUESTS_MAX, "weir_request")


class Threads:
    """Starts a thread whenever none is idle. They are daemons, so a call that hangs cannot prevent the exit."""

    def __init__(self, name: str, on_thread_end: Callable[[], None] = lambda: None) -> None:
        self.name, self.started, self.idle, self.lock = name, 0, 0, threading.Lock()
        self.on_thread_end = on_thread_end
        self.inbox: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()

    def submit(self, function: Callable[[], object], on_end: Callable[[BaseException | None], None]) -> None:
        def work() -> None:
            failure = None
            try:
                function()
            except BaseException as error:  # noqa: BLE001 - Even SystemExit only fails this call.
                failure = error
            # `on_end` can lead to the next call, which should reuse this thread and its connections.
            with self.lock:
                self.idle += 1
            on_end(failure)
            del failure  # Its traceback holds this frame.

        with self.lock:
            if self.idle:
                self.idle -= 1
            else:
                self._start_thread()
        self.inbox.put(work)

    def call(self, function: Callable[[*Arguments], R], *arguments: *Arguments) -> asyncio.Future[R]:
        """Calls the function with a copy of the caller's context variables."""
        future: concurrent.futures.Future[R] = concurrent.futures.Future()
        future.set_running_or_notify_cancel()
        context = contextvars.copy_context()
        results: list[R] = []

        def on_end(error: BaseException | None) -> None:
            if error is None:
                future.set_result(results[0])
            else:
                # An asyncio future refuses StopIteration, and would never complete.
                future.set_exception(RuntimeError(repr(error)) if isinstance(error, StopIteration) else error)

        self.submit(lambda: results.append(context.run(function, *arguments)), on_end)
        return asyncio.wrap_future(future)

    def close(self) -> None:
        for _ in range(self.started):
            self.inbox.put(None)

    def _start_thread(self) -> None:
        self.started += 1
        threading.Thread(target=self._serve, name=f"{self.name} {self.started}", daemon=True).start()

    def _serve(self) -> None:
        while work := self.inbox.get():
            work()
            del work  # An idle thread must not keep its last job in memory.
        self.on_thread_end()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


async def outlast(future: asyncio.Future[R], on_cancel: Callable[[], None] = lambda: None) -> R:
    """Awaits a call that cannot be interrupted. A cancellation is raised only after the call has ended."""
    cancellation = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancellation = error
            on_cancel()
    if cancellation:
        raise cancellation from future.exception()
    return future.result()
