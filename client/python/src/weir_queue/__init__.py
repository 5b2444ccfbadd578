"""Job queues on Weir. Start with `Queue`, or `AsyncQueue` for asyncio."""

from ._dead import DeadJob
from ._entry import JobOptions, NewJob
from ._errors import QueueError, ServerError, UnavailableError
from ._job import Fatal, Job, RetryAfter, current_job
from ._listing import JobInfo, JobState, Schedule
from ._options import WorkerOptions
from ._queue import AsyncQueue, Queue, run
from ._runner import RunOptions
from ._stream import Counts
from ._tasks import AsyncTask, Task, TaskOptions
from ._units import Duration
from ._worker import Summary

__all__ = [
    "AsyncQueue",
    "AsyncTask",
    "Counts",
    "DeadJob",
    "Duration",
    "Fatal",
    "Job",
    "JobInfo",
    "JobOptions",
    "JobState",
    "NewJob",
    "Queue",
    "QueueError",
    "RetryAfter",
    "RunOptions",
    "Schedule",
    "ServerError",
    "Summary",
    "Task",
    "TaskOptions",
    "UnavailableError",
    "WorkerOptions",
    "current_job",
    "run",
]
