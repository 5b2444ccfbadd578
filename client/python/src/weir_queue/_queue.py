"""The public queue classes."""

import asyncio
import functools
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Protocol, Self, TypeVar, Unpack, overload

from . import _records
from ._batch import BatchHandler
from ._dead import DeadJob, callback_definition
from ._entry import (
    DEFAULT_GROUP,
    Addition,
    JobOptions,
    NewJob,
    ScheduleOptions,
    SubmitOptions,
    T,
    encode_job,
    encode_schedule,
)
from ._handle import AsyncJobHandle, JobHandle
from ._hooks import Hook, Hooks, Middleware, checked_hook
from ._job import Destination, Job
from ._management import AsyncManagement, Management
from ._options import Definition, Handler, WorkerOptions, defined
from ._runner import Runner, RunOptions
from ._signals import pass_on_signal
from ._stream import Counts, Stream
from ._submission import Submission
from ._tasks import AsyncTask, P, Task, TaskHandler, TaskOptions
from ._threads import in_thread
from ._tracing import producer_span
from ._transactions import PLACEHOLDER, OnCommit, checked_id
from ._units import Duration, label
from ._worker import Summary

R = TypeVar("R")
H = TypeVar("H", bound=Hook)
M = TypeVar("M", bound=Middleware)
D = TypeVar("D", bound=Callable[[DeadJob[Any]], object])


class Decorator(Protocol[T]):
    def __call__(self, handler: Callable[[Job[T]], R]) -> Callable[[Job[T]], R]: ...


class BatchDecorator(Protocol[T]):
    def __call__(self, handler: Callable[[list[Job[T]]], R]) -> Callable[[list[Job[T]]], R]: ...


