"""The held jobs of a worker that takes ahead. They wait here until a slot is free, or return to the server.

The thread that frees a slot starts the next job, so a handler's thread passes from job to job without waking another.
"""

import heapq
import itertools
import math
import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ._attempt import CANCELLED, DONE, Attempt, Result
from ._entry import BYTES_MAX
from ._executor import Executor
from ._group import Group
from ._held import HeldJobs
from ._options import Definition
from ._window import HORIZON_SECONDS, JOBS_MAX, Plan, Window

OVERDUE_SECONDS = 0.03
FINISHED_MAX = 1000
URGENT_TURNS = 1 << 62
PRIORITIES = {str(level): level for level in range(1, 6)}
PRIORITY_DEFAULT = 3


def priority_of(attempt: Attempt) -> int:
    return PRIORITIES.get(attempt.job.fields.get("priority", ""), PRIORITY_DEFAULT)


class Demand(NamedTuple):
    """The arguments of one take."""

    slots: int
    ahead: int
    run_length: int
    block_seconds: float = math.inf


class Buffer(HeldJobs):
    """The private methods need the lock, except for `_dispatch` and `_start`."""

    executor: Executor

    def __init__(self, definition: Definition, group: Group, fail: Callable[[Exception], None]) -> None:
        super().__init__(definition.title)
        self.definition, self.group, self.fail = definition, group, fail
        self.takes_ahead = definition.takes_ahead
        self.window = Window(definition.has_runs)
        self.waiting: dict[Attempt, float] = {}
        """The attempts that have not started, in the order of their turns, with the time of their arrival."""
        self.ready: list[tuple[int, Attempt]] = []
        """A heap of those that wait only for a slot. It can also contain attempts that no longer wait."""
        self.calls: dict[Attempt, int] = {}
        """For each slot in use, the first attempt of its call, and the number of active ones."""
        self.reserved = 0
        """The free slots that belong to the take in flight."""
        self.finished: dict[Attempt, int] = {}
        """The unsettled attempts that have run, with the size of their output."""
        self.refused: set[Attempt] = set()
        """The commits that wait for room on the server. Each uses a slot, so the other slots can still free space."""
        self.returning: set[Attempt] = set()
        """The last attempts and suspects that found no slot. Until the server has them back, a crash could end them."""
        self.deferred: list[Attempt] = []
        """The calls that have a slot, and start after that."""
        self.finished_bytes, self.job_bytes = 0, 1
        self.refill_at = -1
        """The taker wakes when only this many jobs wait."""
        self.turns = itertools.count()
        self.has_waiting = threading.Event()

    def reserve(self, may_refill: bool) -> Demand | None:
        """Returns what to take now. With `may_refill`, that needs no free slot. `unreserve` or `add` must follow."""
        with self.lock:
            # Waiting jobs get the free slots first, because a take can block while it has them.
            calls = self._fill_slots(time.monotonic())
            demand = self._reserve(may_refill)
        self._start(calls)
        return demand

    def unreserve(self) -> None:
        self.reserved = 0
        self._dispatch()

    def add(self, attempts: Sequence[Attempt]) -> None:
        with self.lock:
            self._hold(attempts)
            now, earlier = time.monotonic(), dict[bytes, Attempt]()
            if self.waiting:
                self._return_overdue(now)
            urgent = self._count_urgent(attempts)
            for index, attempt in enumerate(attempts):
                attempt.turn = next(self.turns) - (URGENT_TURNS if index < urgent else 0)
                self._enqueue(attempt, earlier, now)
                earlier[attempt.job._reply["id"]] = attempt
            size = sum(sum(map(len, each.job._reply["fields"])) for each in attempts)
            self.job_bytes = max(1, size // max(1, len(attempts)), self.job_bytes // 2)
            self.reserved = 0
            calls = self._fill_slots(now)
            # The server does not know a task's own limit, and a repeated take may find the slots in use.
            if surplus := [each for each in attempts if each.is_at_risk and each in self.waiting]:
                self._return(surplus)
                self.window.reset()
                self.returning.update(surplus)
                self.deferred, calls = self.deferred + calls, []
            if self.waiting:
                self.has_waiting.set()
        self._start(calls)

    def advance(self) -> None:
        if self._dispatch() and not self.has_room.is_set():
            self.has_room.set()

    def expire(self) -> None:
        """Runs in its own thread, so that jobs return while all handlers block."""
        self._dispatch()
        with self.lock:
            self.has_waiting.clear()
            seconds = max(0.001, self._next_check() - time.monotonic()) if self.waiting else None
        if not self.closed.is_set():
            self.has_waiting.wait(seconds)

    def flush(self) -> None:
        """Reports that no more jobs are expected. Only batches wait for them."""

    def postpone_commit(self, attempt: Attempt) -> None:
        super().postpone_commit(attempt)
        with self.lock:
            if attempt not in self.refused:
                self.refused.add(attempt)
                self._return(list(self.waiting))

    def end_run(self, attempt: Attempt) -> bool:
        with self.lock:
            self._stop_run(attempt)
            now, followers = time.monotonic(), list(attempt.followers())
            if any(each in self.running and (not each.result or now < each.settle_at) for each in followers):
                return False
            for each in followers:
                each.drop()
            return True

    def close(self) -> None:
        super().close()
        self.has_waiting.set()

    def _reserve(self, may_refill: bool) -> Demand | None:
        self.refill_at = -1
        if self._is_backed_up():
            return None
        free, plan = max(0, self._free()), self._plan()
        # Beside a free slot, only followers wait, and they get the slots of their predecessors.
        left = 0 if free else max(0, len(self.waiting) - plan.per_commit)
        ahead = max(0, min(plan.size - left, self._capacity() - len(self.waiting)))
        if not free and not (may_refill and ahead > plan.size // 4):
            if may_refill and plan.size:
                self.refill_at = min(plan.size // 2 + plan.per_commit, len(self.waiting) // 2)
            return None
        self.window.record_take(plan)
        self.reserved = free
        return self._demand(free, ahead, plan)

    def _free(self) -> int:
        refused = len({each.lead for each in self.refused} - self.calls.keys()) if self.refused else 0
        return self.executor.slots() - len(self.calls) - self.reserved - refused

    def _is_backed_up(self) -> bool:
        return bool(self.returning) or len(self.finished) >= FINISHED_MAX or self.finished_bytes >= BYTES_MAX

    def _capacity(self) -> int:
        return min(JOBS_MAX, BYTES_MAX // self.job_bytes)

    def _slow_calls(self) -> int:
        before = time.monotonic() - HORIZON_SECONDS
        return sum(each.started_at < before for each in self.calls)

    def _plan(self) -> Plan:
        if not self.takes_ahead or self.refused:
            return Plan()
        return self.window.plan(self.executor.slots() - self._slow_calls(), self.group.commit_seconds)

    def _demand(self, free: int, ahead: int, plan: Plan) -> Demand:
        return Demand(free, ahead, plan.run_length)

    def _count_urgent(self, attempts: Sequence[Attempt]) -> int:
        """The jobs that overtake the buffer. Only the start of a reply does, so lower priorities keep their share."""
        last = priority_of(next(reversed(self.waiting))) if self.waiting else 0
        return sum(1 for _ in itertools.takewhile(lambda each: priority_of(each) < last, attempts))

    def _enqueue(self, attempt: Attempt, earlier: dict[bytes, Attempt], now: float) -> None:
        if follows := attempt.job._reply.get("follows"):
            if attempt.result or (previous := earlier.get(follows)) is None or previous.result:
                attempt.drop()
                self.has_results.set()
                return
            attempt.previous, previous.follower = previous, attempt
        if not attempt.result:
            self.waiting[attempt] = now
            if not follows:
                self._mark_ready(attempt)

    def _mark_ready(self, attempt: Attempt) -> None:
        heapq.heappush(self.ready, (attempt.turn, attempt))

    def _next_call(self, now: float) -> list[Attempt]:
        while self.ready:
            if (attempt := heapq.heappop(self.ready)[1]) in self.waiting:
                return [attempt]
        return []

    def _next_check(self) -> float:
        return next(iter(self.waiting.values())) + OVERDUE_SECONDS

    def _return_overdue(self, now: float) -> None:
        if now < next(iter(self.waiting.values())) + OVERDUE_SECONDS:
            return
        # Later jobs return too, because they would overtake the overdue ones.
        self._return(list(self.waiting))
        if self._slow_calls():
            self.window.reset()
        self.window.shrink()

    def _fill_slots(self, now: float) -> list[Attempt]:
        """Returns the first attempt of each call that must start."""
        if not self.waiting:
            return []
        if self.definition.stop_requested:
            self._return(list(self.waiting))
            return []
        self._return_overdue(now)
        leads = []
        for _ in range(0 if self._is_backed_up() else self._free()):
            if not (call := self._next_call(now)):
                break
            for attempt in call:
                del self.waiting[attempt]
                attempt.started_at = now
            self.active.update(call)
            self.running.update(call)
            self.calls[call[0]] = len(call)
            leads.append(call[0])
        return leads

    def _dispatch(self) -> bool:
        """Starts what can start, and returns whether the taker may have work."""
        with self.lock:
            calls = self._fill_slots(time.monotonic())
            if self.deferred and not self.returning:
                calls, self.deferred = self.deferred + calls, []
            has_room = len(self.waiting) <= self.refill_at or self._free() > 0
        self._start(calls)
        return has_room

    def _start(self, leads: list[Attempt]) -> None:
        try:
            for lead in leads:
                for each in lead.members:
                    each.start_span(self.definition.group)
            if leads:
                self.executor.start(leads)
        except Exception as error:  # noqa: BLE001 - In a handler's thread, nothing else would report it.
            self.fail(error)

    def _return(self, attempts: list[Attempt]) -> None:
        for first in attempts:
            attempt: Attempt | None = first
            while attempt and self.waiting.pop(attempt, None) is not None:
                attempt.drop()
                attempt = attempt.follower
        if not self.waiting:
            self.ready.clear()
        if attempts:
            self.has_results.set()

    def _stop_run(self, attempt: Attempt) -> None:
        if self.waiting:
            self._return([each for each in attempt.followers() if each in self.waiting])

    def _conclude(self, attempt: Attempt, result: Result) -> None:
        if attempt in self.waiting:
            self._return([attempt])
            return
        attempt.conclude(result)
        if attempt.previous and attempt.previous.result not in (None, DONE) and attempt not in self.running:
            attempt.drop()
        if attempt.result != DONE:
            self._stop_run(attempt)
        elif attempt.follower:
            self._mark_ready(attempt.follower)
        if attempt.lead is attempt:
            self.window.record_call(time.monotonic() - attempt.started_at, len(attempt.batch) or 1)
        size = self.finished[attempt] = attempt.job._written_bytes + len(attempt.job._result or b"")
        self.finished_bytes += size
        keeps_slot = attempt.is_at_risk if self.takes_ahead else attempt.has_commit() or attempt.is_at_risk
        if attempt.result is not CANCELLED and (not keeps_slot or attempt in self.running):
            self._deactivate(attempt)

    def _deactivate(self, attempt: Attempt) -> None:
        self.active.remove(attempt)
        if left := self.calls[lead := attempt.lead] - 1:
            self.calls[lead] = left
        else:
            del self.calls[lead]

    def _free_slot(self, attempt: Attempt) -> None:
        if attempt in self.active:
            self._deactivate(attempt)
        self.finished_bytes -= self.finished.pop(attempt, 0)

    def _remove(self, attempt: Attempt, is_accepted: bool) -> None:
        if not attempt.is_dropped and (not is_accepted or attempt.result != DONE):
            self._stop_run(attempt)
        self._free_slot(attempt)
        attempt.unlink()
        if attempt not in self.running:
            attempt.batch = ()  # This cycle would keep the data in memory.
        self.unsettled.discard(attempt)
        self.refused.discard(attempt)
        self.returning.discard(attempt)
        self.parked.pop(attempt, None)
