"""Passes SIGINT and SIGTERM to all running workers, and then to the program. Python allows one handler per signal."""

import asyncio
import contextlib
import inspect
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

from ._connection import log

SIGNALS = (signal.SIGINT, signal.SIGTERM)
AFTER_RUN_SECONDS = 3

listeners: list[Callable[[], None]] = []
replaced: dict[int, Any] = {}
received: list[int] = []


@contextlib.contextmanager
def listening(listener: Callable[[], None]) -> Iterator[None]:
    """Only the main thread may call this."""
    listen(listener)
    try:
        if received:  # A signal has reached another run while this one was starting.
            listener()
        yield
    finally:
        listeners.remove(listener)
        if not listeners:
            restore()


def pass_on_signal(loop: asyncio.AbstractEventLoop | None = None) -> None:
    """Calls the program's own handler, such as uvicorn's, once the last run that a signal has stopped is over.

    Any earlier, the handler could exit, or close resources that running jobs need. An exit would also skip the
    program's cleanup after `run`, so it takes effect only if `loop` outlives that, as beside a server.
    """
    if listeners or not received or threading.current_thread() is not threading.main_thread():
        return
    number = received[0]
    received.clear()
    handler = replaced[number]
    # `asyncio.run` replaces Python's default handler of SIGINT with its own.
    is_asyncio = isinstance(getattr(getattr(handler, "func", None), "__self__", None), asyncio.Runner)
    if callable(handler) and handler is not signal.default_int_handler and not is_asyncio:
        try:
            handler(number, inspect.currentframe())
        except (SystemExit, KeyboardInterrupt) as error:
            if loop:
                throw_after_cleanup(loop, error)
    elif loop and handler is not signal.SIG_IGN:
        message = "%s has stopped the workers, but the program is still running; stop its servers when run returns"
        loop.call_later(AFTER_RUN_SECONDS, log.warning, message, signal.Signals(number).name)


def throw_after_cleanup(loop: asyncio.AbstractEventLoop, error: BaseException) -> None:
    """The task that called `run` may take as long as it needs."""
    if task := asyncio.current_task(loop):
        task.add_done_callback(lambda _: loop.call_later(AFTER_RUN_SECONDS, throw, error))


def throw(error: BaseException) -> None:
    raise error


def ignore_signals() -> None:
    """For a child process: a supervisor may signal all processes, but the parent decides when a job stops."""
    signal.set_wakeup_fd(-1)
    listen(lambda: None)
    replaced.update(dict.fromkeys(SIGNALS, signal.SIG_DFL))


def listen(listener: Callable[[], None]) -> None:
    listeners.append(listener)
    for number in SIGNALS:
        if (previous := signal.signal(number, notify)) is not notify:
            replaced[number] = signal.SIG_DFL if previous is None else previous


def notify(number: int, _frame: object) -> None:
    if listeners:
        received.append(number)
        for listener in listeners:
            listener()
    elif signal.getsignal(number) is notify:
        # A server that started during a run has put this handler back after the run's end.
        restore()
        signal.raise_signal(number)


def restore() -> None:
    """A handler that the program has installed in the meantime stays."""
    for number, handler in replaced.items():
        if signal.getsignal(number) is notify:
            signal.signal(number, handler)


# A process that a handler forks must not ignore SIGTERM.
if hasattr(os, "register_at_fork"):
    for reset in (restore, listeners.clear, received.clear):
        os.register_at_fork(after_in_child=reset)
