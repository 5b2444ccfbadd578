"""Keeps suspects apart: jobs whose last attempt ended without a result, and may therefore have crashed a process.

A crash costs each job that the process holds an attempt, even one that has not started. A worker therefore reserves the
turn before it asks the server for a suspect, and a suspect counts until its result is confirmed.
"""

import os
import threading
import time
from collections.abc import Callable

from ._attempt import Attempt

ALONE_SECONDS = 5
DELAY_SECONDS_MAX = 60
# A worker that stops asking, because its slots are full, loses its place in line after this time.
PLACE_SECONDS = 0.25


class Gate:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        self.started_at: dict[Attempt, float] = {}
        self.holder: threading.Event | None = None
        self.line: dict[threading.Event, float] = {}
        """The workers that wait for a turn, with the time when each last asked. A worker is the event that wakes it."""

    def reserve(self, worker: threading.Event) -> bool:
        """Returns whether the worker may ask for one suspect. It must then call `unreserve`."""
        with self.lock:
            now = self.line[worker] = self.clock()
            self.line = {each: asked_at for each, asked_at in self.line.items() if now - asked_at < PLACE_SECONDS}
            if self.holder or not self._is_open() or next(iter(self.line)) is not worker:
                return False
            del self.line[worker]
            self.holder = worker
            return True

    def unreserve(self) -> None:
        with self.lock:
            self.holder = None
            self._wake()

    def enter(self, attempt: Attempt) -> bool:
        """Returns whether a suspect may start now."""
        with self.lock:
            if not self._is_open() or (self.started_at and attempt.job.is_last_attempt):
                return False
            self.started_at[attempt] = self.clock()
            return True

    def delay_ms(self) -> int:
        """For a suspect that may not start. The oldest come first, so this grows until the worker can pass them all."""
        with self.lock:
            now = self.clock()
            age = int(now - min(self.started_at.values(), default=now))
        return 1000 * min(max(age, ALONE_SECONDS), DELAY_SECONDS_MAX)

    def leave(self, attempt: Attempt) -> None:
        if attempt in self.started_at:
            with self.lock:
                self.started_at.pop(attempt, None)
                self._wake()

    def _is_open(self) -> bool:
        latest = self.clock() - ALONE_SECONDS
        return all(at <= latest and not attempt.job.is_last_attempt for attempt, at in self.started_at.items())

    def _wake(self) -> None:
        if self.line and self._is_open():
            next(iter(self.line)).set()


gate = Gate()
"""All workers of a process share it, because a crash ends them all."""

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=gate.reset)
