"""Runs handlers inside their middleware: functions in threads, and async functions on the event loop."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import threading
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, cast

from . import _django
from ._attempt import Attempt
from ._batch import BatchHandler, Errors, share_error
from ._context import current
from ._hooks import Layer
from ._inputs import has_inputs, load_inputs
from ._job import RetryAfter
from ._loop import Loop
from ._options import Definition, Handler
from ._runaways import runaways
from ._threads import Threads, outlast

# A cancelled handler in a child process has this long to clean up.
KILL_SECONDS = 3.0
STOPPED = "the worker stopped before the job began"
CHANGED_LIST = "the batch handler has changed its list; change a copy, and return the outcomes in the original order"


class Executor(Protocol):
    """The first attempt of a batch stands for all of it."""

    can_kill: bool

    def slots(self) -> int: ...
    def start(self, attempts: list[Attempt]) -> None: ...
    def cancel(self, attempt: Attempt) -> None: ...
    def is_held_up(self, attempt: Attempt) -> bool:
        """Whether another handler keeps this one from running. That time does not count toward its timeout."""

    def rivals(self, has_timeouts: bool) -> int:
        """The number of handlers that keep computing. Timeouts run slower by as much as those slow a job down."""

    def close(self) -> None: ...


class LocalExecutor:
    """Each attempt has its own copy of the context variables."""

    can_kill = False

    def __init__(
        self,
        definition: Definition,
        loop: Loop,
        on_end: Callable[[Attempt, BaseException | None], None],
        threads: Threads | None = None,
    ) -> None:
        self.definition, self.loop, self.on_end = definition, loop, on_end
        self.context = contextvars.copy_context()
        self.threads = threads or Threads(definition.title, self._close_connections)
        self.layers = list(definition.middleware)
        self.loop_layers = max((index + 1 for index, layer in enumerate(self.layers) if layer.is_async), default=0)
        """Around a plain function, this many layers run on the loop, and the others in the function's thread."""

    def slots(self) -> int:
        return self.definition.concurrency

    def start(self, attempts: list[Attempt]) -> None:
        on_loop = []
        for attempt in attempts:
            handler = cast(Handler, self.definition.handler_of(attempt.job))
            if isinstance(handler, BatchHandler):
                errors: Errors = {}
                call = functools.partial(self.context.copy().run, self._run_batch, attempt, handler, errors)
                self.threads.submit(call, functools.partial(self._end_batch, attempt, errors))
            elif handler.is_async or self.loop_layers:
                attempt.needs_loop = True
                on_loop.append((attempt, handler))
            else:
                call = functools.partial(self.context.copy().run, self._run, attempt, handler)
                self.threads.submit(call, functools.partial(self.on_end, attempt))
        if on_loop:
            self.loop.call_soon(functools.partial(self._create_tasks, on_loop), self.context)

    def cancel(self, attempt: Attempt) -> None:
        self.loop.cancel(attempt)
        runaways.watch(attempt)

    def is_held_up(self, attempt: Attempt) -> bool:
        return self.loop.is_held_up(attempt)

    def rivals(self, has_timeouts: bool) -> int:
        return runaways.count(has_timeouts)

    def close(self) -> None:
        self.threads.close()
        runaways.restore_switch_interval()

    def _begin(self, attempt: Attempt, handler: Handler) -> None:
        if attempt.result or self.definition.stop_requested:
            raise RetryAfter("0s", STOPPED)
        attempt.start_timeout()
        attempt.span.activate()
        current.set(attempt.job)
        handler.decode(attempt.job)

    def _uses_django(self) -> bool:
        return self.definition.manages_django and _django.is_in_use()

    def _close_connections(self) -> None:
        """Django cannot drop its test database while a connection to it is open."""
        if self._uses_django():
            _django.clean_up(may_keep=False)

    def _run(self, attempt: Attempt, handler: Handler) -> None:
        if has_inputs(attempt.job):
            load_inputs(attempt.job)
        self._begin(attempt, handler)
        if self.layers or self._uses_django():
            self._call(attempt, handler, self.layers)
        else:
            self._call_handler(attempt, handler)

    def _run_batch(self, lead: Attempt, handler: BatchHandler, errors: Errors) -> None:
        errors |= handler.load([each.job for each in lead.members])
        if all(each.result for each in lead.members) or self.definition.stop_requested:
            raise RetryAfter("0s", STOPPED)
        if jobs := [each.job for each in lead.members if each.job not in errors]:
            lead.start_timeout()
            lead.span.activate()
            current.set(jobs)
            with _django.job_scope() if self._uses_django() else contextlib.nullcontext():
                outcomes = self._call_plain(lead, handler.function, argument := list(jobs))
                if outcomes is not None and len(jobs) > 1 and argument != jobs:
                    raise ValueError(CHANGED_LIST)
                errors |= handler.keep_results(jobs, outcomes)

    def _end_batch(self, lead: Attempt, errors: Errors, error: BaseException | None) -> None:
        if error is not None:
            jobs = [each.job for each in lead.members if each.job not in errors]
            errors |= share_error(self.definition.title, jobs, error)
        for attempt in lead.members:
            self.on_end(attempt, errors.get(attempt.job))
        for each in errors.values():
            drop_tracebacks(each)

    def _call(self, attempt: Attempt, handler: Handler, layers: Sequence[Layer]) -> None:
        with contextlib.ExitStack() as stack:
            if self._uses_django():
                stack.enter_context(_django.job_scope())
            for layer in layers:
                stack.enter_context(layer.open(attempt.job))
            self._call_handler(attempt, handler)

    def _call_handler(self, attempt: Attempt, handler: Handler) -> None:
        handler.keep_result(attempt.job, self._call_plain(attempt, handler.call, attempt.job))

    def _call_plain(self, attempt: Attempt, function: Callable[[Any], object], argument: object) -> object:
        attempt.thread = threading.get_ident()
        try:
            result = function(argument)
        finally:
            runaways.leave(attempt)
        return self._resolve(attempt, result)

    def _resolve(self, attempt: Attempt, result: object) -> object:
        """Awaits the result on the loop if necessary. A decorator or a lambda can hide an async function."""
        if result is None or not inspect.isawaitable(result):
            return result
        attempt.needs_loop = True
        value, error = asyncio.run_coroutine_threadsafe(self._await(attempt, result), self.loop.loop).result()
        try:
            if error is not None:
                raise error
            return value
        finally:
            del error  # Its traceback holds this frame.

    async def _await(self, attempt: Attempt, result: Awaitable[object]) -> tuple[object, BaseException | None]:
        self.loop.track(attempt, cast(asyncio.Task[Any], asyncio.current_task()))
        try:
            async with _django.async_job_scope() if self._uses_django() else contextlib.nullcontext():
                return await result, None
        except BaseException as error:  # noqa: BLE001
            return None, error
        finally:
            self.loop.untrack(attempt)

    def _create_tasks(self, calls: list[tuple[Attempt, Handler]]) -> None:
        for attempt, handler in calls:
            self.loop.track(attempt, asyncio.create_task(self._run_async(attempt, handler)))

    async def _run_async(self, attempt: Attempt, handler: Handler) -> None:
        try:
            if has_inputs(attempt.job):
                await self.threads.call(load_inputs, attempt.job)
            self._begin(attempt, handler)
            if self.layers or self._uses_django():
                await self._call_async(attempt, handler)
            else:
                handler.keep_result(attempt.job, await cast("Awaitable[object]", handler.call(attempt.job)))
        except BaseException as error:  # noqa: BLE001 - Even SystemExit only fails the job.
            self.on_end(attempt, error)
            if not handler.is_async:
                drop_tracebacks(error)
        else:
            self.on_end(attempt, None)
        finally:
            self.loop.untrack(attempt)

    async def _call_async(self, attempt: Attempt, handler: Handler) -> None:
        async with contextlib.AsyncExitStack() as stack:
            if self._uses_django():
                await stack.enter_async_context(_django.async_job_scope())
            for layer in self.layers if handler.is_async else self.layers[: self.loop_layers]:
                if layer.is_async:
                    await stack.enter_async_context(layer.open(attempt.job))
                else:
                    stack.enter_context(layer.open(attempt.job))
            if handler.is_async:
                handler.keep_result(attempt.job, await cast("Awaitable[object]", handler.call(attempt.job)))
            else:
                await outlast(self.threads.call(self._call, attempt, handler, self.layers[self.loop_layers :]))


def drop_tracebacks(error: BaseException | None) -> None:
    """Frees the frames of an error that one of them holds, in a list of outcomes or a future. No collection is needed then."""
    unvisited, seen = [error], set[int]()
    while unvisited:
        if (error := unvisited.pop()) is not None and id(error) not in seen:
            seen.add(id(error))
            error.__traceback__ = None
            unvisited += [error.__cause__, error.__context__]
