"""Encodes a job with a record as an XSUBMIT command."""

import secrets
from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from ._connection import Argument, Command
from ._entry import DEFAULT_GROUP, JobReference, SubmitOptions, encode_fields
from ._tracing import current_context
from ._units import DURATION_MS_MAX, check_names, due_time, label, milliseconds

INPUTS_MAX = 10_000
MAX_DELAY_FACTOR = 10
# A job with inputs goes ahead of the backlog, because their results stay in memory until it has run.
FAN_IN_PRIORITY = 2
ALLOW_FAILURES = "allow-failures"


class Submission(NamedTuple):
    command: Command
    id: str
    inputs: list[str]
    name: str | None
    has_group: bool
    """Whether its group was given. Otherwise the command has the default."""

    def in_group(self, group: str) -> Submission:
        return self._replace(command=[*self.command[:2], group, *self.command[3:]], has_group=True)


def encode_submission(stream: str, data: object, options: SubmitOptions, extra: Command = ()) -> Submission:
    """`extra` holds further options of XSUBMIT."""
    check_names(options, SubmitOptions.__annotations__)
    check_combination(options)
    given, group = options.get("id"), options.get("group")
    job_id = secrets.token_hex(16) if given is None else label("id", given)
    command: list[Argument] = ["XSUBMIT", stream, DEFAULT_GROUP if group is None else label("group", group), job_id]
    command += [*encode_times(options), *extra]
    if (unique := options.get("unique")) is not None:
        command += ["UNIQUE", label("unique", unique)]
    inputs = []
    if (after := options.get("after")) is not None:
        inputs = input_ids(stream, after)
        command += ["AFTER", len(inputs), *inputs]
    if (name := options.get("name")) is not None:
        command += ["NOTE", "name", name := label("name", name)]
    fields = encode_fields(stream, data, options) + [word for pair in current_context().items() for word in pair]
    if inputs and options.get("priority") is None:
        fields += ["priority", FAN_IN_PRIORITY]
    if inputs:  # A dead letter can outlast the record.
        fields += ["after", len(inputs)]
    if options.get("allow_failures"):
        fields += [ALLOW_FAILURES, 1]
    return Submission([*command, "FIELDS", len(fields) // 2, *fields], job_id, inputs, name, group is not None)


def check_combination(options: SubmitOptions) -> None:
    given = {name for name, value in options.items() if value is not None and value is not False}
    if len(given & {"unique", "debounce", "after"}) > 1:
        raise ValueError("give only one of unique, debounce and after")
    for option, needed in [("debounce", "delay"), ("max_delay", "debounce"), ("allow_failures", "after")]:
        if option in given and needed not in given:
            raise ValueError(f"{option} needs {needed}; give both or neither")
    if not isinstance(options.get("allow_failures"), bool | None):
        raise TypeError("allow_failures must be True or False")


def encode_times(options: SubmitOptions) -> Command:
    words: list[Argument] = []
    wait_ms = 0
    if (delay := options.get("delay")) is not None:
        due, wait_ms = due_time(delay)
        words += due
    if (debounce := options.get("debounce")) is not None:
        if wait_ms > DURATION_MS_MAX:
            raise ValueError("with debounce, delay can be at most 365 days from now")
        # The first submission's limit holds for all later ones, and a job must not run before the date that they name.
        wanted_ms = DURATION_MS_MAX if isinstance(delay, datetime) else MAX_DELAY_FACTOR * wait_ms
        wait_ms_max = min(max(wanted_ms, 1), DURATION_MS_MAX)
        if (max_delay := options.get("max_delay")) is not None:
            wait_ms_max = milliseconds("max_delay", max_delay, least=1)
        words += ["DEBOUNCE", label("debounce", debounce), wait_ms_max]
    if (expires := options.get("expires")) is not None:
        if (expires_ms := milliseconds("expires", expires, least=1)) <= wait_ms:
            raise ValueError("the job would expire before it is due; make expires longer than delay")
        words += ["EXPIRE", expires_ms]
    return words


def input_ids(stream: str, after: Sequence[JobReference | str | int]) -> list[str]:
    # An iterator would be empty for the second job that uses it.
    if isinstance(after, str | bytes) or not isinstance(after, Sequence):
        raise TypeError(f"after must be a list of handles or ids, not {type(after).__name__}")
    if len(after) > INPUTS_MAX:
        raise ValueError(f"after takes at most {INPUTS_MAX} jobs; combine them in stages")
    for job in after:
        if isinstance(job, JobReference) and job._queue != stream:
            raise ValueError(f"after takes only jobs of the same queue, but job {job.id} belongs to {job._queue}")
    return [job.id if isinstance(job, JobReference) else label("an id in after", job) for job in after]
