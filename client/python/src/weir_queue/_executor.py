"""Runs handlers: functions in threads, and async functions on the event loop."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import queue
import threading
import time
from collections.abc import Awaitable, Callable
from typing import cast

from ._attempt import Attempt
from ._job import RetryAfter
from ._options import Definition
from ._tracing import handler_span


class Executor:
    """Its threads are daemons, unlike those of ThreadPoolExecutor, so a handler that hangs cannot prevent the exit."""

    def __init__(self, definition: Definition, on_end: Callable[[Attempt, BaseException | None], None]) -> None:
        self.definition, self.on_end = definition, on_end
        self.is_async = inspect.iscoroutinefunction(definition.handler)
        self.loop, self.context = asyncio.get_running_loop(), contextvars.copy_context()
        self.tasks: dict[Attempt, asyncio.Task[None]] = {}
        self.inbox: queue.SimpleQueue[Attempt | None] = queue.SimpleQueue()
        self.threads = 0

    def start(self, attempts: list[Attempt], running: int) -> None:
        """`running` is the number of handlers, including these."""
        if self.is_async:
            self.loop.call_soon_threadsafe(self._create_tasks, attempts, context=self.context)
            return
        while self.threads < running:
            self.threads += 1
            threading.Thread(target=self._serve, name=f"{self.definition.title} {self.threads}", daemon=True).start()
        for attempt in attempts:
            self.inbox.put(attempt)

    def cancel(self, attempt: Attempt) -> None:
        def cancel_task() -> None:
            if task := self.tasks.get(attempt):
                task.cancel()

        attempt.job.cancelled.set()
        # The first step of a task must run before its cancellation, or it would never report its end.
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self.loop.call_soon, cancel_task)

    def close(self) -> None:
        for _ in range(self.threads):
            self.inbox.put(None)

    def _serve(self) -> None:
        while attempt := self.inbox.get():
            self.on_end(attempt, self.context.copy().run(self._call, attempt))

    def _call(self, attempt: Attempt) -> BaseException | None:
        try:
            with self._begin(attempt):
                result = self.definition.handler(attempt.job)
                # A decorator or a lambda can hide an async function.
                if inspect.isawaitable(result):
                    return asyncio.run_coroutine_threadsafe(self._await(attempt, result), self.loop).result()
        except BaseException as error:  # noqa: BLE001 - Even SystemExit only fails the job.
            return error
        return None

    async def _await(self, attempt: Attempt, result: Awaitable[object]) -> BaseException | None:
        self.tasks[attempt] = cast(asyncio.Task[None], asyncio.current_task())
        try:
            await result
        except BaseException as error:  # noqa: BLE001
            return error
        finally:
            del self.tasks[attempt]
        return None

    def _create_tasks(self, attempts: list[Attempt]) -> None:
        for attempt in attempts:
            self.tasks[attempt] = task = self.loop.create_task(self._call_async(attempt))
            task.add_done_callback(functools.partial(self.tasks.pop, attempt))

    async def _call_async(self, attempt: Attempt) -> None:
        try:
            with self._begin(attempt):
                await cast(Awaitable[object], self.definition.handler(attempt.job))
        except BaseException as error:  # noqa: BLE001
            self.on_end(attempt, error)
        else:
            self.on_end(attempt, None)

    def _begin(self, attempt: Attempt) -> contextlib.AbstractContextManager[object]:
        job = attempt.job
        if job.cancelled.is_set() or self.definition.stop_requested:
            raise RetryAfter("0s", "the worker stopped before the job began")
        attempt.timeout_at = time.monotonic() + self.definition.timeout
        job._decode()
        return handler_span(self.definition.stream.name, job.id, job.fields)
