"""The jobs and schedules that a queue lists."""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Generic, Literal, TypeAlias

from ._connection import as_map, text
from ._entry import T
from ._exhaustion import reason_of

JobState: TypeAlias = Literal["waiting", "running", "retrying", "scheduled", "dead"]


@dataclass(frozen=True, kw_only=True)
class Listed(Generic[T]):
    id: str
    name: str | None
    key: str | None
    data: T | None
    """The decoded JSON. It is None if the entry has none, or if a dead job was retried after its entry was deleted."""
    fields: dict[str, str] = field(repr=False)


@dataclass(frozen=True, kw_only=True)
class JobInfo(Listed[T]):
    """A job as it was when listed. A scheduled job's `id` is the one that `cancel`, `unschedule` or `job` takes."""

    state: JobState
    group: str | None
    """None for a scheduled job without a record, which is for all groups."""
    attempts: int
    """The attempts so far, including a running one."""
    error: str | None
    reason: str | None
    """As in `DeadJob`."""
    due: datetime | None
    """When a scheduled job joins the queue, or a back-off ends."""
    cursor: str
    """Pass this as `after` to list the jobs that follow."""
    record_id: str | None = None
    """The id that `queue.job` takes, if the job has a record."""


@dataclass(frozen=True, kw_only=True)
class Schedule(Listed[T]):
    """A recurring job."""

    every: timedelta | None
    cron: str | None
    timezone: str | None
    overlap: Literal["allow", "skip"]
    due: datetime
    """The time of the next occurrence."""


def decode_job(state: JobState, reply: list[Any]) -> JobInfo[Any]:
    row = decode_row(reply)
    return JobInfo(
        **decode_listed(row),
        state=state,
        group=row.get("group"),
        attempts=row.get("attempts", 0),
        error=row.get("error"),
        reason=reason_of(row["reason"], row.get("error")) if "reason" in row else None,
        due=datetime.fromtimestamp(row["due"] / 1000, UTC) if "due" in row else None,
        cursor=row["cursor"],
        record_id=row.get("record"),
    )


def decode_schedule(reply: list[Any]) -> Schedule[Any]:
    row = decode_row(reply)
    return Schedule(
        **decode_listed(row),
        every=timedelta(milliseconds=row["every"]) if "every" in row else None,
        cron=row.get("cron"),
        timezone=row.get("tz"),
        overlap=row.get("overlap", "allow"),
        due=datetime.fromtimestamp(row["due"] / 1000, UTC),
    )


def decode_row(reply: list[Any]) -> dict[str, Any]:
    return {name: text(value) if isinstance(value, bytes) else value for name, value in as_map(reply).items()}


def decode_listed(row: dict[str, Any]) -> dict[str, Any]:
    fields = decode_row(row["fields"])
    try:
        data = json.loads(fields.get("data", "null"))
    except ValueError, RecursionError:
        data = None
    return {"id": row["id"], "name": fields.get("name"), "key": fields.get("key"), "data": data, "fields": fields}
