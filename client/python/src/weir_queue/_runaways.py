"""Interrupts the cancelled handlers that keep computing in their threads. They would take the GIL from all other jobs.

A handler that waits is left alone, because an exception at an arbitrary point can break the state that it shares.
"""

import contextlib
import ctypes
import threading
import time

from ._attempt import Attempt
from ._held import TICK_SECONDS
from ._job import JobInterrupted

CPU_SECONDS_MAX = 0.5
# Where threads have no clocks of their own, as on macOS, the CPU time of the process stands in.
HAS_THREAD_CLOCKS = hasattr(time, "pthread_getcpuclockid")


class Runaways:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.limits: dict[Attempt, float] = {}
        """For each cancelled call, the CPU time of its thread at which it is interrupted."""
        self.is_watching = False

    def watch(self, attempt: Attempt) -> None:
        with self.lock:
            if attempt.thread is not None:
                self.limits[attempt] = cpu_seconds(attempt.thread) + CPU_SECONDS_MAX
                if not self.is_watching:
                    self.is_watching = True
                    threading.Thread(target=self._check, name="weir_runaways", daemon=True).start()

    def leave(self, attempt: Attempt) -> None:
        """The handler's thread calls this. No interruption arrives after it has returned."""
        if not attempt.result:
            attempt.thread = None
            return
        with self.lock:
            self.limits.pop(attempt, None)
            attempt.thread = None

    def _check(self) -> None:
        while True:
            time.sleep(TICK_SECONDS)
            with self.lock:
                for attempt, limit in list(self.limits.items()):
                    if (thread := attempt.thread) is None or cpu_seconds(thread) >= limit:
                        del self.limits[attempt]
                        interrupt(thread)
                if not self.limits:
                    self.is_watching = False
                    return


def cpu_seconds(thread: int) -> float:
    return time.clock_gettime(time.pthread_getcpuclockid(thread)) if HAS_THREAD_CLOCKS else time.process_time()


def interrupt(thread: int | None) -> None:
    if thread is not None:
        with contextlib.suppress(AttributeError):  # Only CPython has this function.
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(JobInterrupted))
