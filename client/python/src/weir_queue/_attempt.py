"""A job that a worker holds, and the result that it reports."""

import logging
import math
import os
import random
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from ._connection import Command, log
from ._entry import REPAIRS
from ._exhaustion import MARK_BYTES_MAX, mark_exhausted
from ._inputs import InputFailed, InputsNotReady
from ._job import Fatal, Job, RetryAfter
from ._tracing import AttemptSpan

PACKAGE = os.path.dirname(__file__) + os.sep
ERROR_BYTES_MAX = 1024 - MARK_BYTES_MAX
HEADLINE_BYTES_MAX = 300
COMMIT_PAUSE_SECONDS_MIN, COMMIT_PAUSE_SECONDS_MAX = 0.1, 2.0
# With many parked commits, the pauses grow, so that repeating them takes little time.
COMMIT_PAUSE_SECONDS_PER_PARKED = 0.05


class Result(NamedTuple):
    action: Literal["DONE", "FAIL", "FATAL", "SILENT", "UNSTARTED"]
    error: str | None = None
    delay_ms: int | None = None
    together: int = 1
    """The size of the batch, if that has failed as a whole."""
    attempts: int | None = None
    """The task's own limit."""
    task: str | None = None
    """A task that this worker lacks. The server then chooses the delay."""

    def arguments(self) -> Command:
        if self == DONE:
            return ["DONE"]
        options = {
            "DELAY": self.delay_ms if self.task is None else None,
            "TOGETHER": self.together if self.together > 1 else None,
            "ATTEMPTS": self.attempts,
            "TASK": self.task,
            "ERROR": self.error,
        }
        return [self.action, *(word for name, value in options.items() if value is not None for word in (name, value))]

    def below_level_10(self) -> Result:
        return Result(self.action, self.error, self.delay_ms)


DONE = Result("DONE")
RETURNED = Result("SILENT")
CANCELLED = Result("SILENT", "Cancelled: the job was cancelled while it ran")
UNSTARTED = Result("UNSTARTED")
NOT_READY = Result("UNSTARTED", delay_ms=1000)


class BatchFailed(Exception):
    """The error of a call with several jobs. Any of them may have caused it, so it is never permanent."""

    def __init__(self, cause: BaseException, size: int) -> None:
        result, self.__cause__ = result_of(cause)._replace(together=size), cause
        self.result: Result = result._replace(action="FAIL") if result.action == "FATAL" else result


@dataclass(eq=False, slots=True, repr=False)
class Attempt:
    job: Job[Any]
    receipt: bytes
    lease: float
    renewed_at: float
    """When the last request that started or renewed the lease was sent."""
    timeout: float = math.inf
    is_last_of_task: bool = False
    """Whether the task allows no further attempt, although the group does."""
    own_attempts: int | None = None
    """The task's limit, if the server can enforce it."""
    needs_loop: bool = False
    has_missed_cancel: bool = False
    """Whether it was cancelled before it had a task on the loop."""
    span: AttemptSpan = field(default_factory=AttemptSpan)
    timeout_at: float = math.inf
    result: Result | None = None
    settle_at: float = 0
    """Until then, the result of a cancelled attempt waits for its handler to return."""
    commit_at: float = field(default_factory=time.monotonic)
    """The earliest time for the next commit. Results are sent in this order, so repeated commits starve no others."""
    commit_pause: float = COMMIT_PAUSE_SECONDS_MIN
    may_wait_for_room: bool = True
    reported: dict[str, bytes] = field(default_factory=dict)
    """The notes that were last sent while the job ran."""
    settles_alone: bool = False
    """Set when the server has refused a settlement that this attempt shared with others."""
    omits_progress: bool = False
    """Set when the server has refused a settlement with all notes."""
    is_at_risk: bool = False
    """Whether it is a suspect or a last attempt, which must not wait in a buffer or share a batch."""
    is_dropped: bool = False
    was_cut_short: bool = False
    """Whether the worker has given it its result, because the handler could not."""
    thread: int | None = None
    """The thread in which its handler runs, if that is a plain function."""
    long_at: float = math.inf
    """When a plain function without a timeout counts as having run for long."""
    is_watched: bool = False
    """Whether `Runaways` samples its thread."""
    turn: int = 0
    started_at: float = 0
    """When it left the buffer."""
    previous: Attempt | None = None
    follower: Attempt | None = None
    """With `previous`, its unsettled neighbours in a run."""
    batch: Sequence[Attempt] = ()

    @property
    def together(self) -> int:
        """For a suspect, the most suspects that may run together, including itself."""
        return int(self.job._reply.get("together", 1))

    @property
    def members(self) -> Sequence[Attempt]:
        """The attempts that share one call of the handler."""
        return self.batch or (self,)

    @property
    def lead(self) -> Attempt:
        """The attempt by which an executor knows that call."""
        return (self.batch or (self,))[0]

    def followers(self) -> Iterator[Attempt]:
        attempt = self.follower
        while attempt:
            yield attempt
            attempt = attempt.follower

    def unlink(self) -> None:
        if self.previous:
            self.previous.follower = self.follower
        if self.follower:
            self.follower.previous = self.previous
        self.previous = self.follower = None

    def start_span(self, group: str) -> None:
        self.span.start(self.job._stream.name, group, self.job.id, self.job.fields)

    def start_timeout(self) -> None:
        self.set_deadline(time.monotonic() + self.timeout)

    def set_deadline(self, timeout_at: float) -> None:
        for each in self.members:
            each.timeout_at = timeout_at

    def drop(self) -> None:
        """Returns a job that has not started, or that follows a failed one. The server may already have taken it back."""
        self.is_dropped = self.omits_progress = True
        self.result = UNSTARTED if "suspect" in self.job._reply else RETURNED

    def conclude(self, result: Result) -> None:
        if self.is_last_of_task and result.action == "FAIL":
            error = mark_exhausted(result.error or "", self.job.attempt, self.job.attempt)
            result = Result("FAIL" if self.own_attempts else "FATAL", error)
        is_limited = self.own_attempts and result.action == "FAIL"
        self.result = result._replace(attempts=self.own_attempts) if is_limited else result

    def has_commit(self) -> bool:
        return self.result == DONE and bool(self.job._writes)

    def fans_out(self) -> bool:
        """Whether its commit submits several jobs. Only other jobs of the queue may be able to make room for those."""
        return self.has_commit() and sum(write[0] in ("XSUBMIT", b"XSUBMIT") for write in self.job._writes) > 1

    def notes(self) -> dict[str, bytes]:
        """Returns the notes that go with the settlement."""
        notes = {} if self.omits_progress else self.job._notes
        if not self.job._result or self.result != DONE:
            return notes
        return {**notes, "result": self.job._result, **({REPAIRS: self.job._repairs} if self.job._repairs else {})}

    def postpone_commit(self, parked: int = 0) -> None:
        self.commit_at = time.monotonic() + random.uniform(self.commit_pause / 2, self.commit_pause)
        self.commit_pause = min(
            2 * self.commit_pause, COMMIT_PAUSE_SECONDS_MAX + parked * COMMIT_PAUSE_SECONDS_PER_PARKED
        )


