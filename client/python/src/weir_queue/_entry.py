"""Encodes jobs as stream entries and timers. The TypeScript library uses the same format."""

import hashlib
import secrets
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Generic, Literal, NamedTuple, TypedDict, TypeVar, Unpack

from ._connection import Argument, Command
from ._json import compress_repairs, encode_data, encode_json
from ._tracing import current_context
from ._units import COUNT_MAX, Duration, check_names, due_time, integer, label, milliseconds

T = TypeVar("T", default=Any)

BYTES_MAX = 8 << 20
DEFAULT_GROUP = "workers"
REPAIRS, TIMEOUT, ATTEMPTS = "repairs", "timeout-ms", "max-attempts"
PLAIN_REPAIRS_BYTES_MAX = 1024


class FieldOptions(TypedDict, total=False):
    name: str | None
    """The kind of job, by which a group can select jobs."""
    key: str | int | None
    """Jobs with the same key run one at a time, in order. Keys take turns."""
    priority: int | None
    """From 1 (urgent) to 5. The default is 3."""
    timeout: Duration | None
    """Replaces the timeout of the job's task or worker."""
    attempts: int | None
    """Replaces the attempts of the job's task. The group's `attempts` still apply."""


class JobOptions(FieldOptions, total=False):
    id: str | int | None
    """Adding the same id again does nothing, for an hour or until 150,000 other ids have been added."""
    delay: Duration | datetime | None
    """The job joins the queue after this duration, or at this time."""


class JobReference:
    """A job's handle, as far as `after` needs to know it."""

    id: str
    _queue: str


class SubmitOptions(JobOptions, total=False):
    """Here, `id` names the job's record. Submitting it again returns the same job, for as long as the record is kept."""

    expires: Duration | None
    """No attempt starts later than this after the submission."""
    unique: str | int | None
    """While a job with this name is unfinished, a submission returns that job and changes nothing."""
    debounce: str | int | None
    """Replaces the data of the delayed job with this name, and starts its `delay` again."""
    max_delay: Duration | None
    """The longest that `debounce` postpones a job. The default is ten times `delay`."""
    after: Sequence[JobReference | str | int] | None
    """Handles or ids of this queue's jobs. The job runs when they are done, and gets them as `job.inputs`."""
    allow_failures: bool | None
    """Runs the job however the jobs in `after` have ended. Otherwise it dies unless all are done."""
    group: str | None
    """The group whose outcome the record shows. The default is the group of the job's task, or the one that gets it."""


class ScheduleOptions(FieldOptions, total=False):
    every: Duration | None
    cron: str | None
    """Five fields, or a shorthand such as "@daily"."""
    timezone: str | None
    """The IANA time zone of `cron`. The default is UTC."""
    overlap: Literal["allow", "skip"] | None
    """With "skip", no job is added while the schedule's previous job is unfinished. The default is "allow"."""


class NewJob(Generic[T]):
    """The arguments of `add` or `submit`, for `add_many` or `submit_many`."""

    def __init__(self, data: T, **options: Unpack[SubmitOptions]) -> None:
        self.data, self.options = data, options


class Repairable(dict[str, Any]):
    """The arguments of a task, with their repairs by name."""

    def __init__(self, values: dict[str, Any], repairs: dict[str, Any]) -> None:
        super().__init__(values)
        self.repairs = repairs


class Addition(NamedTuple):
    command: Command
    id: str
    """The given or generated id."""
    is_delayed: bool = False


def encode_job(stream: str, data: object, options: JobOptions, in_commit: bool = False) -> Addition:
    for name in options:
        if name in ("every", "cron", "timezone", "overlap"):
            raise TypeError(f"{name} is an option of recurring jobs; call schedule(id, ...) instead of adding a job")
        if name in SubmitOptions.__annotations__ and name not in JobOptions.__annotations__:
            raise TypeError(f"unknown option {name!r} for a job without a record; call submit instead of add")
    check_names(options, JobOptions.__annotations__)
    fields = encode_fields(stream, data, options) + [word for pair in current_context().items() for word in pair]
    given = options.get("id")
    job_id = secrets.token_hex(16) if given is None else label("id", given)
    if (delay := options.get("delay")) is not None:
        timer: Command = ["XSCHEDULE", "ADD", stream, f"job:{job_id}", *due_time(delay)[0]]
        return Addition([*timer, *fields], job_id, is_delayed=True)
    # The server remembers 10,000 ids per producer name. 32 names stay just below its limit of 64 MiB per stream, and
    # generated ids have their own 16, so that they never displace the user's.
    digest = job_id if given is None else hashlib.sha256(job_id.encode()).hexdigest()
    deduplication = ["IDMP", f"{'auto' if given is None else 'id'}-{digest[0]}", digest[1:25]]
    if in_commit:
        return Addition(["XADD", stream, *([] if given is None else deduplication), "*", *fields], job_id)
    return Addition(["XADD", stream, "NOMKSTREAM", *deduplication, "*", *fields], job_id)


def encode_schedule(stream: str, schedule_id: str, data: object, options: ScheduleOptions) -> Command:
    for name in options:
        if name in ("id", "delay"):
            raise TypeError(f"{name} is an option of single jobs; leave it out, or call add instead of schedule")
    check_names(options, ScheduleOptions.__annotations__)
    every, cron, timezone = options.get("every"), options.get("cron"), options.get("timezone")
    if cron is not None and every is None:
        rule: Command = ["CRON", label("cron", cron), "TZ", "UTC" if timezone is None else label("timezone", timezone)]
    elif every is not None and cron is None and timezone is None:
        rule = ["EVERY", milliseconds("every", every, least=1)]
    else:
        raise ValueError("give either every, or cron with an optional timezone, in the options of a schedule")
    if (overlap := options.get("overlap")) == "skip":
        rule = ["NOOVERLAP", *rule]
    elif overlap not in (None, "allow"):
        raise ValueError(f'overlap must be "allow" or "skip"; got {overlap!r}')
    token = f"schedule:{label('id', schedule_id)}"
    return ["XSCHEDULE", "ADD", stream, token, "REPLACE", *rule, *encode_fields(stream, data, options)]


def encode_fields(stream: str, data: object, options: FieldOptions) -> list[Argument]:
    encoded = encode_data(stream, data)
    if len(encoded) > BYTES_MAX:
        raise ValueError("a job's data is limited to 8 MiB; store it elsewhere and add a reference to it")
    fields: list[Argument] = ["data", encoded]
    if (name := options.get("name")) is not None:
        fields += ["name", label("name", name)]
    if (key := options.get("key")) is not None:
        fields += ["key", label("key", key)]
    if (priority := options.get("priority")) is not None:
        fields += ["priority", integer("priority", priority, 5)]
    if (timeout := options.get("timeout")) is not None:
        fields += [TIMEOUT, milliseconds("timeout", timeout, least=1)]
    if (attempts := options.get("attempts")) is not None:
        fields += [ATTEMPTS, integer("attempts", attempts, COUNT_MAX)]
    if isinstance(data, Repairable):
        repairs = encode_json(data.repairs)
        fields += [REPAIRS, compress_repairs(repairs) if len(repairs) > PLAIN_REPAIRS_BYTES_MAX else repairs]
    return fields


def size_of(command: Command) -> int:
    return sum(len(word) for word in command if isinstance(word, str | bytes))
