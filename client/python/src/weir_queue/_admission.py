"""Decides whether a delivered job runs in this worker, and under which limits."""

import time
from collections.abc import Collection

from ._attempt import Attempt, Result
from ._connection import log
from ._exhaustion import mark_exhausted
from ._options import Definition
from ._suspects import gate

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
        if arguments := handler.unknown_arguments(job):
            return self._pass_on(attempt, f"{job.name} with the argument {arguments[0]!r:.100}")
        self.known += 1
        if handler.attempts and job.attempt > handler.attempts:
            # The server learns a task's limit from a failure, and no worker has reported one.
            expired = f"LeaseExpired: attempt {job.attempt - 1} ended without a result"
            error = expired if is_suspect or not job.last_error else job.last_error
            return Result("FATAL", mark_exhausted(error, job.attempt - 1, handler.attempts))
        attempt.timeout = handler.timeout or self.definition.timeout
        attempt.own_attempts = handler.attempts if self.has_level_10 else None
        is_last_of_group = 0 < attempts_max <= job.attempt
        attempt.is_last_of_task = job.attempt == handler.attempts and not is_last_of_group
        job.is_last_attempt = attempt.is_last_of_task or is_last_of_group
        attempt.is_at_risk = is_suspect or job.is_last_attempt
        if is_suspect and not self.definition.processes and not gate.enter(attempt):
            return Result("SILENT", delay_ms=gate.delay_ms())
        return None

    def _pass_on(self, attempt: Attempt, task: str) -> Result:
        if self.unknown_ids is not None:
            self.unknown_ids.add(attempt.job.id)
        if task not in self.warned and len(self.warned) < WARNINGS_MAX:
            self.warned.add(task)
            log.warning("%s: unknown task %s; its jobs wait for a worker that knows it", self.definition.title, task)
        return Result("SILENT", f"UnknownTask: {task}", unknown_delay_ms(attempt.job.id))


def unknown_delay_ms(entry_id: str) -> int:
    """A quarter of the job's age. It is in whole seconds, so that jobs of similar age share a command."""
    age_ms = int(1000 * time.time()) - int(entry_id.partition("-")[0])
    return min(max(round(age_ms // 4, -3), UNKNOWN_DELAY_MS_MIN), UNKNOWN_DELAY_MS_MAX)
