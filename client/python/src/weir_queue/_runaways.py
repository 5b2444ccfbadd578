"""Counts the cancelled handlers that keep computing in their threads, and so take the GIL from all other jobs.

Such a thread cannot be stopped, because an exception at an arbitrary point can leave a lock held for good.
"""

import sys
import threading
import time

from ._attempt import Attempt
from ._connection import log

SAMPLE_SECONDS = 0.25
# A job that does I/O waits this long for each computing thread, after every call. Python's default is 5 ms.
SWITCH_SECONDS = 0.0002
# Where threads have no clocks of their own, as on macOS, the CPU time of the process stands in.
HAS_THREAD_CLOCKS = hasattr(time, "pthread_getcpuclockid")


class Runaways:
    def __init__(self, title: str) -> None:
        self.title, self.lock = title, threading.Lock()
        self.cpu_seconds: dict[Attempt, float] = {}
        """For each cancelled call, the CPU time of its thread at the last sample."""
        self.sampled_at, self.computing = 0.0, 0
        self.has_warned = False

    def watch(self, attempt: Attempt) -> None:
        with self.lock:
            if attempt.thread is not None:
                if not self.cpu_seconds:
                    self.sampled_at = time.monotonic()
                self.cpu_seconds[attempt] = cpu_seconds(attempt.thread)

    def leave(self, attempt: Attempt) -> None:
        """The handler's thread calls this, so no clock is read after that thread has ended."""
        if not attempt.result:
            attempt.thread = None
            return
        with self.lock:
            self.cpu_seconds.pop(attempt, None)
            attempt.thread = None

    def count(self) -> int:
        if not self.cpu_seconds:
            return 0
        if (elapsed := time.monotonic() - self.sampled_at) >= SAMPLE_SECONDS:
            with self.lock:
                before = self.cpu_seconds
                self.cpu_seconds = {each: cpu_seconds(each.thread) for each in before if each.thread is not None}
                used = [now - before[each] for each, now in self.cpu_seconds.items()]
            # The threads share at most one core, and a busy machine may give them much less.
            self.computing = sum(seconds > elapsed / (10 * len(used)) for seconds in used)
            self.sampled_at += elapsed
        if self.computing and not self.has_warned:
            self.has_warned = True
            sys.setswitchinterval(min(sys.getswitchinterval(), SWITCH_SECONDS))
            message = (
                "%s: a cancelled handler keeps computing, and slows all jobs down; set processes, so that it is killed"
            )
            log.warning(message, self.title)
        return self.computing


def cpu_seconds(thread: int) -> float:
    return time.clock_gettime(time.pthread_getcpuclockid(thread)) if HAS_THREAD_CLOCKS else time.process_time()
