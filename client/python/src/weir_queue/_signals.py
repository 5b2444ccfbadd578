"""Passes SIGINT and SIGTERM to all running workers. Python allows only one handler per signal."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from typing import Any

listeners: list[Callable[[], None]] = []
replaced: dict[int, Any] = {}


@contextlib.contextmanager
def listening(listener: Callable[[], None]) -> Iterator[None]:
    """Only the main thread may call this."""
    listeners.append(listener)
    for number in (signal.SIGINT, signal.SIGTERM):
        replaced.setdefault(number, signal.signal(number, notify))
    try:
        yield
    finally:
        listeners.remove(listener)
        if not listeners:
            restore()


def notify(*_: object) -> None:
    for listener in listeners:
        listener()


def restore() -> None:
    while replaced:
        signal.signal(*replaced.popitem())


# A process that a handler forks must not ignore SIGTERM.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=restore)
