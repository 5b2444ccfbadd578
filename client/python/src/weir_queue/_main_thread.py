"""Chooses the thread for the plain handlers of a child process, and interrupts them there.

Only the main thread can handle signals. The event loop gets it if the worker has async code, and otherwise the plain
handlers and hooks do. The loop never moves, because a program's objects may be bound to its thread.
"""

import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
import signal
import threading
import types
from collections.abc import Callable, Iterator
from typing import Any

from ._job import JobInterrupted
from ._options import Definition
from ._signals import SIGNALS, listeners, notify
from ._threads import Threads

WRAPPERS_MAX = 8


class MainThread(Threads):
    """Calls run one after another, while the main thread is in `serve_beside`."""

    def __init__(self) -> None:
        super().__init__("main")
        self.ident = threading.get_ident()
        self.is_calling = self.is_interrupted = False
        listeners.append(self._raise_if_interrupted)

    def serve_beside(self, run_event_loop: Callable[[], None]) -> None:
        """Runs the event loop in another thread, and serves calls until it ends."""
        pool = concurrent.futures.ThreadPoolExecutor(1, "weir_loop")
        ended = pool.submit(contextvars.copy_context().run, run_event_loop)
        ended.add_done_callback(lambda _: self.inbox.put(None))
        self._serve()
        ended.result()

    def submit(self, function: Callable[[], object], on_end: Callable[[BaseException | None], None]) -> None:
        def call() -> None:
            self.is_calling = True
            try:
                self._raise_if_interrupted()
                function()
            finally:
                self.is_calling = False
                # A supervisor may signal all processes, but the parent decides when the next job stops.
                for number in SIGNALS:
                    if signal.getsignal(number) is not notify:
                        signal.signal(number, notify)

        super().submit(call, on_end)

    def interrupt(self) -> None:
        """Raises `JobInterrupted` in the current or next call, unless that has installed its own handler of SIGTERM."""
        self.is_interrupted = True
        # Unlike an exception from another thread, a signal also ends a wait.
        if self.is_calling:
            signal.pthread_kill(self.ident, signal.SIGTERM)

    def close(self) -> None:
        """The hooks and the handlers share this thread."""

    def _start_thread(self) -> None:
        """The call waits for the main thread."""

    def _raise_if_interrupted(self) -> None:
        if self.is_calling and self.is_interrupted:
            self.is_interrupted = False
            raise JobInterrupted


class SideThread(Threads):
    """Runs one call at a time, while the event loop has the main thread."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.calling: int | None = None
        """The thread of the current call."""
        self.is_interrupted = False

    def submit(self, function: Callable[[], object], on_end: Callable[[BaseException | None], None]) -> None:
        def call() -> None:
            try:
                self.calling = threading.get_ident()
                if self.is_interrupted:
                    raise JobInterrupted
                function()
            finally:
                with self.lock:
                    self.calling = None

        super().submit(call, on_end)

    def interrupt(self) -> None:
        """Raises `JobInterrupted` in the current or next call, once that runs Python code. This does not end a wait."""
        self.is_interrupted = True
        with contextlib.suppress(ImportError, AttributeError):  # Not every build of Python has this function.
            import ctypes

            raise_in_thread = ctypes.pythonapi.PyThreadState_SetAsyncExc
            with self.lock:
                if self.calling is not None:
                    raise_in_thread(ctypes.c_ulong(self.calling), ctypes.py_object(JobInterrupted))


def has_async_code(definition: Definition) -> bool:
    hooks = definition.hooks
    functions = [*hooks.on_start, *hooks.on_stop, *(each.function for each in definition.handlers)]
    return any(layer.is_async for layer in hooks.middleware) or any(map(leads_to_async, functions))


def leads_to_async(function: object, depth: int = 0) -> bool:
    if inspect.iscoroutinefunction(function):
        return True
    if depth == WRAPPERS_MAX:
        return False
    return any(leads_to_async(each, depth + 1) for each in wrapped_by(function) if callable(each))


def wrapped_by(function: Any) -> Iterator[object]:
    """Looks through decorators, partial functions, callable objects and lambdas."""
    yield inspect.getattr_static(function, "__wrapped__", None)
    if isinstance(function, functools.partial):
        yield function.func
    elif inspect.ismethod(function):
        yield function.__func__
    elif inspect.isfunction(function):
        code = function.__code__
        yield from filter(is_routine, named_by(function, code.co_names if code.co_name == "<lambda>" else ()))
    elif inspect.isfunction(call := inspect.getattr_static(type(function), "__call__", None)):
        yield call


def named_by(function: Any, names: tuple[str, ...]) -> list[object]:
    """Returns the values of a function's closure, the globals with these names, and their attributes with these names."""
    values = [function.__globals__[name] for name in names if name in function.__globals__]
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # The variable has no value yet.
            values.append(cell.cell_contents)
    return values + [inspect.getattr_static(value, name, None) for value in values for name in names]


def is_routine(value: object) -> bool:
    """`isinstance` would evaluate a lazy object, such as Django's settings."""
    return type(value) in (types.FunctionType, types.MethodType, functools.partial)
