"""What a handler receives and raises."""

import contextlib
import json
import math
import threading
import time
from collections.abc import Callable
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Any, Generic, Self, TypeVar, Unpack, cast

from ._connection import Argument, Command, as_map, log, text
from ._context import current
from ._entry import BYTES_MAX, JobOptions, SubmitOptions, T, encode_job, size_of
from ._errors import QueueError
from ._handle import JobHandle
from ._json import OMITTED, compress_repairs, encode_json
from ._status import JobStatus
from ._stream import Stream
from ._submission import INPUTS_MAX, Submission, encode_submission
from ._tracing import producer_span
from ._units import Duration, milliseconds

U = TypeVar("U")

# The largest fan-out fits with its fan-in.
WRITES_MAX = INPUTS_MAX + 1
PROGRESS_BYTES_MAX = 64 << 10
RESULT_BYTES_MAX = 1 << 20
NOTES_MARGIN = PROGRESS_BYTES_MAX + 2048
# These would end the commit's transaction, or change its connection.
FORBIDDEN = {b"MULTI", b"EXEC", b"DISCARD", b"WATCH", b"SELECT", b"RESET", b"QUIT", b"AUTH", b"HELLO", b"CLIENT"}


class Fatal(Exception):
    """Raise this in a handler to dead-letter the job without further attempts."""


class JobInterrupted(BaseException):
    """Stops a cancelled plain function in a child process. `except Exception` does not catch it, and `finally` runs."""


class RetryAfter(Exception):
    """Raise this in a handler to run the job again after a delay. It spends no attempt, and the job keeps its key."""

    def __init__(self, delay: Duration, reason: str = "") -> None:
        super().__init__(delay, reason)
        self.delay_ms = milliseconds("the delay of RetryAfter", delay)

    @classmethod
    def from_header(cls, value: str | None, default: Duration = "30s") -> Self:
        """Takes an HTTP Retry-After header in seconds or as a date, and waits from one second to one day."""
        try:
            header = (value or "").strip()
            seconds = int(header) if header.isdecimal() else http_time(header) - time.time()
        except ValueError, OverflowError:
            return cls(default)
        return cls(f"{min(max(math.ceil(seconds), 1), 86_400)}s")

    def __str__(self) -> str:
        delay, reason = self.args
        return str(reason or delay)


class Signal(threading.Event):
    """A job's `cancelled`. It records whether the handler has found it set."""

    was_seen = False

    def is_set(self) -> bool:
        return self._note(super().is_set())

    def wait(self, timeout: float | None = None) -> bool:
        return self._note(super().wait(timeout))

    def _note(self, is_set: bool) -> bool:
        if is_set:
            self.was_seen = True
        return is_set


class Destination(Generic[T]):
    """A queue, as far as a job needs to know it."""

    _stream: Stream

    def _submission(self, data: T, options: SubmitOptions) -> Submission:
        return encode_submission(self._stream.name, data, options)


