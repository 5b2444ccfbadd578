"""A job's record as a program sees it, and the errors for a job that has no result."""

import functools
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Generic, Literal, TypeAlias, cast, get_args

from ._connection import as_map, text
from ._entry import REPAIRS, T

EndState: TypeAlias = Literal["done", "dead", "cancelled", "expired", "dropped"]
RecordState: TypeAlias = Literal[
    "scheduled", "blocked", "waiting", "running", "retrying", "exhausted", "cancelling", EndState
]
Loader: TypeAlias = Callable[[bytes, bytes | None], Any]
"""Takes a result and its repairs."""


def load_json(document: bytes, _repairs: bytes | None) -> Any:
    return json.loads(document)


@dataclass(frozen=True, kw_only=True)
class JobStatus(Generic[T]):
    """A job's record at the time when it was read. `T` is the type of its result."""

    id: str
    state: RecordState
    attempt: int = 0
    """The attempts so far, including a running one."""
    error: str | None = None
    remaining: int = 0
    """The number of unfinished jobs among those in its `after`."""
    submitted: datetime | None = None
    due: datetime | None = None
    started: datetime | None = None
    """The start of the last attempt."""
    ended: datetime | None = None
    expires: datetime | None = None
    shrunk: bool = False
    """Whether the server has discarded the result, progress and error to save memory."""
    _notes: Mapping[str, bytes] = field(default_factory=dict, repr=False, hash=False)
    _load: Loader = field(default=load_json, repr=False, compare=False)

    @property
    def has_ended(self) -> bool:
        return self.state in get_args(EndState)

    @property
    def progress(self) -> Any:
        """The last value of `job.progress`, or None."""
        return self._decode("progress", load_json)

    @functools.cached_property
    def result(self) -> T | None:
        """The handler's return value, or None unless the job is done. Raises `JobNotFound` if it is no longer kept."""
        if self.state != "done":
            return None
        if self.shrunk:
            raise JobNotFound(
                f"job {self.id} is done, but its result is no longer kept; "
                "read results sooner, or raise the queue's JOBS-BYTES and JOBS-DURATION"
            )
        return cast(T, self._decode("result", self._load))

    def _decode(self, note: str, load: Loader) -> Any:
        try:
            return load(self._notes.get(note, b"null"), self._notes.get(REPAIRS))
        except ValueError as error:
            raise ValueError(f"the {note} of job {self.id} is not JSON of the expected type: {error}") from None


class JobFailed(Exception):
    """The job has ended in a state other than "done"."""

    def __init__(self, status: JobStatus[Any]) -> None:
        super().__init__(status)
        self.status = status

    def __str__(self) -> str:
        headline = "" if self.status.state == "cancelled" else (self.status.error or "").partition("\n")[0]
        return f"job {self.status.id} is {self.status.state}{headline and ': '}{headline}"


class JobNotFound(LookupError):
    """The queue has no record of the job, or no longer keeps its result."""


def decode_status(record: Mapping[str, Any], load: Loader = load_json) -> JobStatus[Any]:
    def time_of(name: str) -> datetime | None:
        return None if record[name] is None else datetime.fromtimestamp(record[name] / 1000, UTC)

    return JobStatus(
        id=text(record["id"]),
        state=cast(RecordState, text(record["state"])),
        attempt=record["attempt"],
        error=text(record["error"]) if record["error"] else None,
        remaining=record["remaining"],
        submitted=time_of("submitted"),
        due=time_of("due"),
        started=time_of("started"),
        ended=time_of("ended"),
        expires=time_of("expires"),
        shrunk=bool(record["shrunk"]),
        _notes=as_map(record.get("notes") or []),
        _load=load,
    )
