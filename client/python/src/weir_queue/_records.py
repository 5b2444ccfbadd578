"""The blocking operations on a queue's job records."""

import contextlib
import re
import time
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias, cast

from ._connection import Command, as_map, text
from ._errors import QueueError, ServerError
from ._loading import warn_of_repeated_add
from ._status import RecordState
from ._stream import Stream, batches
from ._submission import Submission
from ._units import label

Record: TypeAlias = dict[str, Any]
"""One map of XJOB's reply."""

PAGE_IDS_MAX = 1000
# Each record can have 1 MiB of notes.
PAGE_IDS_WITH_NOTES_MAX = 50
PRIMARY_TRUST_SECONDS = 1
NO_RECORDS = "ERR job records need Weir 0.1.4 on all nodes, and `weir upgrade finalize`; until then, use add"
NO_NAMES = "ERR finding a job by its name needs Weir 0.1.5 on all nodes, and `weir upgrade finalize`"


def submit(stream: Stream, submissions: Sequence[Submission]) -> list[str]:
    """Returns the effective ids."""
    warn_of_repeated_add(stream.name)
    ids: list[str] = []
    if len(submissions) > 1:
        check_inputs(stream, submissions)
    try:
        for batch in batches(submissions):
            stream.prepare()
            ids += [text(job_id) for job_id, _ in call(stream, *(stream.with_group(each).command for each in batch))]
    except QueueError as error:
        if ids:
            error.add_note(f"The first {len(ids)} jobs were submitted.")
        raise
    return ids


def check_inputs(stream: Stream, submissions: Sequence[Submission]) -> None:
    """A transaction would refuse only the job with the unknown input, and keep the others."""
    known: set[str] = set()
    for submission in submissions:
        ids = [each for each in submission.inputs if each not in known]
        unknown = [each for each, record in zip(ids, read(stream, ids), strict=True) if record is None]
        # A repeated submission needs no inputs.
        if unknown and not read_one(stream, submission.id):
            raise ServerError(f"NOJOB after names the unknown job {unknown[0]!r}; submit that job first")
        known |= {submission.id, *ids}.difference(unknown)


def read(stream: Stream, ids: Sequence[str | bytes], *parts: str) -> Iterator[Record | None]:
    size = PAGE_IDS_WITH_NOTES_MAX if "NOTES" in parts else PAGE_IDS_MAX
    for start in range(0, len(ids), size):
        page = ids[start : start + size]
        replies = read_on_primary(stream, ["XJOB", stream.name, *parts, "IDS", len(page), *page])
        yield from (reply and as_map(reply) for reply in replies)


def read_on_primary(stream: Stream, xjob: Command) -> list[Any]:
    """A standby serves reads from older data. It refuses even a write without effect, which moves the connection on."""
    replies: list[Any] = call(stream, xjob)[0]
    turn, checked_at = stream.primary_check
    if None in replies or turn != stream.connection.turn or time.monotonic() > checked_at + PRIMARY_TRUST_SECONDS:
        with contextlib.suppress(ServerError):  # The user may only read.
            _, replies = stream.call(["XDEL", stream.name, "0-0"], xjob)
        stream.primary_check = stream.connection.turn, time.monotonic()
    return replies


def read_one(stream: Stream, job_id: str | bytes, *parts: str) -> Record | None:
    return next(read(stream, [job_id], *parts))


def find(stream: Stream, unique: str | int | None, debounce: str | int | None) -> str | None:
    """Returns the id of the newest unfinished job with that name."""
    given = {option: name for option, name in [("unique", unique), ("debounce", debounce)] if name is not None}
    if len(given) != 1:
        raise TypeError('give either unique or debounce, as in find(unique="sync:acme")')
    [(option, name)] = given.items()
    try:
        [record] = read_on_primary(stream, ["XJOB", stream.name, option.upper(), 1, label(option, name)])
    except ServerError as error:
        raise (ServerError(NO_NAMES) if str(error).startswith("ERR syntax error") else error) from None
    return text(as_map(record)["id"]) if record else None


def read_inputs(stream: Stream, job_id: str | bytes) -> list[bytes]:
    """Returns the ids of the inputs that still have a record."""
    record = read_one(stream, job_id, "INPUTS") or {}
    return [each for each in record.get("inputs") or [] if each is not None]


def cancel(stream: Stream, job_id: str, with_inputs: bool) -> RecordState | None:
    # The job goes first, because the end of its inputs would release it.
    commands: list[Command] = [["XCANCEL", stream.name, "IDS", 1, job_id]]
    if with_inputs and (inputs := read_inputs(stream, job_id)):
        commands.append(["XCANCEL", stream.name, "IDS", len(inputs), *inputs])
    [state] = call(stream, *commands)[0]
    return None if state is None else cast(RecordState, text(state))


def call(stream: Stream, *commands: Command) -> list[Any]:
    try:
        return stream.call(*commands)
    except ServerError as error:
        raise explained(error) from None


def explained(error: ServerError) -> ServerError:
    """Adds the remedy to an older server's refusal."""
    is_old = re.match("ERR unknown command .(xsubmit|xjob|xcancel)", str(error), re.IGNORECASE)
    return ServerError(NO_RECORDS) if is_old else error
