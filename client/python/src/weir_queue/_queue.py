"""The public queue classes."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Protocol, Self, TypeVar, Unpack, overload

from ._entry import Addition, JobOptions, NewJob, ScheduleOptions, T, encode_job, encode_schedule
from ._job import Destination, Job
from ._options import DEFAULT_GROUP, Definition, WorkerOptions
from ._runner import Runner, RunOptions
from ._stream import Counts, Stream
from ._threads import in_thread
from ._units import Duration
from ._worker import Summary

R = TypeVar("R")

defined: list[Definition] = []
"""The workers of all open queues."""


class Decorator(Protocol[T]):
    def __call__(self, handler: Callable[[Job[T]], R]) -> Callable[[Job[T]], R]: ...


class BaseQueue(Destination[T]):
    def __init__(self, url: str, name: str, *, timeout: Duration = "30s") -> None:
        """Connects on first use. While no node is available, a request is retried for `timeout`."""
        self._stream = Stream(url, name, timeout)
        self._definitions: list[Definition] = []
        self.name = self._stream.name

    @overload
    def worker(self, handler: Callable[[Job[T]], R], /, **options: Unpack[WorkerOptions]) -> Callable[[Job[T]], R]: ...
    @overload
    def worker(self, /, **options: Unpack[WorkerOptions]) -> Decorator[T]: ...
    def worker(self, handler: Any = None, /, **options: Unpack[WorkerOptions]) -> Any:
        """Defines a group's handler, which may be async. `run` or the `weir-queue` command starts it.

        The job is done when the handler returns, and is retried when it raises.
        """
        if handler is None:
            return lambda handler: self.worker(handler, **options)
        definition = Definition(self._stream, handler, options)
        if any(other.group == definition.group for other in self._definitions):
            raise ValueError(f"{definition.title} already has a handler; give this one its own group")
        self._definitions.append(definition)
        defined.append(definition)
        return handler

    def stop(self) -> None:
        """Starts a graceful shutdown of `run`, with all queues in it. Any thread or handler may call this."""
        for definition in self._definitions:
            definition.stop_requested = True

    def close(self) -> None:
        """Calls `stop`, removes the queue's workers, and closes its idle connections."""
        self.stop()
        while self._definitions:
            defined.remove(self._definitions.pop())
        self._stream.connection.close()

    def _encode(self, jobs: Iterable[NewJob[T]]) -> list[Addition]:
        jobs = list(jobs)
        if not all(isinstance(job, NewJob) for job in jobs):
            raise TypeError("add_many takes NewJob objects, as in add_many(NewJob(row) for row in rows)")
        return [encode_job(self.name, job.data, job.options) for job in jobs]


class Queue(BaseQueue[T]):
    """A queue of jobs with JSON data of type `T`. Threads and forked processes can share it."""

    def add(self, data: T, **options: Unpack[JobOptions]) -> str:
        """Adds a job exactly once, and returns when it is durable.

        Returns the job's entry ID. A delayed job has none yet, so this returns the id that `cancel` takes.
        """
        return self.add_many([NewJob(data, **options)])[0]

    def add_many(self, jobs: Iterable[NewJob[T]]) -> list[str]:
        """Adds jobs in order, in transactions of up to 1,000. If one job is invalid, none is added."""
        return self._stream.add(self._encode(jobs))

    def cancel(self, id: str | int) -> bool:
        """Removes a delayed job that is not due yet, and returns whether it was found."""
        return self._stream.cancel("job", id)

    def schedule(self, id: str, data: T, **options: Unpack[ScheduleOptions]) -> None:
        """Creates or replaces a recurring job. An unchanged rule keeps its next time, so call this at every start."""
        self._stream.schedule(encode_schedule(self.name, id, data, options))

    def unschedule(self, id: str) -> bool:
        """Removes a recurring job, and returns whether it was found."""
        return self._stream.cancel("schedule", id)

    def counts(self, group: str = DEFAULT_GROUP) -> Counts:
        """Returns the number of jobs in each state."""
        return self._stream.counts(group, self._stream.seconds)

    def run(self, **options: Unpack[RunOptions]) -> Summary:
        """Runs this queue's workers until SIGINT, SIGTERM or `stop`."""
        return run(self, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncQueue(BaseQueue[T]):
    """`Queue` for asyncio. It is not tied to one event loop."""

    async def add(self, data: T, **options: Unpack[JobOptions]) -> str:
        """See `Queue.add`. Cancelling the call does not withdraw the job."""
        return (await self.add_many([NewJob(data, **options)]))[0]

    async def add_many(self, jobs: Iterable[NewJob[T]]) -> list[str]:
        """See `Queue.add_many`."""
        return await in_thread(self._stream.add, self._encode(jobs))

    async def cancel(self, id: str | int) -> bool:
        """See `Queue.cancel`."""
        return await in_thread(self._stream.cancel, "job", id)

    async def schedule(self, id: str, data: T, **options: Unpack[ScheduleOptions]) -> None:
        """See `Queue.schedule`."""
        await in_thread(self._stream.schedule, encode_schedule(self.name, id, data, options))

    async def unschedule(self, id: str) -> bool:
        """See `Queue.unschedule`."""
        return await in_thread(self._stream.cancel, "schedule", id)

    async def counts(self, group: str = DEFAULT_GROUP) -> Counts:
        """See `Queue.counts`."""
        return await in_thread(self._stream.counts, group, self._stream.seconds)

    def run(self, **options: Unpack[RunOptions]) -> Coroutine[Any, Any, Summary]:
        """See `Queue.run`. Async handlers run on the current loop. Cancelling the call shuts down gracefully."""
        # The runner exists before its task starts, so it cannot miss an early `stop`.
        runner = Runner(self._definitions, options)

        async def prepare_and_run() -> Summary:
            await in_thread(runner.prepare)
            return await runner.run()

        return prepare_and_run()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


def run(*queues: BaseQueue[Any], **options: Unpack[RunOptions]) -> Summary:
    """Runs the workers of several queues together, or of all queues if none is given."""
    runner = Runner([each for queue in queues for each in queue._definitions] if queues else defined, options)
    runner.prepare()
    return asyncio.run(runner.run())
