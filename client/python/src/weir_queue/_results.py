"""Sends the results of attempts to the server, and commits their writes."""

import itertools
import operator
import re
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from ._attempt import CANCELLED, DONE, RETURNED, Attempt, Result, log_death
from ._connection import as_map, checked, log
from ._errors import ServerError
from ._group import Group, is_removal
from ._held import TICK_SECONDS, HeldJobs
from ._job import Job
from ._records import explained
from ._settlements import Settlement, Settlements

# Refused commits share one warning, until none has been refused for this long.
FULL_QUIET_SECONDS = 60
# When a refused fan-out that the worker cannot keep runs again.
FAN_OUT_DELAY_MS = 60_000
NOTES_TOO_LARGE = re.compile(r"a job's notes are limited|a job has at most \d+ notes")
ORDER = operator.attrgetter("commit_at", "job.fence")
OUTCOMES = {"DONE": "done", "FAIL": "failed", "FATAL": "failed", "SILENT": "returned", "UNSTARTED": "returned"}


class Results:
    def __init__(
        self, group: Group, held: HeldJobs, shares_commits: bool, on_death: Callable[[Job[Any], str], None]
    ) -> None:
        self.on_death = on_death
        self.group, self.held, self.shares_commits = group, held, shares_commits
        self.outcomes: Counter[str] = Counter()
        self.warn_full_at = 0.0

    def settle(self) -> None:
        self.held.has_results.clear()
        if not (pipeline := self._collect()):
            if not self.held.closed.is_set():
                self.held.has_results.wait(TICK_SECONDS if self.held.unsettled else None)
            return
        # The log says when a job has had its last attempt, and an operator may have changed that limit.
        has_failure = any(each.result.action == "FAIL" for each in pipeline)
        lookup = [["XINFO", "POLICY", *self.group.words]] if has_failure else []
        requests, sent = [each.commands(self.group) for each in pipeline], time.monotonic()
        received = self.group.send([*itertools.chain(*requests), *lookup])
        self.group.record_commit(time.monotonic() - sent)
        if lookup and isinstance(received[-1], list):
            self.group.update(as_map(received[-1]))
        replies, verdicts = iter(received), dict[Attempt, bool]()
        for settlement, commands in zip(pipeline, requests, strict=True):
            self._judge(settlement, [next(replies) for _ in commands], verdicts)
        self._release(verdicts)

    def _collect(self) -> list[Settlement]:
        settlements, now = Settlements(self.shares_commits), time.monotonic()
        for attempt in sorted((each for each in self.held.snapshot() if each.result), key=ORDER):
            if attempt.is_dropped or self._is_due(attempt, settlements, now):
                settlements.add(attempt, concluded(attempt))
                if settlements.is_full():
                    break
        return settlements.pipeline

    def _is_due(self, attempt: Attempt, settlements: Settlements, now: float) -> bool:
        if attempt in self.held.running and now < attempt.settle_at:
            return False
        if attempt.may_wait_for_room and now < attempt.commit_at:
            return False
        if attempt.result == DONE:
            return not attempt.previous or settlements.finishes(attempt.previous)
        # Any other result frees the key.
        return not attempt.previous and self.held.end_run(attempt)

    def _judge(self, settlement: Settlement, replies: list[Any], verdicts: dict[Attempt, bool]) -> None:
        """Records whether the server has accepted each result. An attempt without a verdict needs another request."""
        attempts = settlement.attempts
        error = next((reply for reply in replies if isinstance(reply, ServerError)), None)
        if error and error.code != "OOM" and (plain := settlement.result.below_level_10()) != settlement.result:
            for attempt in attempts:
                attempt.result = plain
        elif settlement.is_commit and (error is None or error.code == "SETTLED"):
            verdicts.update(dict.fromkeys(attempts, True))
        elif error and not settlement.is_commit and is_removal(error):
            verdicts.update(dict.fromkeys(attempts, False))
        elif error is None or settlement.is_plain():
            for attempt, word in zip(attempts, checked(replies)[0], strict=True):
                if word != b"early":
                    verdicts[attempt] = word != b"stale" or attempt.is_dropped
                elif is_first(attempt, verdicts):
                    attempt.conclude(RETURNED)  # Its predecessor is no longer this worker's.
        elif len(attempts) > 1:
            for attempt in attempts:
                attempt.settles_alone = True
        elif is_first(attempt := attempts[0], verdicts):
            if error.code not in ("STALE", "EARLY"):
                self._recover(attempt, error)
            elif attempt.job.record_id or error.code == "EARLY":
                # A guard that fails changes nothing, so a cancelled job would stay `cancelling` until its lease ends.
                attempt.conclude(RETURNED)
            else:
                verdicts[attempt] = False

    def _recover(self, attempt: Attempt, error: ServerError) -> None:
        has_output = attempt.has_commit() or "result" in attempt.notes()
        if not has_output or (attempt.job._notes and not attempt.omits_progress):
            attempt.omits_progress = True
            return
        attempt.omits_progress = False
        if error.code == "OOM" and attempt.may_wait_for_room:
            self._warn_full(error)
            if not attempt.fans_out():
                self.held.postpone_commit(attempt)
            elif not self.held.park(attempt):
                attempt.conclude(failed_commit(error)._replace(delay_ms=FAN_OUT_DELAY_MS))
        else:
            output = "writes" if attempt.has_commit() else "result"
            log.warning("%s: cannot commit the %s of %r: %r", self.group.title, output, attempt.job, str(error))
            attempt.conclude(failed_commit(error))

    def _warn_full(self, error: ServerError) -> None:
        if time.monotonic() >= self.warn_full_at:
            message = "%s: the server is full; keeping finished jobs and repeating their commits until it has room: %s"
            log.warning(message, self.group.title, error)
        self.warn_full_at = time.monotonic() + FULL_QUIET_SECONDS

    def _release(self, verdicts: dict[Attempt, bool]) -> None:
        alarming = {each for each, is_accepted in verdicts.items() if not is_accepted or self._is_fatal(each)}
        cancelled = self.group.cancelled(alarming)
        for attempt, is_accepted in verdicts.items():
            if attempt.is_dropped and not attempt.started_at:
                continue
            if attempt in cancelled:
                attempt.result = CANCELLED
                verdicts[attempt] = is_accepted = True
            elif is_accepted and attempt in alarming:
                self._give_up(attempt)
            elif not is_accepted and not attempt.job._is_cancelled():
                log.warning("%s: the result of %r came too late, and was discarded", self.group.title, attempt.job)
            self.outcomes[OUTCOMES[concluded(attempt).action] if is_accepted else "lost"] += 1
        self.held.release(verdicts)

    def _give_up(self, attempt: Attempt) -> None:
        if attempt.was_cut_short:
            self.on_death(attempt.job, concluded(attempt).error or "")
        elif not attempt.job._is_reported:
            log_death(self.group.title, attempt.job)

    def _is_fatal(self, attempt: Attempt) -> bool:
        if (action := concluded(attempt).action) != "FAIL":
            return action == "FATAL"
        return attempt.is_last_of_task or attempt.job.attempt == self.group.attempts_max


def is_first(attempt: Attempt, verdicts: dict[Attempt, bool]) -> bool:
    """Whether no earlier job of its run is unsettled. Otherwise, a refusal says nothing about this attempt."""
    return not attempt.previous or attempt.previous in verdicts


def concluded(attempt: Attempt) -> Result:
    assert attempt.result, f"{attempt.job!r} has no result"
    return attempt.result


def failed_commit(error: ServerError) -> Result:
    """Each of these results is stale if an earlier try has committed."""
    message = f"CommitFailed: {explained(error)}"
    if error.code == "OOM":  # A full server is not the job's fault.
        return Result("SILENT", message)
    if NOTES_TOO_LARGE.search(str(error)):
        return Result("FATAL", f"{message}; store the result elsewhere and return a reference to it")
    return Result("FAIL", message)
