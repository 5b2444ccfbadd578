"""Counts the handlers that keep computing in their threads, and so take the GIL from all other jobs.

A *runaway* was cancelled, or has run for long without a timeout. Until then, an endless loop looks like any *busy*
handler, which causes no warning, and at most doubles the timeouts of the other jobs.
Such a thread cannot be stopped, because an exception at an arbitrary point can leave a lock held for good.
"""

import math
import os
import sys
import threading
import time

from ._attempt import Attempt
from ._connection import log

SAMPLE_SECONDS = 0.25
BUSY_SHARE = 0.1
# A job that does I/O waits this long for each computing thread, after every call. Python's default is 5 ms.
SWITCH_SECONDS = 0.0002
PROBES, PROBE_SECONDS = 5, 0.001
# On a busy machine, a computing thread often does not run during a probe, so a delay counts for this long.
CONTENDED_SECONDS = 3
# Where threads have no clocks of their own, as on macOS, the CPU time of the process stands in.
HAS_THREAD_CLOCKS = hasattr(time, "pthread_getcpuclockid")


class Runaways:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.cpu_seconds: dict[Attempt, float] = {}
        """For each watched call, the CPU time of its thread at the last sample."""
        self.sampled_at = 0.0
        self.computing: list[Attempt] = []
        """The runaways that were computing at the last sample."""
        self.busy: list[Attempt] = []
        self.is_probe_due = False
        self.contended_until = 0.0
        self.usual_switch_seconds: float | None = None
        """Set while the switch interval is shortened."""
        self.has_warned = False

    def watch(self, attempt: Attempt) -> None:
        attempt.is_watched = True
        with self.lock:
            if (thread := attempt.thread) is not None and attempt not in self.cpu_seconds:
                if not self.cpu_seconds:
                    self.sampled_at = time.monotonic()
                self.cpu_seconds[attempt] = cpu_seconds(thread)

    def leave(self, attempt: Attempt) -> None:
        """The handler's thread calls this, so no clock is read after that thread has ended."""
        attempt.thread = None
        if attempt.is_watched:
            with self.lock:
                self.cpu_seconds.pop(attempt, None)
                self.computing = [each for each in self.computing if each is not attempt]
                self.busy = [each for each in self.busy if each is not attempt]

    def is_slowed(self, attempt: Attempt) -> bool:
        """Whether another handler is busy, and keeps threads waiting for the GIL."""
        return time.monotonic() < self.contended_until and any(each is not attempt for each in self.busy)

    def count(self, has_timeouts: bool) -> int:
        """A handler that was not cancelled may be healthy, so it counts only if it delays a job that could time out."""
        if not self.cpu_seconds and self.usual_switch_seconds is None:
            return 0
        with self.lock:
            if (elapsed := time.monotonic() - self.sampled_at) >= SAMPLE_SECONDS:
                self._sample(elapsed)
            computing = self.computing
        is_contended = has_timeouts and bool(computing or self.busy) and self._is_contended()
        rivals = [each for each in computing if each.result or is_contended]
        with self.lock:
            if is_first := bool(rivals) and not self.has_warned:
                self.has_warned = True
            self._switch_often(self.has_warned or time.monotonic() < self.contended_until)
        if is_first:
            kind = "a cancelled handler" if rivals[0].result else "a handler without a timeout"
            message = "%s: %s keeps computing, and slows all jobs down; set processes and a timeout: %r"
            log.warning(message, rivals[0].job._stream.name, kind, rivals[0].job)
        return len(rivals)

    def restore_switch_interval(self) -> None:
        """For a worker that ends. Another one shortens the interval again if it needs to, and runaways remain."""
        with self.lock:
            self._switch_often(self.has_warned)

    def reset_after_fork(self) -> None:
        self._switch_often(False)
        Runaways.__init__(self)

    def _switch_often(self, is_needed: bool) -> None:
        if is_needed and self.usual_switch_seconds is None:
            self.usual_switch_seconds = sys.getswitchinterval()
            sys.setswitchinterval(min(self.usual_switch_seconds, SWITCH_SECONDS))
        elif not is_needed and self.usual_switch_seconds is not None:
            sys.setswitchinterval(self.usual_switch_seconds)
            self.usual_switch_seconds = None

    def _is_contended(self) -> bool:
        """CPU time does not show this, because code in C may release the GIL while it computes."""
        if self.is_probe_due:
            self.is_probe_due = False
            # A thread that holds the GIL yields it only after another has waited for the switch interval.
            # That other thread may have begun to wait before the probe.
            delay = sorted(wake_delay() for _ in range(PROBES))[PROBES // 2]
            if delay >= sys.getswitchinterval() / 2:
                self.contended_until = time.monotonic() + CONTENDED_SECONDS
        return time.monotonic() < self.contended_until

    def _sample(self, elapsed: float) -> None:
        self.is_probe_due = True
        before = self.cpu_seconds
        self.cpu_seconds = {each: cpu_seconds(thread) for each in before if (thread := each.thread) is not None}
        self.sampled_at += elapsed
        shares = {each: (seconds - before[each]) / elapsed for each, seconds in self.cpu_seconds.items()}
        suspects = [each for each in shares if each.result or each.long_at <= self.sampled_at]
        # The threads share at most one core, and a busy machine may give them much less.
        self.computing = [each for each in suspects if shares[each] > BUSY_SHARE / len(suspects)]
        least_share = max(shares.values()) / 4 if sum(shares.values()) > BUSY_SHARE else math.inf
        self.busy = [each for each, share in shares.items() if share >= least_share]


def wake_delay() -> float:
    began = time.perf_counter()
    time.sleep(PROBE_SECONDS)
    return time.perf_counter() - began - PROBE_SECONDS


def cpu_seconds(thread: int) -> float:
    return time.clock_gettime(time.pthread_getcpuclockid(thread)) if HAS_THREAD_CLOCKS else time.process_time()


runaways = Runaways()
"""All workers of a process share the GIL."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=runaways.reset_after_fork)