class BaseQueue(Destination[T]):
    def __init__(self, url: str, name: str, *, timeout: Duration = "30s") -> None:
        """Connects on first use. While no node is available, a request is retried for `timeout`."""
        self._stream = Stream(url, name, timeout)
        self._definitions: list[Definition] = []
        self._url, self._timeout = url, timeout
        self._hooks = Hooks()
        self._task_options: WorkerOptions = {}
        self._general_callback: tuple[Callable[[DeadJob[Any]], object], WorkerOptions] | None = None
        self._implied: list[Definition] = []
        """The workers that run that callback for other groups than the default."""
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
        self._define(Definition(self._stream, self._hooks, Handler(handler), options))
        return handler

    @overload
    def batch_worker(
        self,
        handler: Callable[[list[Job[T]]], R],
        /,
        *,
        size: int = 100,
        wait: Duration = "50ms",
        **options: Unpack[WorkerOptions],
    ) -> Callable[[list[Job[T]]], R]: ...
    @overload
    def batch_worker(
        self, /, *, size: int = 100, wait: Duration = "50ms", **options: Unpack[WorkerOptions]
    ) -> BatchDecorator[T]: ...
    def batch_worker(
        self, handler: Any = None, /, *, size: int = 100, wait: Duration = "50ms", **options: Unpack[WorkerOptions]
    ) -> Any:
        """Like `worker`, but the handler gets a list of jobs, once there are `size` or the first has waited for `wait`.

        It returns None, or one outcome per job: an exception fails that job, and anything else is its result. If it
        raises, all jobs fail, and are retried in ever smaller batches. `concurrency` and `timeout` apply to batches.

        If it has found a job's `cancelled` set, only a full list of outcomes finishes the other jobs.
        Otherwise they return to the queue with no attempt spent.
        """
        if handler is None:
            return lambda handler: self.batch_worker(handler, size=size, wait=wait, **options)
        self._define(Definition(self._stream, self._hooks, BatchHandler(handler, size, wait), options))
        return handler

    def configure_tasks(self, **options: Unpack[WorkerOptions]) -> None:
        """Sets options of the worker that runs this queue's tasks. Call it before `run`."""
        options = self._task_options | options
        definition = Definition(self._stream, self._hooks, None, options)
        if previous := self._task_definition():
            definition.tasks = previous.tasks
            self._define(definition, previous)
        self._task_options = options

    def middleware(self, function: M) -> M:
        """Wraps each attempt in a generator `function(job)`, whose one `yield` runs the handler and raises its error.

        It may be async. The first one added is the outermost.
        """
        self._hooks.add_middleware(function)
        return function

    def on_start(self, function: H) -> H:
        """Calls a function, which may be async, in each process that runs handlers, before its first job."""
        self._hooks.on_start.append(checked_hook(function))
        return function

    def on_stop(self, function: H) -> H:
        """Like `on_start`, after the last job. A process that is killed does not call it."""
        self._hooks.on_stop.append(checked_hook(function))
        return function

    @overload
    def on_dead_job(self, function: D, /, **options: Unpack[WorkerOptions]) -> D: ...
    @overload
    def on_dead_job(self, /, **options: Unpack[WorkerOptions]) -> Callable[[D], D]: ...
    def on_dead_job(self, function: Any = None, /, **options: Unpack[WorkerOptions]) -> Any:
        """Calls a function at least once for each dead job of `group`, whatever it died of. The job can still be replayed.

        Without `group`, that is "workers", and the groups of this object's workers unless one of them has that name.
        The other options apply to the callback, which is retried like a handler.
        """
        if function is None:
            return lambda function: self.on_dead_job(function, **options)
        self._define(self._callback(function, options))
        if "group" not in options:
            self._general_callback = function, options
        self._update_groups()
        return function

    def stop(self) -> None:
        """Starts a graceful shutdown of `run`, with all queues in it. Any thread or handler may call this."""
        for definition in self._definitions:
            definition.stop_requested = True

    def close(self) -> None:
        """Calls `stop`, removes the queue's workers, and closes its idle connections."""
        self.stop()
        while self._definitions:
            defined.remove(definition := self._definitions.pop())
            definition.stream.connection.close()
        self._general_callback, self._implied, self._stream.default_group.declared = None, [], {}
        self._stream.connection.close()

    def _define(self, definition: Definition, replaced: Definition | None = None) -> Definition:
        others = [each for each in self._definitions if each is not replaced and each not in self._implied]
        if any(other.title == definition.title for other in others):
            raise ValueError(f"{definition.title} already has a handler; give this one its own group")
        for definitions in (self._definitions, defined):
            if replaced:
                definitions.remove(replaced)
            definitions.append(definition)
        self._update_groups()
        return definition

    def _callback(self, function: Callable[[DeadJob[Any]], object], options: WorkerOptions) -> Definition:
        letters = Stream(self._url, self._stream.dead_letters, self._timeout)
        return callback_definition(self._stream, letters, self._hooks, function, options)

    def _update_groups(self) -> None:
        """Makes submissions and the callback for dead jobs follow the workers' groups, in any order of definition."""
        groups = {each.group: each.names for each in self._definitions if not each.is_callback}
        self._stream.default_group.declared = groups
        while self._implied:
            defined.remove(definition := self._implied.pop())
            self._definitions.remove(definition)
        if self._general_callback and DEFAULT_GROUP not in groups:
            function, options = self._general_callback
            callbacks = [self._callback(function, options | {"group": group}) for group in groups]
            titles = {each.title for each in self._definitions}
            self._implied = [each for each in callbacks if each.title not in titles]
            self._definitions += self._implied
            defined.extend(self._implied)

    def _task_definition(self) -> Definition | None:
        return next((each for each in self._definitions if each.tasks), None)

    def _define_task(self, function: Callable[..., object], options: TaskOptions) -> TaskHandler:
        task, definition = TaskHandler(function, options), self._task_definition()
        definition = definition or self._define(Definition(self._stream, self._hooks, None, self._task_options))
        if definition.tasks.setdefault(task.name, task) is not task:
            raise ValueError(f"{self.name} already has a task named {task.name!r}; give this one another name")
        return task

    def _encode(self, jobs: Iterable[NewJob[T]]) -> list[Addition]:
        return [encode_job(self.name, job.data, job.options) for job in checked_jobs("add_many", jobs)]

    def _submissions(self, jobs: Iterable[NewJob[T]]) -> list[Submission]:
        return [self._submission(job.data, job.options) for job in checked_jobs("submit_many", jobs)]

    def _submission(self, data: T, options: SubmitOptions) -> Submission:
        definition = self._task_definition()
        if definition and options.get("group") is None and options.get("name") in definition.tasks:
            options = options | {"group": definition.group}
        return super()._submission(data, options)


