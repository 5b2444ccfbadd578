"""Sends the results of attempts to the server, and commits their writes."""

import operator
import time
from collections import Counter
from typing import Any

from ._attempt import DONE, Attempt, Result
from ._connection import Command, as_map, log
from ._entry import BYTES_MAX
from ._errors import ServerError
from ._group import Group, accepted
from ._held import TICK_SECONDS, HeldJobs

PIPELINE_COMMANDS_MAX = 1000
# Refused commits share one warning, until none has been refused for this long.
FULL_QUIET_SECONDS = 60
ORDER = operator.attrgetter("commit_at", "job.fence")
OUTCOMES = {"DONE": "done", "FAIL": "failed", "FATAL": "failed", "SILENT": "returned", "UNSTARTED": "returned"}


class Results:
    def __init__(self, group: Group, held: HeldJobs) -> None:
        self.group, self.held = group, held
        self.outcomes: Counter[str] = Counter()
        self.warn_full_at = 0.0

    def settle(self) -> None:
        self.held.has_results.clear()
        plain: dict[Result, list[Attempt]] = {}
        commits: list[Attempt] = []
        transactions: list[Command] = []
        size, now = 0, time.monotonic()
        for attempt in sorted(self.held.snapshot(), key=ORDER):
            if len(plain) + len(transactions) >= PIPELINE_COMMANDS_MAX or size >= BYTES_MAX:
                break
            if attempt.result is None or (attempt in self.held.running and now < attempt.settle_at):
                continue
            if attempt.may_wait_for_room and now < attempt.commit_at:
                continue
            if attempt.has_commit():
                commits.append(attempt)
                transactions += [
                    ["MULTI"],
                    self.group.xsettle(["GUARD", "DONE"], [attempt]),
                    *attempt.job._writes,
                    ["EXEC"],
                ]
                size += attempt.job._written_bytes
            else:
                plain.setdefault(attempt.result, []).append(attempt)
        if not plain and not commits:
            self.held.has_results.wait(TICK_SECONDS)
            return
        settlements = [self.group.xsettle(result.arguments(), attempts) for result, attempts in plain.items()]
        # The log says when a job has had its last attempt, and an operator may have changed that limit.
        lookup = [["XINFO", "POLICY", *self.group.words]] if any(result.action == "FAIL" for result in plain) else []
        received = self.group.send([*settlements, *transactions, *lookup])
        if lookup and isinstance(received[-1], list):
            self.group.update(as_map(received[-1]))
        replies = iter(received)
        for result, attempts in plain.items():
            for attempt, is_accepted in zip(attempts, accepted(next(replies), len(attempts)), strict=True):
                self._release(attempt, result, is_accepted)
        for attempt in commits:
            self._committed(attempt, [next(replies) for _ in range(len(attempt.job._writes) + 3)])
        self.held.has_room.set()

    def _committed(self, attempt: Attempt, replies: list[Any]) -> None:
        error = next((reply for reply in replies if isinstance(reply, ServerError)), None)
        if error is None or error.code in ("SETTLED", "STALE"):
            self._release(attempt, DONE, error is None or error.code == "SETTLED")
            return
        if error.code == "OOM" and attempt.may_wait_for_room:
            attempt.postpone_commit()
            self._warn_full(error)
            return
        log.warning("%s: cannot commit the writes of %r: %r", self.group.title, attempt.job, str(error))
        # A full server is not the job's fault. Either result is stale if an earlier try has committed.
        attempt.conclude(Result("SILENT" if error.code == "OOM" else "FAIL", f"CommitFailed: {error}"))

    def _warn_full(self, error: ServerError) -> None:
        if time.monotonic() >= self.warn_full_at:
            message = "%s: the server is full; keeping finished jobs and repeating their commits until it has room: %s"
            log.warning(message, self.group.title, error)
        self.warn_full_at = time.monotonic() + FULL_QUIET_SECONDS

    def _release(self, attempt: Attempt, result: Result, is_accepted: bool) -> None:
        if not is_accepted and not attempt.job.cancelled.is_set():
            log.warning("%s: the result of %r came too late, and was discarded", self.group.title, attempt.job)
        is_last = result.action == "FAIL" and attempt.job.attempt == self.group.attempts_max
        if is_accepted and (is_last or result.action == "FATAL"):
            log.error("%s: giving up on %r; `weir dlq list` shows dead jobs", self.group.title, attempt.job)
        self.outcomes[OUTCOMES[result.action] if is_accepted else "lost"] += 1
        self.held.release(attempt, is_accepted)
