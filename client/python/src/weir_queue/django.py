"""A backend for `django.tasks`, which is part of Django 6. `weir-queue --django SETTINGS` runs its workers.

TASKS = {"default": {"BACKEND": "weir_queue.django.WeirBackend", "OPTIONS": {"url": URL, "on_commit": True}}}
"""

import bisect
import functools
import json
import math
from datetime import UTC, datetime
from typing import Any, Unpack, cast

from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskResult
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils.json import normalize_json

from . import _records
from ._connection import Argument, text
from ._django_results import decode_result, encode_call, find_task
from ._django_worker import CHECKED, TaskRunner, fits, signals
from ._entry import DEFAULT_GROUP, SubmitOptions
from ._hooks import Hooks
from ._json import encode_json
from ._options import Definition, WorkerOptions, defined
from ._queue import Queue
from ._status import JobStatus, decode_status
from ._stream import Stream
from ._submission import encode_submission
from ._tasks import P, R
from ._tracing import producer_span
from ._transactions import OnCommit
from ._units import LABEL_BYTES_MAX

__all__ = ["WeirBackend"]

# The arguments share a record's 1 MiB with the result and the errors.
CALL_BYTES_MAX = 512 << 10
# The lowest of Django's priorities in each of Weir's levels from 4 to 1.
PRIORITY_STEPS = [-50, 0, 1, 51]


class WeirBackend(BaseTaskBackend):
    """Each name in QUEUES is a Weir queue. OPTIONS has the `url`, `on_commit`, and any options of a worker."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        options = dict(self.options)
        on_commit = options.pop("on_commit", None)
        self._url, self._worker_options = options.pop("url", None), cast(WorkerOptions, options)
        try:
            if not isinstance(self._url, str):
                raise TypeError('OPTIONS needs a "url", such as "redis://127.0.0.1:7000/1"')
            if not self.queues or isinstance(params.get("QUEUES"), str):
                raise ValueError("QUEUES must list the queues, so that the workers know them")
            self._streams = {name: shared_stream(self._url, name) for name in sorted(self.queues)}
            spelling = f'"on_commit": True in the OPTIONS of TASKS[{alias!r}]'
            self._on_commit = {name: OnCommit(name, on_commit, spelling) for name in self._streams}
            for stream in self._streams.values():
                Definition(stream, Hooks(), None, self._worker_options)  # This checks the options.
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]: {error}") from None

    def enqueue(self, task: "Task[P, R]", args: Any, kwargs: Any) -> "TaskResult[P, R]":
        self.validate_task(task)
        call, stream = encode_call(task, normalize_json(args), normalize_json(kwargs)), self._streams[task.queue_name]
        if len(note := encode_json(call)) > CALL_BYTES_MAX:
            raise ValueError("a task's arguments are limited to 512 KiB; store the data elsewhere and pass a reference")
        extra: list[Argument] = ["NOTE", "call", note]
        if task.run_after:
            extra += ["AT", max(math.ceil(1000 * task.run_after.timestamp()), 1)]
        priority = 5 - bisect.bisect(PRIORITY_STEPS, task.priority)
        options = SubmitOptions(name=task.module_path, priority=priority, group=self._worker_options.get("group"))
        with producer_span("send", stream.name) as ids:
            submission = encode_submission(stream.name, {**call, CHECKED: fits(task, args, kwargs)}, options, extra)
            ids.append(submission.id)
            status = JobStatus[Any](id=submission.id, state="waiting", submitted=datetime.now(UTC))
            result = decode_result(task, call, status)

            def send() -> None:
                _records.submit(stream, [submission])
                for signal in signals("task_enqueued"):
                    signal.send(type(self), task_result=result)

            if not self._on_commit[task.queue_name].defers(send):
                send()
        return result

    def get_result(self, result_id: str) -> "TaskResult[..., Any]":
        # The id often comes from a URL.
        if not 0 < len(job_id := str(result_id).encode(errors="replace")) <= LABEL_BYTES_MAX:
            raise TaskResultDoesNotExist(result_id)
        for name, stream in self._streams.items():
            record = _records.read_one(stream, job_id, "NOTES")
            if record and "call" in (job := decode_status(record))._notes:
                call = json.loads(job._notes["call"])
                return decode_result(find_task(text(job._notes["name"]), call, self.alias, name), call, job)
        raise TaskResultDoesNotExist(result_id)

    def worker(self, queue_name: str = "default", **options: Unpack[WorkerOptions]) -> Queue[Any]:
        """Defines the worker of one queue, and returns that queue. The options replace those in the settings."""
        if queue_name not in self._streams:
            raise ValueError(f"there is no queue {queue_name!r}; add it to the QUEUES of TASKS[{self.alias!r}]")
        queue: Queue[Any] = Queue(self._url, queue_name)
        queue._define(Definition(queue._stream, queue._hooks, TaskRunner(self), self._worker_options | options))
        return queue

    def _define_workers(self) -> None:
        """Defines those that the project has not defined itself."""
        group = self._worker_options.get("group", DEFAULT_GROUP)
        for name, stream in self._streams.items():
            if not any((each.stream.address, each.group) == (stream.address, group) for each in defined):
                self.worker(name)


@functools.cache
def shared_stream(url: str, name: str) -> Stream:
    """Django creates a backend per thread or async request, and a new stream would first have to find its node."""
    return Stream(url, name, "30s")
