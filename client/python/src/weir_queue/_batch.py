"""Calls a handler with a list of jobs, and turns its return value into one outcome per job."""

from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from typing import Any, TypeAlias

from ._attempt import BatchFailed
from ._connection import log
from ._inputs import has_inputs, load_inputs
from ._job import Job, RetryAfter
from ._options import Definition, Handler
from ._units import Duration, integer, milliseconds
from ._window import JOBS_MAX

Errors: TypeAlias = dict[Job[Any], BaseException]

INTERRUPTED = "another job of its batch was cancelled, or lost its lease"


class BatchHandler(Handler):
    def __init__(self, function: Callable[..., object], size: int, wait: Duration) -> None:
        super().__init__(function)
        self.size, self.wait = integer("size", size, JOBS_MAX), milliseconds("wait", wait) / 1000

    def check(self, definition: Definition) -> None:
        if definition.policy.get("maxdeliver") == ["1"]:
            raise ValueError("a job's last attempt runs alone, so attempts=1 allows no batches; set it to 2 or more")
        if definition.middleware:
            raise ValueError(
                f"{definition.title}: middleware wraps single jobs, so it cannot run around a batch; "
                "define the batch worker on another Queue object with the same name"
            )

    def load(self, jobs: list[Job[Any]]) -> Errors:
        """Reads the jobs' inputs and data. Returns the errors of those that must stay out of the call."""
        errors: Errors = {}
        failed_ids = set[bytes]()
        for job in jobs:
            try:
                if job._reply.get("follows") in failed_ids:
                    raise RetryAfter("0s", "an earlier job of its key has failed")
                if has_inputs(job):
                    load_inputs(job)
                self.decode(job)
            except Exception as error:  # noqa: BLE001 - It fails only this job.
                errors[job] = error
                failed_ids.add(job._reply["id"])
        return errors

    def keep_results(self, jobs: list[Job[Any]], outcomes: object) -> Errors:
        if outcomes is None:
            return dict.fromkeys(jobs, RetryAfter("0s", INTERRUPTED)) if may_have_stopped_early(jobs) else {}
        rule = "a batch handler must return None, or a list with one outcome per job"
        if not isinstance(outcomes, Sequence) or isinstance(outcomes, str | bytes):
            raise TypeError(f"{rule}; got {type(outcomes).__name__}")
        if len(outcomes) != len(jobs):
            raise ValueError(f"{rule}; got {len(outcomes)} outcomes for {len(jobs)} jobs")
        errors: Errors = {}
        for job, outcome in zip(jobs, outcomes, strict=True):
            try:
                if isinstance(outcome, BaseException):
                    errors[job] = outcome
                elif isinstance(outcome, type) and issubclass(outcome, BaseException):
                    errors[job] = outcome()
                elif isinstance(outcome, (Awaitable, Future)):
                    errors[job] = TypeError(f"the outcome is a {type(outcome).__name__}; wait for it in the handler")
                else:
                    self.keep_result(job, outcome)
            except Exception as error:  # noqa: BLE001 - It fails only this job.
                errors[job] = error
        return errors


def may_have_stopped_early(jobs: list[Job[Any]]) -> bool:
    """Whether the handler may have seen a job's signal. Only its outcomes then show which jobs it has finished."""
    return any(job._may_have_seen_signal() for job in jobs)


def share_error(title: str, jobs: list[Job[Any]], error: BaseException) -> Errors:
    if may_have_stopped_early(jobs) and not isinstance(error, RetryAfter):
        if not all(job._is_over for job in jobs):
            message = "%s: a batch failed after a job's signal, starting with %r; its other jobs run again"
            log.warning(message, title, jobs[0], exc_info=error)
        error = RetryAfter("0s", f"{INTERRUPTED}: {type(error).__name__}: {error}")
    elif len(jobs) > 1:
        error = BatchFailed(error, len(jobs))
        if error.result.action == "FAIL" and not all(job._is_over for job in jobs):
            message = "%s: a batch of %d jobs failed, starting with %r; they will be retried"
            log.warning(message, title, len(jobs), jobs[0], exc_info=error.__cause__)
    return dict.fromkeys(jobs, error)
