"""The callback for dead jobs. It is a worker on the dead-letter stream, so it is as durable as a job."""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic

from ._connection import as_map, log, text
from ._entry import DEFAULT_GROUP, T
from ._errors import ServerError
from ._exhaustion import reason_of
from ._hooks import Hooks
from ._job import Fatal, Job
from ._options import Definition, Handler, WorkerOptions
from ._stream import Stream
from ._units import label

ORIGIN = {"dead-error", "dead-stream", "dead-group", "dead-id", "dead-deliveries", "dead-reason"}


@dataclass(frozen=True)
class DeadJob(Generic[T]):
    id: str
    """The ID that the job had in its queue."""
    name: str | None
    key: str | None
    data: T
    """As in `Job`. Data that is not JSON is left as text."""
    error: str | None
    reason: str
    """One of "nack", "fatal", "ack-timeout" and "consumer-removed"."""
    attempts: int
    record_id: str | None = None
    """The id that `submit` returned, unless the job has no record any more."""


class Callback(Handler):
    def __init__(self, function: Callable[[DeadJob[Any]], object], queue: Stream, group: str) -> None:
        super().__init__(function)
        self.queue, self.group = queue, group
        # A letter of another origin gives nothing to await. The executor still awaits the result of an async callback.
        self.is_async = False

    def decode(self, job: Job[Any]) -> None:
        if "data" not in job.fields:
            job.data = {name: value for name, value in job.fields.items() if name not in ORIGIN}
        try:
            job._decode()
        except Fatal:
            job.data = job.fields["data"]

    def call(self, job: Job[Any]) -> object:
        fields = job.fields
        # Several queues can share a dead-letter stream.
        if (fields.get("dead-stream"), fields.get("dead-group")) != (self.queue.name, self.group):
            return None
        error, attempts = fields.get("dead-error"), int(fields["dead-deliveries"])
        reason = reason_of(fields["dead-reason"], error)
        entry = fields["dead-id"]
        return self.function(DeadJob(entry, job.name, job.key, job.data, error, reason, attempts, self._record(entry)))

    def _record(self, entry: str) -> str | None:
        try:
            record = as_map(self.queue.call(["XINFO", "ENTRY", self.queue.name, self.group, entry])[0]).get("job")
        except ServerError:  # The group is gone, or the server is too old for records.
            return None
        return text(record) if record else None


class CallbackDefinition(Definition):
    handler: Callback

    def prepare(self) -> dict[str, Any]:
        queue, group = self.handler.queue, self.handler.group
        if not queue.default_group.declared:
            with contextlib.suppress(ServerError):
                if (groups := queue.read_groups()) and group not in groups:
                    message = "%s: on_dead_job waits for the group %r, but the queue has only %s; set its group"
                    log.warning(message, queue.name, group, ", ".join(map(repr, groups)))
        return super().prepare()


def callback_definition(
    queue: Stream, letters: Stream, hooks: Hooks, function: Callable[[DeadJob[Any]], object], options: WorkerOptions
) -> Definition:
    if "names" in options:
        raise TypeError("on_dead_job gets all dead jobs of its group; check their name in the callback")
    group = label("group", options.get("group", DEFAULT_GROUP))
    callback = Callback(function, queue, group)
    definition = CallbackDefinition(letters, hooks, callback, options | {"group": f"on-dead:{group}"})
    definition.policy["filter"] = ["dead-group", "1", group]
    definition.middleware, definition.is_callback = [], True
    return definition