class Queue(BaseQueue[T], Management[T]):
    """A queue of jobs with JSON data of type `T`. Threads and forked processes can share it."""

    def __init__(self, url: str, name: str, *, timeout: Duration = "30s", on_commit: bool | None = None) -> None:
        """Connects on first use. While no node is available, a request is retried for `timeout`.

        With `on_commit`, jobs that are added inside a transaction of Django are sent when that commits. `add` then
        returns a placeholder instead of an entry ID, and `merged` is always false. Cancellations wait too.
        """
        super().__init__(url, name, timeout=timeout)
        self._on_commit = OnCommit(self.name, on_commit)
        self._stream.on_commit = self._on_commit if on_commit else None

    @overload
    def task(self, function: Callable[P, R], /, **options: Unpack[TaskOptions]) -> Task[P, R]: ...
    @overload
    def task(self, /, **options: Unpack[TaskOptions]) -> Callable[[Callable[P, R]], Task[P, R]]: ...
    def task(self, function: Any = None, /, **options: Unpack[TaskOptions]) -> Any:
        """Defines a task, which may be async. A queue's tasks share one group, and so keep order per key."""
        if function is None:
            return lambda function: self.task(function, **options)
        return Task(self, self._define_task(function, options))

    def submit(self, data: T, **options: Unpack[SubmitOptions]) -> JobHandle[Any]:
        """Adds a job exactly once, with a record of its state and result, and returns when it is durable."""
        return self.submit_many([NewJob(data, **options)])[0]

    def submit_many(self, jobs: Iterable[NewJob[T]]) -> list[JobHandle[Any]]:
        """Submits jobs in order, in transactions of up to 1,000. If one job is invalid, none is submitted."""
        with producer_span("send", self.name) as ids:
            submissions = self._submissions(jobs)
            send = functools.partial(_records.submit, self._stream, submissions)
            ids += [each.id for each in submissions] if self._on_commit.defers(send) else send()
        return [JobHandle(self._stream, id, id != each.id) for id, each in zip(ids, submissions, strict=True)]

    def job(self, id: str | int) -> JobHandle[Any]:
        """Returns the handle of a submitted job, without asking the server whether it exists."""
        return JobHandle(self._stream, label("id", id))

    def find(self, *, unique: str | int | None = None, debounce: str | int | None = None) -> JobHandle[Any] | None:
        """Returns the handle of the newest unfinished job that was submitted with this name, or None."""
        found = _records.find(self._stream, unique, debounce)
        return None if found is None else JobHandle(self._stream, found)

    def add(self, data: T, **options: Unpack[JobOptions]) -> str:
        """Adds a job exactly once, and returns when it is durable.

        Returns the job's entry ID. A delayed job has none yet, so this returns the id that `cancel` takes.
        """
        return self.add_many([NewJob(data, **options)])[0]

    def add_many(self, jobs: Iterable[NewJob[T]]) -> list[str]:
        """Adds jobs in order, in transactions of up to 1,000. If one job is invalid, none is added."""
        with producer_span("send", self.name) as ids:
            send = functools.partial(self._stream.add, additions := self._encode(jobs))
            if self._on_commit.defers(send):
                ids += [each.id if each.is_delayed else PLACEHOLDER + each.id for each in additions]
            else:
                ids += send()
        return ids

    def cancel(self, id: str | int) -> bool:
        """Removes a delayed job of `add` that is not due yet, and returns whether it was found. See also `job`."""
        cancel = functools.partial(self._stream.cancel, "job", checked_id(id))
        return self._stream.defers(cancel) or cancel()

    def schedule(self, id: str, data: T, **options: Unpack[ScheduleOptions]) -> None:
        """Creates or replaces a recurring job. An unchanged rule keeps its next time, so call this at every start."""
        self._stream.schedule(encode_schedule(self.name, id, data, options))

    def unschedule(self, id: str) -> bool:
        """Removes a recurring job, and returns whether it was found."""
        return self._stream.cancel("schedule", id)

    def counts(self, group: str = DEFAULT_GROUP) -> Counts:
        """Returns the number of jobs in each state."""
        return self._stream.counts(group)

    def run(self, **options: Unpack[RunOptions]) -> Summary:
        """Runs this queue's workers until SIGINT, SIGTERM or `stop`."""
        return run(self, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncQueue(BaseQueue[T], AsyncManagement[T]):
    """`Queue` for asyncio. It is not tied to one event loop."""

    @overload
    def task(self, function: Callable[P, R], /, **options: Unpack[TaskOptions]) -> AsyncTask[P, R]: ...
    @overload
    def task(self, /, **options: Unpack[TaskOptions]) -> Callable[[Callable[P, R]], AsyncTask[P, R]]: ...
    def task(self, function: Any = None, /, **options: Unpack[TaskOptions]) -> Any:
        """See `Queue.task`."""
        if function is None:
            return lambda function: self.task(function, **options)
        return AsyncTask(self, self._define_task(function, options))

    async def submit(self, data: T, **options: Unpack[SubmitOptions]) -> AsyncJobHandle[Any]:
        """See `Queue.submit`. Cancelling the call does not withdraw the job."""
        return (await self.submit_many([NewJob(data, **options)]))[0]

    async def submit_many(self, jobs: Iterable[NewJob[T]]) -> list[AsyncJobHandle[Any]]:
        """See `Queue.submit_many`."""
        with producer_span("send", self.name) as ids:
            submissions = self._submissions(jobs)
            ids += await in_thread(_records.submit, self._stream, submissions)
        return [AsyncJobHandle(self._stream, id, id != each.id) for id, each in zip(ids, submissions, strict=True)]

    def job(self, id: str | int) -> AsyncJobHandle[Any]:
        """See `Queue.job`."""
        return AsyncJobHandle(self._stream, label("id", id))

    async def find(
        self, *, unique: str | int | None = None, debounce: str | int | None = None
    ) -> AsyncJobHandle[Any] | None:
        """See `Queue.find`."""
        found = await in_thread(_records.find, self._stream, unique, debounce)
        return None if found is None else AsyncJobHandle(self._stream, found)

    async def add(self, data: T, **options: Unpack[JobOptions]) -> str:
        """See `Queue.add`. Cancelling the call does not withdraw the job."""
        return (await self.add_many([NewJob(data, **options)]))[0]

    async def add_many(self, jobs: Iterable[NewJob[T]]) -> list[str]:
        """See `Queue.add_many`."""
        with producer_span("send", self.name) as ids:
            ids += await in_thread(self._stream.add, self._encode(jobs))
        return ids

    async def cancel(self, id: str | int) -> bool:
        """See `Queue.cancel`."""
        return await in_thread(self._stream.cancel, "job", checked_id(id))

    async def schedule(self, id: str, data: T, **options: Unpack[ScheduleOptions]) -> None:
        """See `Queue.schedule`."""
        await in_thread(self._stream.schedule, encode_schedule(self.name, id, data, options))

    async def unschedule(self, id: str) -> bool:
        """See `Queue.unschedule`."""
        return await in_thread(self._stream.cancel, "schedule", id)

    async def counts(self, group: str = DEFAULT_GROUP) -> Counts:
        """See `Queue.counts`."""
        return await in_thread(self._stream.counts, group)

    def run(self, **options: Unpack[RunOptions]) -> Coroutine[Any, Any, Summary]:
        """See `Queue.run`. Async handlers run on the current loop. Cancelling the call shuts down gracefully."""
        # The runner exists before its task starts, so it cannot miss an early `stop`.
        runner = Runner(self._definitions, options)

        async def prepare_and_run() -> Summary:
            loop = asyncio.get_running_loop()
            await in_thread(runner.prepare)
            try:
                return await runner.run()
            finally:
                pass_on_signal(loop)

        return prepare_and_run()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


def run(*queues: BaseQueue[Any], **options: Unpack[RunOptions]) -> Summary:
    """Runs the workers of several queues together, or of all queues if none is given."""
    runner = Runner([each for queue in queues for each in queue._definitions] if queues else defined, options)
    return runner.run_blocking()


def checked_jobs(method: str, jobs: Iterable[NewJob[T]]) -> list[NewJob[T]]:
    jobs = list(jobs)
    if not all(isinstance(job, NewJob) for job in jobs):
        raise TypeError(f"{method} takes NewJob objects, as in {method}(NewJob(row) for row in rows)")
    return jobs