def note_arguments(notes: dict[str, bytes]) -> Command:
    return [word for name, value in notes.items() for word in (b"NOTE", name.encode(), value)]


def result_of(error: BaseException | None) -> Result:
    if error is None:
        return DONE
    # A TaskGroup wraps the errors of its tasks. The first one has cancelled the others.
    if isinstance(error, BaseExceptionGroup):
        return result_of(error.exceptions[0])
    if isinstance(error, BatchFailed):
        return error.result
    if isinstance(error, InputsNotReady):
        return NOT_READY
    if isinstance(error, InputFailed):
        return Result("FATAL", clip(f"InputFailed: {error}", ERROR_BYTES_MAX))
    if isinstance(error, RetryAfter):
        return Result("SILENT", describe(error), error.delay_ms)
    return Result("FATAL" if isinstance(error, Fatal) else "FAIL", describe(error))


def log_failure(title: str, job: Job[Any], error: BaseException | None) -> None:
    if isinstance(error, InputFailed):  # Its traceback has none of the program's code.
        log.warning("%s: %r failed: %r", title, job, result_of(error).error)
    elif job._is_reported:
        log_death(title, job, error)
    elif not isinstance(error, BatchFailed):  # It is logged once for all its jobs.
        log.warning("%s: %r failed", title, job, exc_info=error)


def log_death(title: str, job: Job[Any], error: BaseException | None = None) -> None:
    """Error trackers make an event of each error in the log, so a job gets only one."""
    if error is not None and not job._is_logged_by_handler:
        report_to_sentry(error)
    level = logging.WARNING if job._is_logged_by_handler else logging.ERROR
    log.log(level, "%s: giving up on %r; `weir dlq list` shows dead jobs", title, job, exc_info=error)


def report_to_sentry(error: BaseException) -> None:
    """From version 3 on, Sentry ignores log records by default. Otherwise it drops those of this error in this context."""
    if capture := getattr(sys.modules.get("sentry_sdk"), "capture_exception", None):
        capture(error)


def is_final(job: Job[Any], result: Result, error: BaseException | None) -> bool:
    """Whether the job dies of an exception of the program."""
    is_fatal = result.action == "FATAL" or (result.action == "FAIL" and job.is_last_attempt)
    return is_fatal and not isinstance(error, InputFailed | BatchFailed)


def describe(error: BaseException) -> str:
    """Returns a headline and the innermost frames that fit, because the server cuts off the end of a long text."""
    details = traceback.TracebackException.from_exception(error)
    lines = [clip(f"{type(error).__name__}: {details}", HEADLINE_BYTES_MAX)]
    if details.__cause__:
        lines.append(clip(f"Caused by {type(error.__cause__).__name__}: {details.__cause__}", HEADLINE_BYTES_MAX // 2))
    lines.append("Traceback (most recent call last):")
    frames: list[str] = []
    for frame in reversed([frame for frame in details.stack if not frame.filename.startswith(PACKAGE)]):
        entry = clip(f'  File "{frame.filename}", line {frame.lineno}, in {frame.name}\n    {frame.line}', 300)
        if len("\n".join([*lines, entry, *frames]).encode()) > ERROR_BYTES_MAX:
            break
        frames.insert(0, entry)
    return "\n".join(lines + frames)


def clip(text: str, bytes_max: int) -> str:
    return text.encode(errors="backslashreplace")[:bytes_max].decode(errors="ignore")
