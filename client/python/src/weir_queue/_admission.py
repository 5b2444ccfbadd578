"""Decides whether a delivered job runs in this worker, and under which limits."""

import re
import time
from collections.abc import Collection
from typing import Any

from ._attempt import Attempt, Result
from ._batch import BatchHandler
from ._connection import log
from ._entry import ATTEMPTS, TIMEOUT
from ._exhaustion import mark_exhausted
from ._job import Job
from ._options import Definition
from ._suspects import gate
from ._units import COUNT_MAX, DURATION_MS_MAX

UNKNOWN_DELAY_MS_MIN, UNKNOWN_DELAY_MS_MAX = 1000, 60_000
WARNINGS_MAX = 100
TASKS_MAX = 10_000


class Admission:
    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        self.known = 0
        """The number of deliveries that were meant for this worker."""
        self.unknown_ids: set[str] | None = None
        """The jobs that were left to other workers. They are recorded only while draining."""
        self.warned: set[str] = set()
        self.has_level_10 = False
        """Whether the server has accepted the options of that format level in the last take."""

    def named_tasks(self) -> Collection[str] | None:
        """The TASKS of a take. A worker that drains names none, because it has to see each job once."""
        tasks = self.definition.known_tasks()
        return None if tasks is None or len(tasks) > TASKS_MAX or self.unknown_ids is not None else tasks

    def check(self, attempt: Attempt, is_suspect: bool, attempts_max: int) -> Result | None:
        """Sets the attempt's limits. Returns its result if it must not run."""
        job = attempt.job
        if not (handler := self.definition.handler_of(job)):
            result = self._pass_on(attempt, job.name or "(no name)")
            is_named = self.has_level_10 and self.named_tasks() is not None
            return result._replace(task=job.name or "") if is_named else result
        if lacking := handler.lacks(job):
            return self._pass_on(attempt, lacking)
        self.known += 1
        attempts = self._own_attempts(job, attempts_max) if ATTEMPTS in job.fields else None
        if (attempts := attempts or handler.attempts) and job.attempt > attempts:
            # The server learns a job's limit from a failure, and no worker has reported one.
            expired = f"LeaseExpired: attempt {job.attempt - 1} ended without a result"
            error = expired if is_suspect or not job.last_error else job.last_error
            attempt.was_cut_short = True
            return Result("FATAL", mark_exhausted(error, job.attempt - 1, attempts))
        attempt.timeout = handler.timeout or self.definition.timeout
        if TIMEOUT in job.fields and not isinstance(handler, BatchHandler):
            attempt.timeout = (self._limit(job, TIMEOUT, DURATION_MS_MAX) or 0) / 1000 or attempt.timeout
        attempt.own_attempts = attempts if self.has_level_10 else None
        is_last_of_group = 0 < attempts_max <= job.attempt
        attempt.is_last_of_task = job.attempt == attempts and not is_last_of_group
        job.is_last_attempt = attempt.is_last_of_task or is_last_of_group
        attempt.is_at_risk = is_suspect or job.is_last_attempt
        if is_suspect and not self.definition.processes and not gate.enter(attempt):
            return Result("SILENT", delay_ms=gate.delay_ms())
        return None

    def _limit(self, job: Job[Any], field: str, most: int) -> int | None:
        """The fields of a dead letter, or of an entry in another format, are no limits for this worker."""
        value = job.fields[field]
        is_own = "data" in job.fields and "dead-id" not in job.fields
        return min(int(value), most) if is_own and re.fullmatch("[0-9]{1,18}", value) else None

    def _own_attempts(self, job: Job[Any], attempts_max: int) -> int | None:
        attempts = self._limit(job, ATTEMPTS, COUNT_MAX)
        if 0 < attempts_max < (attempts or 0):
            self._warn_once(f"a job gets only the group's {attempts_max} attempts; raise the worker's attempts")
        if attempts == 1 and self.definition.takes_ahead:
            # After a crash, such jobs in the buffer would die without having run.
            self.definition.takes_ahead = False
            self._warn_once("no longer taking ahead, because a job has only one attempt; give it two")
        return attempts

    def _warn_once(self, message: str) -> None:
        if message not in self.warned and len(self.warned) < WARNINGS_MAX:
            self.warned.add(message)
            log.warning("%s: %s", self.definition.title, message)

    def _pass_on(self, attempt: Attempt, task: str) -> Result:
        if self.unknown_ids is not None:
            self.unknown_ids.add(attempt.job.id)
        self._warn_once(f"unknown task {task}; its jobs wait for a worker that knows it")
        return Result("SILENT", f"UnknownTask: {task}", unknown_delay_ms(attempt.job.id))


def unknown_delay_ms(entry_id: str) -> int:
    """A quarter of the job's age. It is in whole seconds, so that jobs of similar age share a command."""
    age_ms = int(1000 * time.time()) - int(entry_id.partition("-")[0])
    return min(max(round(age_ms // 4, -3), UNKNOWN_DELAY_MS_MIN), UNKNOWN_DELAY_MS_MAX)
