"""Keeps suspects apart: jobs whose last attempt ended without a result, and may therefore have crashed a process.

A crash costs each job that the process holds an attempt, even one that has not started. A worker therefore reserves the
turn before it asks the server for a suspect, and a suspect counts until its result is confirmed. The server says how
many suspects each may run together with.
"""

import os
import threading
import time
from collections import Counter
from collections.abc import Callable

from ._attempt import Attempt

ALONE_SECONDS = 5
DELAY_SECONDS_MAX = 60
# A worker that stops asking, because its slots are full, loses its place in line after this time.
PLACE_SECONDS = 0.25


def is_final(attempt: Attempt) -> bool:
    """Whether a crash would end the job. A joint retry without a result spends no attempt."""
    return attempt.job.is_last_attempt and attempt.together == 1


class Gate:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        self.started_at: dict[Attempt, float] = {}
        self.counted: dict[Attempt, float] = {}
        """Those that count toward the limits, because they are recent or on their last attempt."""
        self.limits = Counter[int]()
        self.has_refused = False
        """After a refusal, no suspects are requested until that one could run."""
        self.holder: threading.Event | None = None
        self.line: dict[threading.Event, float] = {}
        """The workers that wait for a turn, with the time when each last asked. A worker is the event that wakes it."""

    def reserve(self, worker: threading.Event) -> int:
        """Returns how many suspects the worker may ask for. Unless that is 0, it must then call `unreserve`."""
        with self.lock:
            now = self.line[worker] = self.clock()
            self.line = {each: asked_at for each, asked_at in self.line.items() if now - asked_at < PLACE_SECONDS}
            if self.holder or not self._is_open() or next(iter(self.line)) is not worker:
                return 0
            del self.line[worker]
            self.holder = worker
            return self._room()

    def unreserve(self) -> None:
        with self.lock:
            self.holder = None
            self._wake()

    def enter(self, attempt: Attempt) -> bool:
        """Returns whether a suspect may start now."""
        with self.lock:
            if not self._room() or len(self.counted) >= attempt.together or (self.started_at and is_final(attempt)):
                self.has_refused = True
                return False
            self.started_at[attempt] = self.counted[attempt] = self.clock()
            self.limits[attempt.together] += 1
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
                self._uncount(attempt)
                self._wake()

    def _room(self) -> int:
        """How many more suspects may start now."""
        if not self.counted:
            self.has_refused = False
            return 1
        latest = self.clock() - ALONE_SECONDS
        while (oldest := next(iter(self.counted), None)) and self.counted[oldest] <= latest and not is_final(oldest):
            self._uncount(oldest)
        self.has_refused &= bool(self.counted)
        return max(0, min(+self.limits, default=1) - len(self.counted))

    def _uncount(self, attempt: Attempt) -> None:
        if self.counted.pop(attempt, None) is not None:
            self.limits[attempt.together] -= 1

    def _is_open(self) -> bool:
        return self._room() > 0 and not self.has_refused

    def _wake(self) -> None:
        if self.line and self._is_open():
            next(iter(self.line)).set()


gate = Gate()
"""All workers of a process share it, because a crash ends them all."""

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=gate.reset)
