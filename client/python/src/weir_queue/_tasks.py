"""Named functions whose calls become jobs."""

import copy
import functools
from collections.abc import Callable, Coroutine
from typing import Any, Generic, ParamSpec, Self, TypedDict, TypeVar, Unpack, cast, overload

from ._arguments import Arguments, Returns
from ._entry import REPAIRS, NewJob, ScheduleOptions, SubmitOptions
from ._handle import AsyncJobHandle, BaseHandle, JobHandle
from ._job import Fatal, Job
from ._options import Handler, timeout_seconds
from ._units import COUNT_MAX, Duration, check_names, integer, label

P = ParamSpec("P")
R = TypeVar("R")
V = TypeVar("V")


class TaskOptions(TypedDict, total=False):
    name: str
    """The name that its jobs carry. The default is the function's name."""
    timeout: Duration | None
    """Replaces the `timeout` of `configure_tasks`. None removes the limit."""
    attempts: int
    """A job is dead-lettered after this many, or after the group's `attempts` if those are fewer."""


class CallOptions(SubmitOptions, ScheduleOptions, total=False):
    """The options of `add`, `submit` and `schedule`, except for `name`."""


class TaskHandler(Handler):
    def __init__(self, function: Callable[..., object], options: TaskOptions) -> None:
        super().__init__(function)
        check_names(options, TaskOptions.__annotations__)
        self.name = label("name", options.get("name", getattr(function, "__name__", "<lambda>")))
        if self.name == "<lambda>":
            raise TypeError('this function has no name, so give the task one, as in task(function, name="resize")')
        self.arguments, self.returns = Arguments(self.name, function), Returns(self.name, function)
        if "timeout" in options:
            self.timeout = timeout_seconds(options["timeout"])
        if "attempts" in options:
            self.attempts = integer("attempts", options["attempts"], COUNT_MAX)

    def prepare(self) -> None:
        # An unusable annotation stops the worker at its start, instead of failing each job.
        _ = self.arguments.codecs

    def lacks(self, job: Job[Any]) -> str | None:
        try:
            job._decode()
        except Fatal, RecursionError:
            return None  # The attempt fails with this error.
        unknown = self.arguments.unknown(job.data)
        return f"{job.name} with the argument {unknown[0]!r:.100}" if unknown else None

    def call(self, job: Job[Any]) -> object:
        return self.function(**self.arguments.decode(job.data, job.fields.get(REPAIRS)))

    def keep_result(self, job: Job[Any], value: object) -> None:
        job._keep_result(value, self.returns.dump)


class BaseTask(Generic[P, R]):
    def __init__(self, queue: Any, handler: TaskHandler) -> None:
        functools.update_wrapper(self, handler.function, updated=())
        self._queue, self._handler, self.name = queue, handler, handler.name
        self._options: dict[str, Any] = {"name": self.name}

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function here and now, without a job."""
        return cast(R, self._handler.function(*args, **kwargs))

    def options(self, **options: Unpack[CallOptions]) -> Self:
        """Returns a copy of the task that passes these options to the queue's `add`, `submit` or `schedule`."""
        check_names(options, [name for name in CallOptions.__annotations__ if name != "name"])
        task = copy.copy(self)
        task._options = {**self._options, **options}
        return task

    def new_job(self, /, *args: P.args, **kwargs: P.kwargs) -> NewJob[Any]:
        """Returns a job for the queue's `add_many` or `submit_many`."""
        return NewJob(self._handler.arguments.encode(args, kwargs), **self._options)

    def add_in(self, job: Job[Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Adds a job exactly once, in the transaction that finishes `job`."""
        job.add(self._queue, self.new_job(*args, **kwargs).data, **self._options)

    def submit_in(self, job: Job[Any], /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[Any]:
        """Like `add_in`, with a record. See `Job.submit`."""
        return job.submit(self._queue, self.new_job(*args, **kwargs).data, **self._options)

    def _typed(self, handle: BaseHandle[Any]) -> BaseHandle[Any]:
        handle._load = self._handler.returns.load
        return handle


class Task(BaseTask[P, R]):
    """A task of a `Queue`."""

    def add(self, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """Adds a job that calls the function with these arguments. See `Queue.add`."""
        return cast(str, self._queue.add(self.new_job(*args, **kwargs).data, **self._options))

    @overload
    def submit(self: Task[P, Coroutine[Any, Any, V]], /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[V]: ...
    @overload
    def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]: ...
    def submit(self, /, *args: Any, **kwargs: Any) -> Any:
        """Like `add`, with a record. The return annotation converts the result. See `Queue.submit`."""
        return self._typed(self._queue.submit(self.new_job(*args, **kwargs).data, **self._options))

    def schedule(self, id: str, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Creates or replaces a recurring job, as in `sync.options(every="10m").schedule("sync-acme", "acme")`."""
        self._queue.schedule(id, self.new_job(*args, **kwargs).data, **self._options)


class AsyncTask(BaseTask[P, R]):
    """A task of an `AsyncQueue`."""

    async def add(self, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """See `Task.add`."""
        return cast(str, await self._queue.add(self.new_job(*args, **kwargs).data, **self._options))

    @overload
    async def submit(
        self: AsyncTask[P, Coroutine[Any, Any, V]], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncJobHandle[V]: ...
    @overload
    async def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncJobHandle[R]: ...
    async def submit(self, /, *args: Any, **kwargs: Any) -> Any:
        """See `Task.submit`."""
        return self._typed(await self._queue.submit(self.new_job(*args, **kwargs).data, **self._options))

    async def schedule(self, id: str, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """See `Task.schedule`."""
        await self._queue.schedule(id, self.new_job(*args, **kwargs).data, **self._options)
