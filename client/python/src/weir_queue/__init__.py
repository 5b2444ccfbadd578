"""Job queues on Weir. Start with `Queue`, or `AsyncQueue` for asyncio."""

from ._dead import DeadJob
from ._entry import JobOptions, NewJob, SubmitOptions
from ._errors import QueueError, ServerError, UnavailableError
from ._handle import AsyncJobHandle, JobHandle
from ._job import Fatal, Job, JobInterrupted, RetryAfter, current_job
from ._listing import JobInfo, JobState, Schedule
from ._options import WorkerOptions
from ._queue import AsyncQueue, Queue, run
from ._runner import RunOptions
from ._status import JobFailed, JobNotFound, JobStatus, RecordState
from ._stream import Counts
from ._tasks import AsyncTask, Task, TaskOptions
from ._units import Duration
from ._worker import Summary

__all__ = [
    "AsyncJobHandle",
    "AsyncQueue",
    "AsyncTask",
    "Counts",
    "DeadJob",
    "Duration",
    "Fatal",
    "Job",
    "JobFailed",
    "JobHandle",
    "JobInfo",
    "JobInterrupted",
    "JobNotFound",
    "JobOptions",
    "JobState",
    "JobStatus",
    "NewJob",
    "Queue",
    "QueueError",
    "RecordState",
    "RetryAfter",
    "RunOptions",
    "Schedule",
    "ServerError",
    "SubmitOptions",
    "Summary",
    "Task",
    "TaskOptions",
    "UnavailableError",
    "WorkerOptions",
    "current_job",
    "run",
]
