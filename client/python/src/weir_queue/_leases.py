"""Renews leases, and cancels the attempts that lose theirs or exceed their timeout."""

import math
import time
from collections.abc import Sequence

from ._attempt import CANCELLED, Attempt, Result
from ._connection import SOCKET_SECONDS, as_map, log
from ._executor import KILL_SECONDS, Executor
from ._group import Group, accepted
from ._held import TICK_SECONDS, HeldJobs
from ._runaways import runaways

# Frequent renewals notice a lost lease early, and survive an operator who shortens it.
RENEW_SECONDS = 1.0
# After a longer gap between two checks, the worker was idle.
TICK_SECONDS_MAX = 0.25
# After this time, a handler without a timeout may be in an endless loop.
LONG_SECONDS = 5
TAKEN_BACK = Result("FAIL", "LeaseLost: the server has taken the job back")


class Leases:
    def __init__(self, group: Group, held: HeldJobs, executor: Executor) -> None:
        self.group, self.held, self.executor = group, held, executor
        self.watched_at = time.monotonic()

    def cancel(self, attempt: Attempt, result: Result, seconds: float = 0) -> None:
        """Cancels a job with its whole batch. The worker keeps them until the handler returns, for at most `seconds`."""
        if not attempt.result:
            self._cancel(attempt.members, result, seconds)

    def _cancel(self, members: Sequence[Attempt], result: Result, seconds: float) -> None:
        # All need their result before the handler can notice, because its early return would finish the others.
        if self.executor.can_kill and seconds:
            seconds = max(seconds, KILL_SECONDS + 1)
        for each in members:
            each.was_cut_short |= not each.result
        cancelled = [each for each in members if self.held.finish(each, result, time.monotonic() + seconds)]
        for attempt in cancelled:
            if result == CANCELLED:
                log.info("%s: %r was cancelled", self.group.title, attempt.job)
            else:
                log.warning("%s: cancelled %r: %s", self.group.title, attempt.job, result.error)
            attempt.job.cancelled.set()
        if cancelled and all(each.result for each in cancelled[0].members):
            self.executor.cancel(cancelled[0].lead)

    def watch(self) -> None:
        self.held.tick()
        now, attempts = time.monotonic(), self.held.snapshot()
        rivals = self.executor.rivals(any(each.timeout_at < math.inf for each in attempts))
        elapsed = min(now - self.watched_at, TICK_SECONDS_MAX)
        self.watched_at = now
        for attempt in attempts:
            if attempt.thread:
                runaways.watch(attempt)
                if attempt.timeout == math.inf:
                    attempt.long_at = min(attempt.long_at, now + LONG_SECONDS)
            if count := rivals or int(not self.executor.can_kill and runaways.is_slowed(attempt.lead)):
                attempt.timeout_at += elapsed * count / (count + 1)
            if self.executor.is_held_up(attempt.lead):
                attempt.timeout_at = max(attempt.timeout_at, now) + TICK_SECONDS
            if now >= attempt.timeout_at and not attempt.result:
                # Later jobs of a key should not overtake a handler that is still running.
                result = Result("FAIL", f"Timeout: the handler took over {attempt.timeout:g}s")
                result = result._replace(together=len(attempt.members))
                has_key = any(each.job.key for each in attempt.members)
                self.cancel(attempt, result, attempt.lease if has_key or self.executor.can_kill else 0)
            elif now >= attempt.renewed_at + attempt.lease:
                self.cancel(attempt, Result("FAIL", "LeaseLost: the worker could not renew the lease in time"))

    def renew(self) -> None:
        self.held.tick()
        now, attempts = time.monotonic(), self.held.snapshot()
        if any(now >= attempt.renewed_at + min(RENEW_SECONDS, attempt.lease / 3) for attempt in attempts):
            lost = self.extend(attempts)
            cancelled = self.group.cancelled((each for each in lost if not each.result), self._request_seconds())
            for attempt in lost:
                # A full server may refuse a commit before it checks the guard.
                attempt.may_wait_for_room = False
                # A cancelled job keeps its key and its unique name until the worker sends a result.
                seconds = attempt.lease if attempt.job.record_id else 0
                self._cancel([attempt], CANCELLED if attempt in cancelled else TAKEN_BACK, seconds)

    def extend(self, attempts: list[Attempt]) -> set[Attempt]:
        """Renews leases, and returns the attempts that have lost theirs."""
        sent, commands = (
            time.monotonic(),
            [self.group.xsettle(["RENEW"], attempts), ["XINFO", "POLICY", *self.group.words]],
        )
        reply, info = self.group.send(commands, self._request_seconds())
        are_live, policy = accepted(reply, len(attempts)), as_map(info) if isinstance(info, list) else {}
        # An operator may have changed the lease.
        limits = [policy[name] / 1000 for name in ("ackwait", "consumerttl") if policy.get(name)]
        for attempt in attempts:
            attempt.renewed_at, attempt.lease = sent, min(limits, default=self.group.lease)
        return {attempt for attempt, is_live in zip(attempts, are_live, strict=True) if not is_live}

    def _request_seconds(self) -> float:
        """A silent node must leave time to try another."""
        return min(SOCKET_SECONDS, max(1, self.group.lease / 3))