class Job(Generic[T]):
    """One attempt at a job."""

    data: T
    """The decoded JSON. For an entry without a `data` field, this is `fields`."""

    def __init__(self, stream: Stream, reply: dict[str, Any]) -> None:
        self._stream, self._reply, self._raw = stream, reply, as_map(reply["fields"])
        self._writes: list[Command] = []
        self._destinations: set[Stream] = set()
        self._written_bytes = 0
        self._is_over = False
        self._notes: dict[str, bytes] = {}
        """Other threads read it, so it is replaced and never changed."""
        self._inputs: list[JobStatus[Any]] = []
        self._result: bytes | None = None
        self._repairs: bytes | None = None
        self._is_reported = False
        """Whether the error that ends the job is logged as such."""
        self._is_logged_by_handler = False
        """Whether Django logs that error."""
        self.id = text(reply["id"])
        """The ID of the stream entry. It is the same for all attempts."""
        self.record_id = text(reply["job"]) if "job" in reply else None
        """The id of a job from `submit`, which `queue.job` takes. It is None for other jobs, and in other groups."""
        self.fields = {name: value.decode("utf-8", "replace") for name, value in self._raw.items()}
        self.name = self.fields.get("name")
        self.key = self.fields.get("key")
        self.attempt: int = reply["attempt"]
        """Counts from 1."""
        self.is_last_attempt = False
        """Whether the job is dead-lettered if this attempt fails."""
        self.last_error = text(reply["error"]) if reply["error"] else None
        self.fence = int(reply["receipt"].rpartition(b":")[2])
        """Increases with every delivery in the group, so another database can use it to reject a late worker."""

    @property
    def inputs(self) -> list[JobStatus[Any]]:
        """The jobs of `after`, in that order."""
        if "after" in self.fields and not self._inputs:
            raise Fatal("the job's record is gone or belongs to another group, so it has no inputs; submit it again")
        return self._inputs

    @property
    def cancelled(self) -> threading.Event:
        """Set by `cancel`, a lost lease, or the end of the timeout or of a shutdown's grace. The result is then ignored."""
        # An event is costly to create, and few jobs need one. `setdefault` is atomic.
        event: threading.Event = vars(self).get("_cancelled") or vars(self).setdefault("_cancelled", Signal())
        return event

    @cancelled.setter
    def cancelled(self, event: threading.Event) -> None:
        self._cancelled = event

    def _is_cancelled(self) -> bool:
        """Reads `cancelled` for the library, which does not count as the handler seeing it."""
        return threading.Event.is_set(self.cancelled)

    def _may_have_seen_signal(self) -> bool:
        event: threading.Event | None = vars(self).get("_cancelled")
        return event.was_seen if isinstance(event, Signal) else event is not None and event.is_set()

    def __repr__(self) -> str:
        identity = f"record_id={self.record_id!r}" if self.record_id else f"id={self.id!r}"
        return f"Job({identity}, name={self.name!r}, key={self.key!r}, attempt={self.attempt})"

    def write(self, command: str, *arguments: Argument) -> None:
        """Runs a command exactly once, in the transaction that finishes this job. It is discarded if the job fails."""
        words = [*command.encode().split(), *map(encode_argument, arguments)]
        if not command.strip() or words[0].upper() in FORBIDDEN:
            raise ValueError(f"{command!r} cannot be part of a job's commit")
        self._attach(words)

    def add(self, queue: Destination[U], data: U, **options: Unpack[JobOptions]) -> None:
        """Adds a job to `queue` exactly once, in the transaction that finishes this job."""
        target = self._prepare(queue, "add")
        with producer_span("create", target.name):
            self._attach(encode_job(target.name, data, options, in_commit=True).command)

    def submit(self, queue: Destination[U], data: U, **options: Unpack[SubmitOptions]) -> JobHandle[Any]:
        """Like `add`, with a record. The job exists only after the commit, but `after` can take its handle at once."""
        target = self._prepare(queue, "submit")
        with producer_span("create", target.name):
            submission = queue._submission(data, options)
            self._attach(target.with_group(submission, may_wait=False).command)
        return JobHandle(target, submission.id)

    def progress(self, value: object) -> None:
        """Shows a JSON value in the job's status, without blocking. It does nothing for a job without a record."""
        if self.record_id is None:
            return
        if len(encoded := encode_json(value)) > PROGRESS_BYTES_MAX:
            raise ValueError("a job's progress is limited to 64 KiB; report a count or a short text")
        self._note("progress", encoded)

    def _note(self, name: str, value: bytes) -> None:
        if self.record_id and not self._is_over:
            self._notes = {**self._notes, name: value}

    def _keep_result(self, value: object, encode: Callable[[object], tuple[bytes, bytes | None]]) -> None:
        if self.record_id is None:
            return
        try:
            result, repairs = encode(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise Fatal(f"the result cannot be stored as JSON; return other data: {error}") from None
        if len(result) > RESULT_BYTES_MAX:
            raise Fatal("a job's result is limited to 1 MiB; store it elsewhere and return a reference to it")
        room = RESULT_BYTES_MAX - NOTES_MARGIN - len(result)
        if repairs and len(repairs) > room and len(repairs := compress_repairs(repairs)) > room:
            log.warning("the result of %r is too large to keep its unset fields and classes; return a reference", self)
            repairs = encode_json(OMITTED)
        self._result, self._repairs = None if result == b"null" else result, repairs

    def _prepare(self, queue: Destination[U], method: str) -> Stream:
        target = queue._stream
        if target.connection.url != self._stream.connection.url:
            raise ValueError(f"job.{method} needs a queue with the same URL; otherwise use queue.{method} with an id")
        if target not in self._destinations:
            self._destinations.add(target)
            # The commit reports such an error, and does not blame the job for an outage or a full server.
            with contextlib.suppress(QueueError):
                target.prepare()
        return target

    def _attach(self, command: Command) -> None:
        if self._is_over:
            raise RuntimeError("the attempt is over, so nothing more can commit with it")
        size = self._written_bytes + size_of(command)
        if len(self._writes) >= WRITES_MAX or size > BYTES_MAX:
            raise ValueError(f"a job can commit at most {WRITES_MAX} writes and 8 MiB; split it into several jobs")
        self._written_bytes = size
        self._writes.append(command)

    def _decode(self) -> None:
        if hasattr(self, "data"):
            return
        try:
            self.data = cast(T, json.loads(self._raw["data"]) if "data" in self._raw else self.fields)
        except ValueError as error:
            raise Fatal(f"the data field is not JSON: {error}") from None


def current_job() -> Job[Any]:
    """Returns the job of the task, handler or middleware that is running."""
    job: Job[Any] | list[Job[Any]] | None = current.get(None)
    if isinstance(job, list):
        raise RuntimeError("a batch has no single current job; use the jobs that the handler gets")  # noqa: TRY004
    if job is None:
        raise RuntimeError("no job is running here; in a test, call the task inside `with make_job():`")
    return job


def http_time(value: str) -> float:
    """HTTP dates are in UTC, also in the asctime form, which names no zone."""
    date = parsedate_to_datetime(value)
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp()


def encode_argument(value: Argument) -> bytes:
    if isinstance(value, bool) or not isinstance(value, Argument):
        raise TypeError(f"an argument must be a string, bytes or a number, not {type(value).__name__}")
    return value if isinstance(value, bytes) else (value if isinstance(value, str) else str(value)).encode()
