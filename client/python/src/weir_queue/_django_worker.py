"""Runs a job as a task of `django.tasks`, and sends Django's signals."""

import dataclasses
import functools
import json
import logging
import os
import socket
import sys
from datetime import UTC, datetime
from importlib import import_module
from typing import Any

from django.dispatch import Signal
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks import signals as django_signals
from django.tasks.backends.base import BaseTaskBackend
from django.utils import timezone
from django.utils.json import normalize_json

from . import _django
from ._attempt import report_to_sentry, result_of
from ._codec import signature_of
from ._django_results import decode_result, encode_attempts, encode_error, find_task, update
from ._handle import JobHandle
from ._job import Job
from ._json import encode_json
from ._options import Handler
from ._status import JobFailed, JobStatus

CHECKED = "checked"
"""Whether the arguments fit the task in the program that has enqueued it."""


class TaskRunner(Handler):
    reports_deaths = True

    def __init__(self, backend: BaseTaskBackend) -> None:
        super().__init__(functools.partial(run_task, backend))
        self.backend = backend

    def lacks(self, job: Job[Any]) -> str | None:
        module, _, name = (job.name or "").rpartition(".")
        try:
            if (task := getattr(import_module(module), name, None)) is None:
                return job.name
            job._decode()
            if job.data.get(CHECKED) and not fits(task, job.data["args"], job.data["kwargs"]):
                return f"{job.name} with these arguments"
        except ModuleNotFoundError as error:
            return job.name if f"{module}.".startswith(f"{error.name}.") else None
        except Exception:  # noqa: BLE001 - The attempt fails with this error.
            return None
        return None

    def report_death(self, job: Job[Any], error: str) -> None:
        job._decode()
        task = find_task(job.name or "(no name)", job.data, self.backend.alias, job._stream.name)
        ended = dataclasses.replace(status_of(job), state="dead", error=error, ended=datetime.now(UTC))
        result = decode_result(task, job.data, ended)
        with _django.job_scope(may_keep=False):
            try:
                raise JobFailed(ended)
            except JobFailed as failure:
                announce_failure(self.backend, job, result, failure)


def signals(name: str) -> list[Signal]:
    """The backport `django_tasks` has its own signals, but its decorator makes Django's tasks, so all tasks send both."""
    modules = django_signals, sys.modules.get("django_tasks.signals")
    return [signal for module in modules if (signal := getattr(module, name, None))]


def announce(name: str, backend: BaseTaskBackend, result: "TaskResult[..., Any]") -> None:
    for signal in signals(name):
        signal.send_robust(type(backend), task_result=result)


def announce_failure(
    backend: BaseTaskBackend, job: Job[Any], result: "TaskResult[..., Any]", error: BaseException
) -> None:
    """Django's receiver logs the exception that is being handled, so call this in the `except` block of `error`."""
    if logging.getLogger("django.tasks").isEnabledFor(logging.ERROR):
        job._is_logged_by_handler = True
        report_to_sentry(error)
    announce("task_finished", backend, result)


def fits(task: "Task[..., Any]", args: Any, kwargs: Any) -> bool:
    """Whether the task has a parameter for each argument."""
    try:
        signature_of(task.func).bind_partial(*[None] * task.takes_context, *args, **kwargs)
    except TypeError, ValueError:
        return False
    return True


def status_of(job: Job[Any]) -> JobStatus[Any]:
    # The job of a schedule has no record.
    stored = JobHandle[Any](job._stream, job.record_id).status() if job.record_id else None
    return stored or JobStatus(id=job.id, state="running", attempt=job.attempt, started=datetime.now(UTC))


def run_task(backend: BaseTaskBackend, job: Job[Any]) -> object:
    result = start(backend, job)
    announce("task_started", backend, result)
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    try:
        value = storable(job, result.task.call(*context, *result.args, **result.kwargs))
    except BaseException as error:
        if job._is_cancelled():
            raise
        action = result_of(error).action
        if action != "SILENT":
            result.errors.append(encode_error(error))
        if action == "FATAL" or (action == "FAIL" and job.is_last_attempt):
            update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
            announce_failure(backend, job, result, error)
        job._note("attempts", encode_attempts(result))
        raise
    if not job.cancelled.is_set():
        update(result, _return_value=value, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
        announce("task_finished", backend, result)
    return value


def start(backend: BaseTaskBackend, job: Job[Any]) -> "TaskResult[..., Any]":
    task = find_task(job.name or "(no name)", job.data, backend.alias, job._stream.name)
    result = decode_result(task, job.data, status_of(job))
    result.worker_ids[-1:] = [f"{socket.gethostname()}-{os.getpid()}"]
    job._note("attempts", encode_attempts(result))
    return result


def storable(job: Job[Any], value: object) -> object:
    """Fails before `task_finished` can report a success."""
    job._keep_result(value, lambda value: (encode_json(normalize_json(value)), None))
    return json.loads(job._result or b"null")
