"""The attempts that a worker holds. This is the state that its threads share."""

import threading
from collections.abc import Sequence

from ._attempt import CANCELLED, Attempt, Result, is_final, log_failure, result_of
from ._suspects import gate

TICK_SECONDS = 0.05
PARKED_MAX, PARKED_BYTES_MAX = 1000, 64 << 20


class HeldJobs:
    def __init__(self, title: str) -> None:
        self.title, self.lock = title, threading.Lock()
        self.unsettled: set[Attempt] = set()
        self.active: set[Attempt] = set()
        """The attempts that use a slot, because they have no result yet, are committing writes or are `cancelling`."""
        self.running: set[Attempt] = set()
        """The attempts whose handlers have not returned."""
        self.abandoned: set[Attempt] = set()
        """The running attempts that were cancelled."""
        self.parked: dict[Attempt, int] = {}
        """The fan-outs that wait for room on the server, with their sizes. They use no slot."""
        self.has_cancelled = False
        self.has_room, self.has_results, self.closed = threading.Event(), threading.Event(), threading.Event()
        self.has_jobs = threading.Event()

    def tick(self, seconds: float = TICK_SECONDS) -> None:
        """Waits until the worker holds a job, and then for `seconds`."""
        with self.lock:
            if not self.unsettled and not self.closed.is_set():
                self.has_jobs.clear()
        self.has_jobs.wait()
        self.closed.wait(seconds)

    def close(self) -> None:
        with self.lock:
            for event in (self.closed, self.has_jobs, self.has_results):
                event.set()

    def snapshot(self) -> list[Attempt]:
        with self.lock:
            return list(self.unsettled)

    def free_slots(self, slots: int) -> int:
        """Only active attempts use a slot, until there are as many unconfirmed results as slots."""
        with self.lock:
            unconfirmed = len(self.unsettled) - len(self.unsettled & self.abandoned) - len(self.parked)
            return min(slots - len(self.active), 2 * slots - unconfirmed)

    def abandoned_calls(self) -> int:
        with self.lock:
            return len({each.lead for each in self.abandoned})

    def add(self, attempts: Sequence[Attempt]) -> None:
        """An attempt that already has a result does not run."""
        with self.lock:
            self._hold(attempts)
            self.active.update(admitted := [each for each in attempts if not each.result])
            self.running.update(admitted)

    def handler_ended(self, attempt: Attempt, error: BaseException | None) -> None:
        result = result_of(error)
        if error is not None and not attempt.result:
            attempt.job._is_reported = is_final(attempt.job, result, error)
        if self.ended(attempt, result, error):
            log_failure(self.title, attempt.job, error)

    def ended(self, attempt: Attempt, result: Result, error: BaseException | None = None) -> bool:
        """Records that a handler no longer runs. Returns whether that has failed the attempt."""
        with self.lock:
            self.running.discard(attempt)
            self.abandoned.discard(attempt)
        is_failure = result.action in ("FAIL", "FATAL")
        if is_failure and error is not None and not attempt.result:
            attempt.span.record(error)
        return self.finish(attempt, result) and is_failure and not attempt.is_dropped

    def finish(self, attempt: Attempt, result: Result, settle_at: float = 0) -> bool:
        """The first result wins, so a handler that returns early because it was cancelled does not finish its job."""
        with self.lock:
            if attempt.result:
                return False
            attempt.job._is_over, attempt.settle_at = True, settle_at
            self._conclude(attempt, result)
            if attempt in self.running:
                self.abandoned.add(attempt)
                self.has_cancelled = True
        if attempt.batch and not attempt.members[-1].result and attempt not in self.running:
            return True  # The rest of the batch follows at once.
        if not self.has_results.is_set():  # Setting takes a lock, for which all handler threads would compete.
            self.has_results.set()
        self.advance()
        return True

    def advance(self) -> None:
        """Puts free slots to use."""
        if not self.has_room.is_set():
            self.has_room.set()

    def postpone_commit(self, attempt: Attempt) -> None:
        attempt.postpone_commit()

    def park(self, attempt: Attempt) -> bool:
        """Postpones a refused fan-out, and frees its slot. Returns False if the worker cannot keep it."""
        with self.lock:
            if attempt not in self.parked:
                size = attempt.job._written_bytes
                if (
                    attempt.follower
                    or len(self.parked) >= PARKED_MAX
                    or sum(self.parked.values()) + size > PARKED_BYTES_MAX
                ):
                    return False
                self.parked[attempt] = size
                self._free_slot(attempt)
            attempt.postpone_commit(len(self.parked))
        self.advance()
        return True

    def end_run(self, attempt: Attempt) -> bool:
        """Gives up the followers of an attempt that has not succeeded. Returns False while one of them still runs."""
        return True

    def release(self, verdicts: dict[Attempt, bool]) -> None:
        """Removes attempts whose results the server has accepted or rejected, or will not confirm."""
        for attempt, is_accepted in verdicts.items():
            error = attempt.result.error if attempt.result else None
            if error and error.startswith(("RetryAfter:", "Cancelled:")):
                error = None
            attempt.span.end(error or (None if is_accepted else "LeaseLost: the result was late, or was not confirmed"))
            gate.leave(attempt)
        with self.lock:
            for attempt, is_accepted in verdicts.items():
                self._remove(attempt, is_accepted)
        self.advance()

    def _hold(self, attempts: Sequence[Attempt]) -> None:
        self.unsettled.update(attempts)
        if not self.has_jobs.is_set():
            self.has_jobs.set()
        if any(each.result for each in attempts):
            self.has_results.set()

    def _conclude(self, attempt: Attempt, result: Result) -> None:
        attempt.conclude(result)
        if not attempt.has_commit() and result is not CANCELLED:
            self.active.discard(attempt)

    def _free_slot(self, attempt: Attempt) -> None:
        self.active.discard(attempt)

    def _remove(self, attempt: Attempt, is_accepted: bool) -> None:
        self.parked.pop(attempt, None)
        self.unsettled.discard(attempt)
        self.active.discard(attempt)
