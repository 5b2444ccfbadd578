"""Collects waiting jobs into batches. A slot runs one batch."""

import math
import time
from collections.abc import Callable

from ._attempt import DONE, Attempt
from ._batch import BatchHandler
from ._buffer import OVERDUE_SECONDS, Buffer, Demand
from ._group import Group
from ._options import Definition
from ._window import JOBS_MAX, Plan


class BatchBuffer(Buffer):
    def __init__(
        self, definition: Definition, handler: BatchHandler, group: Group, fail: Callable[[Exception], None]
    ) -> None:
        super().__init__(definition, group, fail)
        self.handler = handler
        self.collected = 0
        """The size of the incomplete batch for which a slot is free."""
        self.due_at = math.inf
        """When that batch starts. It outlasts the return of its jobs, so that retries cannot postpone them for ever."""
        self.had_slot_at = 0.0
        self.expects_retries = False
        """Each retry needs its own slot, so taking a batch of them would only return most."""

    def flush(self) -> None:
        with self.lock:
            if self.waiting:
                self.due_at = 0

    def _size(self) -> int:
        return max(1, min(self.handler.size, self._capacity()))

    def _demand(self, free: int, ahead: int, plan: Plan) -> Demand:
        # The rest of a run cannot be completed to a batch, because its key delivers nothing until it is settled.
        size = self._size()
        ahead, run_length = (size * math.ceil(each / size) for each in (ahead, plan.run_length))
        if not free:
            return Demand(0, min(ahead, self._capacity() - len(self.waiting)), run_length)
        collected = self.collected if self.waiting else 0
        # The followers in a second batch would wait for the first.
        wanted = size * (1 if self.definition.has_runs else free) + ahead
        total = free if self.expects_retries else max(1, min(wanted, self._capacity() // size * size) - collected)
        # AHEAD delivers no last attempts, which must not wait for a slot. Under a rate, it delivers nothing.
        slots = min(free, total) if self.group.allows_ahead and not self.group.has_rate else total
        seconds = self.due_at - time.monotonic() if collected else math.inf
        return Demand(slots, total - slots, run_length, seconds)

    def _mark_ready(self, attempt: Attempt) -> None:
        if not runs_alone(attempt):
            self.expects_retries = False

    def _next_call(self, now: float) -> list[Attempt]:
        # The process may have been frozen while it collected the jobs.
        self._return([each for each in self.waiting if now >= each.renewed_at + each.lease])
        batch, alone = self._collect(), [each for each in self.waiting if runs_alone(each) and not each.previous]
        if batch:
            self.due_at = min(self.due_at, self.waiting[batch[0]] + self.handler.wait)
        self.collected = len(batch)
        call = [each for each in alone if each.is_at_risk][:1]
        if not call and batch and (len(batch) == min(self._size(), *map(size_max, batch)) or now >= self.due_at):
            call, self.due_at, self.collected = batch, math.inf, 0
        call = call or alone[:1]
        for attempt in call:
            attempt.batch, self.had_slot_at = call, now
        return call

    def _collect(self) -> list[Attempt]:
        batch: dict[Attempt, None] = {}
        size = self._size()
        for each in self.waiting:
            is_next = not each.previous or each.previous in batch or each.previous.result == DONE
            if is_next and (limit := size_max(each)) > max(1, len(batch)):
                batch[each], size = None, min(size, limit)
                if len(batch) == size:
                    break
        return list(batch)

    def _has_slot(self) -> bool:
        return self._free() + self.reserved > 0

    def _next_check(self) -> float:
        if not self._has_slot():
            return max(super()._next_check(), self.had_slot_at + OVERDUE_SECONDS)
        now = time.monotonic()
        return min(now + OVERDUE_SECONDS, self.due_at if self.due_at > now else math.inf)

    def _return_overdue(self, now: float) -> None:
        """Jobs may wait for the rest of their batch, but not for a slot."""
        if not self._has_slot() and now >= self.had_slot_at + OVERDUE_SECONDS:
            super()._return_overdue(now)

    def _return(self, attempts: list[Attempt]) -> None:
        self.expects_retries |= any(map(runs_alone, attempts))
        super()._return(attempts)


def size_max(attempt: Attempt) -> int:
    """The largest batch for a job. The server lowers it each time that one of the job's batches fails as a whole."""
    if attempt.is_at_risk:
        return 1
    return int(attempt.job._reply.get("together", JOBS_MAX if attempt.job.attempt == 1 else 1))


def runs_alone(attempt: Attempt) -> bool:
    return size_max(attempt) == 1
