"""The Python side of the shared scenarios. app.mjs and tests/src/bin/queue-worker follow the same protocol.

The `weir-queue` command runs its worker, which does what each job's data says and prints events as JSON lines.
The file that `amendment` names adds to that data, if it exists. With the option `size`, the worker handles batches.
As a script, it calls one method of the queue for each line of stdin, and prints the result. The method `job.NAME`
calls NAME on the handle of the id in its first argument.
"""

import asyncio
import contextlib
import dataclasses
import json
import os
import sys
import time
from pathlib import Path

from weir_queue import (
    AsyncJobHandle,
    AsyncQueue,
    Fatal,
    JobFailed,
    JobHandle,
    JobInfo,
    JobNotFound,
    JobStatus,
    NewJob,
    Queue,
    QueueError,
    RetryAfter,
)

config = json.loads(os.environ["SCENARIO"])
is_async = config["language"] == "asyncio"
queue = (AsyncQueue if is_async else Queue)(config["url"], config["name"], **config.get("queue", {}))
if config.get("tracing"):
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider

    trace.set_tracer_provider(TracerProvider())


def as_json(value):
    if isinstance(value, JobHandle | AsyncJobHandle):
        return {"id": value.id, "merged": value.merged}
    if isinstance(value, JobStatus):
        names = ["id", "state", "attempt", "error", "progress", "result", "remaining", "submitted", "started", "ended"]
        return {name: getattr(value, name) for name in names}
    return dataclasses.asdict(value) if dataclasses.is_dataclass(value) else str(value)


def emit(**event):
    if config.get("tracing"):
        event["trace"] = f"{trace.get_current_span().get_span_context().trace_id:032x}"
    os.write(1, json.dumps(event, default=as_json).encode() + b"\n")


def begin(job):
    if "amendment" in job.data and os.path.exists(job.data["amendment"]):
        job.data.update(json.loads(Path(job.data["amendment"]).read_text()))
    emit(event="start", data=job.data, attempt=job.attempt, error=job.last_error, key=job.key, name=job.name)
    if "kill" in job.data:
        os.kill(os.getpid(), job.data["kill"])
    for words in job.data.get("writes", []):
        job.write(*words)
    if "next" in job.data:
        job.add(queue, job.data["next"])
    for value in job.data.get("progress", []):
        job.progress(value)
    if "fan_out" in job.data:
        parts = [job.submit(queue, {"result": number}) for number in range(job.data["fan_out"])]
        job.submit(queue, {"gather": True}, id=f"{job.record_id}:all", after=parts)
    while "wait_for_file" in job.data and not os.path.exists(job.data["wait_for_file"]):
        time.sleep(0.01)
    return job.data.get("sleep", 0) if job.attempt == 1 and not job.last_error else 0


def conclude(job):
    if job.attempt <= job.data.get("failures", 0):
        raise ValueError(f"failure {job.attempt}" + job.data.get("padding", ""))
    if "fatal" in job.data:
        raise Fatal(job.data["fatal"])
    if "retry_after" in job.data and not job.last_error:
        raise RetryAfter(job.data["retry_after"])
    if "postpone" in job.data:
        time.sleep(job.data["busy"])
        raise RetryAfter(job.data["postpone"])
    if "fails_until" in job.data and not os.path.exists(job.data["fails_until"]):
        raise ValueError("outage")
    if "needs_file" in job.data and not os.path.exists(job.data["needs_file"]):
        raise Fatal("no file")
    if "gather" in job.data:
        return [each.result if each.state == "done" else each.state for each in job.inputs]
    if "result_bytes" in job.data:
        return "x" * job.data["result_bytes"]
    return {1} if "bad_result" in job.data else job.data.get("result")


def is_held(job):
    """Unlike `wait_for_file`, this blocks no event loop."""
    return "until_file" in job.data and not os.path.exists(job.data["until_file"])


def handle(job):
    seconds = begin(job)
    while is_held(job):
        time.sleep(0.01)
    if job.data.get("deaf"):
        time.sleep(seconds)
        emit(event="end")
    elif job.cancelled.wait(seconds):
        emit(event="cancelled")
    return conclude(job)


async def handle_async(job):
    seconds = begin(job)
    while is_held(job):
        await asyncio.sleep(0.01)
    time.sleep(job.data.get("block", 0))  # noqa: ASYNC251
    try:
        await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        emit(event="cancelled")
    return conclude(job)


def end_at_signal(job, jobs):
    job.cancelled.wait()
    if job.data["at_signal"] == "raise":
        raise ValueError("stopped")
    return {"nothing": None, "too few": [None], "outcomes": [None] * len(jobs)}[job.data["at_signal"]]


def handle_batch(jobs):
    emit(event="batch", numbers=[job.data["n"] for job in jobs])
    if stopper := next((job for job in jobs if "at_signal" in job.data and job.attempt == 1), None):
        return end_at_signal(stopper, jobs)
    if any("ignores_signal" in job.data for job in jobs):
        for job in jobs:
            begin(job)
        return None
    outcomes = []
    for job in jobs:
        try:
            outcomes.append(handle(job))
        except (ValueError, Fatal, RetryAfter) as error:
            if "fails_batch" in job.data:
                raise
            outcomes.append(error)
    return outcomes[1:] if any("omits_outcome" in job.data for job in jobs) else outcomes


async def handle_batch_async(jobs):
    return await asyncio.to_thread(handle_batch, jobs)


def call(method, arguments, options):
    if method in ("add_many", "submit_many"):
        arguments = [[NewJob(**job) for job in arguments[0]]]
    if method in ("retry", "remove") and isinstance(arguments[0], dict):
        arguments = [JobInfo(**arguments[0])]
    try:
        target = queue.job(arguments.pop(0)) if method.startswith("job.") else queue
        result = getattr(target, method.removeprefix("job."))(*arguments, **options)
        result = asyncio.run(result) if is_async else result
        emit(event="reply", result=result)
    except (QueueError, JobFailed, JobNotFound, TimeoutError, TypeError, ValueError) as error:
        emit(event="reply", error=f"{type(error).__name__}: {error}")


if __name__ == "__main__":
    with trace.get_tracer("app").start_as_current_span("add") if config.get("tracing") else contextlib.nullcontext():
        for line in sys.stdin:
            call(*json.loads(line))
else:
    for schedule in config.get("schedules", []):
        Queue(config["url"], config["name"]).schedule(schedule, {}, every="1d")
    if config.get("removes_dead_jobs"):
        queue.on_dead_job(lambda dead: queue.remove(dead.id), attempts=1)
    if "size" in config["worker"]:
        queue.batch_worker(**config["worker"])(handle_batch_async if is_async else handle_batch)
    else:
        queue.worker(handle_async if is_async else handle, **config["worker"])
