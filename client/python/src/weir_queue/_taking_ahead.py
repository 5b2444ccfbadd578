"""Takes jobs for a worker's free slots and for its buffer."""

import math
import time
from typing import Any

from ._attempt import Attempt
from ._buffer import Buffer, Demand
from ._connection import Command, log
from ._errors import ServerError
from ._executor import Executor
from ._group import Group, is_removal
from ._held import TICK_SECONDS
from ._leases import Leases
from ._options import Definition
from ._taking import OLD_SERVER_SECONDS, SUSPECT_POLL_SECONDS, Taker
from ._window import JOBS_MAX

# A request costs about as much CPU time as this many jobs in its reply.
REQUEST_COST_JOBS = 10


class AheadTaker(Taker):
    def __init__(self, definition: Definition, group: Group, held: Buffer, leases: Leases, executor: Executor) -> None:
        super().__init__(definition, group, held, leases, executor)
        self.buffer, self.demand = held, Demand(0, 0, 1)
        self.count_max += JOBS_MAX
        self.was_full = False
        """Whether the last reply had all jobs that were asked for. Otherwise a take without a free slot would poll."""
        self.lacks_ahead_until = self.expects_suspects_until = self.polled_at = 0.0

    def _take(self, block_seconds: float) -> None:
        now, group = time.monotonic(), self.group
        group.allows_ahead = now >= self.lacks_ahead_until
        # A suspect keeps its slot until it is settled, and may crash the process.
        is_calm = now >= self.expects_suspects_until
        self.buffer.takes_ahead = self.definition.takes_ahead and group.allows_ahead and is_calm
        # Suspects are delivered only for a free slot, so the buffer must run empty for their poll.
        needs_slot = group.has_retries and now >= self.polled_at + SUSPECT_POLL_SECONDS
        demand = self.buffer.reserve(self.was_full and not needs_slot) if self._may_take() else None
        if self.is_in_doubt and not demand:
            # Nobody renews or returns the jobs of a lost reply until the take is repeated.
            demand = Demand(0, 1, 1) if group.allows_ahead else Demand(1, 0, 1, block_seconds=0)
        if not demand:
            self.held.has_room.wait(TICK_SECONDS)
            return
        count = min(demand.slots, self.count_max)
        self.demand = demand._replace(ahead=min(demand.ahead, self.count_max - count))
        if not count:
            self._request(0, ["SUSPECTS", 0])
        elif self._is_draining() and demand.block_seconds < math.inf:
            self._take_for_slots(count, 0)
        else:
            self._take_for_slots(count, min(block_seconds, demand.block_seconds))

    def _is_draining(self) -> bool:
        return self.admission.unknown_ids is not None

    def _request(self, count: int, options: Command) -> list[dict[str, Any]]:
        if list(options[-2:]) != ["SUSPECTS", 0]:
            self.polled_at = time.monotonic()
        if self.group.allows_ahead:
            run: Command = ["RUN", self.demand.run_length] if self.definition.has_runs else []
            options = [*options, "AHEAD", self.demand.ahead, *run]
        self.was_full, started = False, time.thread_time()
        try:
            jobs = super()._request(count, options)
            if not jobs and self._is_draining():
                self.buffer.flush()
        finally:
            self.buffer.unreserve()
        if len(jobs) > count:
            self.buffer.window.take_seconds = (time.thread_time() - started) / (len(jobs) + REQUEST_COST_JOBS)
        self.was_full &= len(jobs) >= count + self.demand.ahead
        return jobs

    def _recover(self, error: ServerError, options: Command) -> None:
        if is_removal(error) or error.code != "ERR" or "AHEAD" not in options:
            super()._recover(error, options)
            return
        if not self.lacks_ahead_until and self.definition.takes_ahead:
            log.warning(
                "%s: take_ahead and runs have no effect, because the server cannot take ahead; "
                "upgrade it to Weir 0.1.4, and run `weir upgrade finalize`",
                self.group.title,
            )
        self.lacks_ahead_until = time.monotonic() + OLD_SERVER_SECONDS

    def _start(self, attempts: list[Attempt]) -> None:
        if any(each.job._reply.get("suspect") and not each.result for each in attempts):
            self.expects_suspects_until = time.monotonic() + SUSPECT_POLL_SECONDS
        # The last attempt of a task needs a slot, and a take without one would get it again.
        self.was_full = not any(each.is_at_risk for each in attempts)
        if self.definition.stop_requested:
            for attempt in attempts:
                attempt.drop()
        self.buffer.add(attempts)
