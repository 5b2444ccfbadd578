"""Builds jobs for tests that call a handler without a server."""

import json
from typing import Any, NamedTuple, Self, Unpack, cast

from ._connection import Argument
from ._entry import JobOptions, T, encode_job
from ._job import Destination, Job, U, current, encode_argument
from ._stream import Stream


class AddedJob(NamedTuple):
    queue: str
    data: Any
    options: JobOptions


class RecordingJob(Job[T]):
    """A job that records its commit. Inside `with job:`, it is the `current_job()`."""

    def __init__(self, reply: dict[str, Any]) -> None:
        # Only `add` uses the stream.
        super().__init__(cast(Stream, None), reply)
        self.writes: list[tuple[Argument, ...]] = []
        self.added: list[AddedJob] = []

    def write(self, command: str, *arguments: Argument) -> None:
        super().write(command, *arguments)
        self.writes.append((command, *arguments))

    def add(self, queue: Destination[U], data: U, **options: Unpack[JobOptions]) -> None:
        self._attach(encode_job(queue._stream.name, data, options, in_commit=True).command)
        self.added.append(AddedJob(queue._stream.name, json.loads(json.dumps(data)), options))

    def __enter__(self) -> Self:
        self._token = current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        current.reset(self._token)


def make_job(
    data: T | None = None,
    *,
    id: str = "1-0",
    name: str | None = None,
    key: str | int | None = None,
    attempt: int = 1,
    is_last_attempt: bool = False,
    last_error: str | None = None,
    fence: int = 1,
) -> RecordingJob[T]:
    """Returns a job as a worker would pass it to a handler, so its data has been through JSON."""
    _xadd, _stream, _id, *fields = encode_job("make_job", data, {"name": name, "key": key}, in_commit=True).command
    job: RecordingJob[T] = RecordingJob(
        {
            "id": id.encode(),
            "receipt": f"{id}:{fence}".encode(),
            "attempt": attempt,
            "error": last_error and last_error.encode(),
            "fields": list(map(encode_argument, fields)),
        }
    )
    job.is_last_attempt = is_last_attempt
    job._decode()
    return job
