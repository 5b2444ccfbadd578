"""The handles of submitted jobs."""

import asyncio
import contextlib
import functools
import math
from collections.abc import Iterator
from concurrent.futures import Future
from typing import Generic, cast

from . import _records
from ._context import current
from ._entry import JobReference, T
from ._records import Record
from ._status import JobFailed, JobNotFound, JobStatus, Loader, RecordState, decode_status, load_json
from ._stream import Stream
from ._threads import in_thread
from ._units import Duration, milliseconds
from ._waiting import pollers

# The record is read once more when a timeout ends, so even "0s" returns the result of a job that is done.
LAST_POLL_SECONDS = 1


class BaseHandle(JobReference, Generic[T]):
    def __init__(self, stream: Stream, job_id: str, merged: bool = False) -> None:
        self._stream, self._queue, self.id = stream, stream.name, job_id
        self._load: Loader = load_json
        self.merged = merged
        """Whether `unique` or `debounce` has merged the submission into another job. `id` is then that job's."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(id={self.id!r}, merged={self.merged})"

    def _status(self) -> JobStatus[T] | None:
        record = _records.read_one(self._stream, self.id, "NOTES")
        return None if record is None else decode_status(record, self._load)

    @contextlib.contextmanager
    def _watch(self, timeout: Duration | None) -> Iterator[tuple[Future[Record | None], float | None]]:
        """Yields the future record, and how long to wait for it."""
        if current.get(None) is not None:
            raise RuntimeError("result() inside a handler can block all workers; submit a job with after instead")
        seconds = math.inf if timeout is None else milliseconds("timeout", timeout) / 1000
        future = pollers.watch(self._stream, self.id, seconds)
        try:
            yield future, None if timeout is None else seconds + LAST_POLL_SECONDS
        except TimeoutError:
            raise TimeoutError(f"Weir has not reported the state of job {self.id} in time") from None
        finally:
            future.cancel()

    def _result_of(self, record: Record | None) -> T:
        if record is None:
            raise JobNotFound(f"{self._queue} has no record of job {self.id}: it was not submitted, or ended long ago")
        status = decode_status(record, self._load)
        if not status.has_ended:
            raise TimeoutError(f"job {self.id} is still {status.state}; wait again, or cancel it")
        if status.state != "done":
            raise JobFailed(status)
        return cast(T, status.result)


class JobHandle(BaseHandle[T]):
    """A job with a record and a result of type `T`. `queue.job(handle.id)` gives another process the same job."""

    def status(self) -> JobStatus[T] | None:
        """Returns None if the queue has no record of the job."""
        return self._status()

    def result(self, timeout: Duration | None = None) -> T:
        """Waits until the job ends, and returns its handler's return value. A handler must not call this.

        Raises `JobFailed` unless the job ends as "done", `JobNotFound` without a record, and `TimeoutError`.
        """
        with self._watch(timeout) as (future, seconds):
            record = future.result(seconds)
        return self._result_of(record)

    def cancel(self, *, inputs: bool = False) -> RecordState | None:
        """Cancels the job unless it has ended, and returns its state, or None if it has no record.

        A running job is "cancelling" until its handler ends, and commits nothing. `inputs` also cancels its `after`.
        """
        cancel = functools.partial(_records.cancel, self._stream, self.id, inputs)
        return "cancelling" if self._stream.defers(cancel) else cancel()


class AsyncJobHandle(BaseHandle[T]):
    """`JobHandle` for asyncio."""

    async def status(self) -> JobStatus[T] | None:
        """See `JobHandle.status`."""
        return await in_thread(self._status)

    async def result(self, timeout: Duration | None = None) -> T:
        """See `JobHandle.result`. Cancelling the call does not cancel the job."""
        with self._watch(timeout) as (future, seconds):
            record = await asyncio.wait_for(asyncio.wrap_future(future), seconds)
        return self._result_of(record)

    async def cancel(self, *, inputs: bool = False) -> RecordState | None:
        """See `JobHandle.cancel`."""
        return await in_thread(_records.cancel, self._stream, self.id, inputs)
