"""Job queues on Weir. Start with `Queue`, or `AsyncQueue` for asyncio."""

from ._entry import JobOptions, NewJob
from ._errors import QueueError, ServerError, UnavailableError
from ._job import Fatal, Job, RetryAfter
from ._options import WorkerOptions
from ._queue import AsyncQueue, Queue, run
from ._runner import RunOptions
from ._stream import Counts
from ._units import Duration
from ._worker import Summary

__all__ = [
    "AsyncQueue",
    "Counts",
    "Duration",
    "Fatal",
    "Job",
    "JobOptions",
    "NewJob",
    "Queue",
    "QueueError",
    "RetryAfter",
    "RunOptions",
    "ServerError",
    "Summary",
    "UnavailableError",
    "WorkerOptions",
    "run",
]
