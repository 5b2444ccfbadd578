"""Named functions whose calls become jobs."""

import copy
import functools
from collections.abc import Callable
from typing import Any, Generic, ParamSpec, Self, TypedDict, TypeVar, Unpack, cast

from ._arguments import Arguments
from ._entry import JobOptions, NewJob, ScheduleOptions
from ._job import Fatal, Job
from ._options import COUNT_MAX, Handler, timeout_seconds
from ._units import Duration, check_names, integer, label

P = ParamSpec("P")
R = TypeVar("R")


class TaskOptions(TypedDict, total=False):
    name: str
    """The name that its jobs carry. The default is the function's name."""
    timeout: Duration | None
    """Replaces the `timeout` of `configure_tasks`. None removes the limit."""
    attempts: int
    """A job is dead-lettered after this many, or after the group's `attempts` if those are fewer."""


class CallOptions(JobOptions, ScheduleOptions, total=False):
    """The options of `add` and of `schedule`, except for `name`."""


class TaskHandler(Handler):
    def __init__(self, function: Callable[..., object], options: TaskOptions) -> None:
        super().__init__(function)
        check_names(options, TaskOptions.__annotations__)
        self.name = label("name", options.get("name", getattr(function, "__name__", "<lambda>")))
        if self.name == "<lambda>":
            raise TypeError('this function has no name, so give the task one, as in task(function, name="resize")')
        self.arguments = Arguments(self.name, function)
        if "timeout" in options:
            self.timeout = timeout_seconds(options["timeout"])
        if "attempts" in options:
            self.attempts = integer("attempts", options["attempts"], COUNT_MAX)

    def prepare(self) -> None:
        # An unusable annotation stops the worker at its start, instead of failing each job.
        _ = self.arguments.adapters

    def unknown_arguments(self, job: Job[Any]) -> list[str]:
        try:
            job._decode()
        except (Fatal, RecursionError):
            return []  # The attempt fails with this error.
        return self.arguments.unknown(job.data)

    def call(self, job: Job[Any]) -> object:
        return self.function(**self.arguments.decode(job.data))


class BaseTask(Generic[P, R]):
    def __init__(self, queue: Any, handler: TaskHandler) -> None:
        functools.update_wrapper(self, handler.function, updated=())
        self._queue, self._handler, self.name = queue, handler, handler.name
        self._options: dict[str, Any] = {"name": self.name}

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function here and now, without a job."""
        return cast(R, self._handler.function(*args, **kwargs))

    def options(self, **options: Unpack[CallOptions]) -> Self:
        """Returns a copy of the task that passes these options to the queue's `add` or `schedule`."""
        check_names(options, [name for name in CallOptions.__annotations__ if name != "name"])
        task = copy.copy(self)
        task._options = {**self._options, **options}
        return task

    def new_job(self, /, *args: P.args, **kwargs: P.kwargs) -> NewJob[Any]:
        """Returns a job for the queue's `add_many`."""
        return NewJob(self._handler.arguments.encode(args, kwargs), **self._options)

    def add_in(self, job: Job[Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Adds a job exactly once, in the transaction that finishes `job`."""
        job.add(self._queue, self.new_job(*args, **kwargs).data, **self._options)


class Task(BaseTask[P, R]):
    """A task of a `Queue`."""

    def add(self, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """Adds a job that calls the function with these arguments. See `Queue.add`."""
        return cast(str, self._queue.add(self.new_job(*args, **kwargs).data, **self._options))

    def schedule(self, id: str, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Creates or replaces a recurring job, as in `sync.options(every="10m").schedule("sync-acme", "acme")`."""
        self._queue.schedule(id, self.new_job(*args, **kwargs).data, **self._options)


class AsyncTask(BaseTask[P, R]):
    """A task of an `AsyncQueue`."""

    async def add(self, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """See `Task.add`."""
        return cast(str, await self._queue.add(self.new_job(*args, **kwargs).data, **self._options))

    async def schedule(self, id: str, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """See `Task.schedule`."""
        await self._queue.schedule(id, self.new_job(*args, **kwargs).data, **self._options)
