"""The options of a worker, and the group policy that they stand for."""

import inspect
import math
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, Literal, TypedDict

from ._connection import log
from ._default_group import has_name
from ._entry import DEFAULT_GROUP
from ._hooks import Hooks
from ._job import Job
from ._json import encode_data
from ._stream import Stream
from ._units import COUNT_MAX, Duration, check_names, flag, integer, label, milliseconds, rate, size

PROCESSES_MAX = 256


class WorkerOptions(TypedDict, total=False):
    """The options before `group` apply to one worker. The server enforces the others for the whole group."""

    concurrency: int
    """The number of jobs that run at once. The default is 1."""
    take_ahead: bool
    """Takes short jobs before a slot is free, and does not wait for their commits. A crash then repeats more jobs."""
    runs: bool
    """Like `take_ahead`, also for consecutive jobs of a key. A job can start before its predecessor has committed."""
    timeout: Duration | None
    """Fails an attempt that takes longer. By default there is no limit."""
    processes: int | None
    """Runs handlers in this many child processes, one job in each. A timeout then interrupts or kills the handler."""
    start_method: Literal["fork", "spawn"]
    """With "spawn", each child imports the program again, which macOS needs. The default is "fork"."""
    max_jobs_per_child: int | None
    """Replaces a child process after this many jobs."""
    max_memory_per_child: str | None
    """Replaces a child process whose resident memory exceeds this after a job, as in "500mb"."""
    django: bool
    """Whether to clean up Django's connections around each attempt, if Django is in use. The default is true."""
    group: str
    """Each group gets every job once. The default is "workers"."""
    names: Sequence[str]
    """The group gets only jobs with these names. A name may end in `*`. This requires `group`."""
    drop_names: Sequence[str]
    """Removes these patterns from the group, which `names` only widens. "*" ends its getting all jobs."""
    attempts: int
    """A job is dead-lettered after this many. The default is 10."""
    backoff: Duration | Sequence[Duration]
    """The waits between attempts. The last one repeats. The default rises from one second to five minutes."""
    lease: Duration
    """The jobs of a dead or frozen worker are retried after this time. The default is 30 seconds."""
    rate: str
    """Limits the starts of jobs, as in "100/1s". "off" removes the limit."""
    key_rate: str
    """Like `rate`, for each key."""
    key_concurrency: int
    """The number of one key's jobs that run at once. The default of 1 keeps them in order."""
    on_dead: Literal["release", "pause"]
    """With "pause", a dead job blocks its key until it is replayed."""


class Handler:
    """The code that runs a job. Tasks and dead-job callbacks adapt it to their functions."""

    timeout: float | None = None
    attempts: int | None = None
    reports_deaths = False

    def __init__(self, function: Callable[..., object]) -> None:
        if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a handler must be a function or an async function, without yield")
        self.function, self.is_async = function, inspect.iscoroutinefunction(function)

    def prepare(self) -> None:
        """Runs when the worker starts."""

    def check(self, definition: Definition) -> None:
        """Raises an error if the handler cannot work with these options or middleware."""

    def lacks(self, job: Job[Any]) -> str | None:
        """Names what only another release of the program has, if the job needs that."""
        return None

    def report_death(self, job: Job[Any], error: str) -> None:
        """The job has died of a timeout or a crash, so its handler could not tell anyone."""

    def decode(self, job: Job[Any]) -> None:
        job._decode()

    def call(self, job: Job[Any]) -> object:
        return self.function(job)

    def keep_result(self, job: Job[Any], value: object) -> None:
        job._keep_result(value, lambda value: (encode_data(job._stream.name, value, "result"), None))


class Definition:
    """A group's handler, or else its tasks, with checked options."""

    def __init__(self, stream: Stream, hooks: Hooks, handler: Handler | None, options: WorkerOptions) -> None:
        check_names(options, WorkerOptions.__annotations__)
        self.stream, self.hooks, self.handler = stream, hooks, handler
        self.middleware = hooks.middleware
        self.tasks: dict[str, Handler] = {}
        self.group = label("group", options.get("group", DEFAULT_GROUP))
        self.title = f"{stream.name}/{self.group}"
        self.concurrency = integer("concurrency", options.get("concurrency", 1), 5000)
        self.has_runs = flag("runs", options.get("runs", False))
        self.takes_ahead = flag("take_ahead", options.get("take_ahead", self.has_runs))
        if self.has_runs and not self.takes_ahead:
            raise ValueError("runs needs take_ahead; leave out take_ahead=False")
        if self.has_runs and options.get("key_concurrency", 1) != 1:
            raise ValueError("runs needs key_concurrency=1; use take_ahead for keys without an order")
        self.timeout = timeout_seconds(options.get("timeout"))
        self.manages_django = options.get("django", True)
        processes = options.get("processes")
        self.processes = 0 if processes is None else integer("processes", processes, PROCESSES_MAX)
        self.start_method = options.get("start_method")
        if self.start_method not in (None, "fork", "spawn"):
            raise ValueError(f'start_method must be "fork" or "spawn"; got {self.start_method!r}')
        jobs, memory = options.get("max_jobs_per_child"), options.get("max_memory_per_child")
        self.child_jobs_max = math.inf if jobs is None else integer("max_jobs_per_child", jobs, COUNT_MAX)
        self.child_bytes_max = math.inf if memory is None else size("max_memory_per_child", memory)
        self.policy = {name: [str(word) for word in words] for name, words in policy_of(options)}
        self.names = patterns_of("names", options.get("names", []))
        self.is_callback = False
        """Whether this is the worker of `on_dead_job`."""
        self.stop_requested = False
        if handler:
            handler.check(self)

    def prepare(self) -> dict[str, Any]:
        """Creates or updates the group, and returns the policy that is in force."""
        if self.handler:
            self.handler.check(self)
        for name, task in self.tasks.items():
            if task.attempts == 1 and self.takes_ahead:
                # After a crash, its buffered jobs would die without having run.
                message = (
                    "%s: not taking ahead, because the task %r has only one attempt; give it two, or its own queue"
                )
                log.warning(message, self.title, name)
                self.takes_ahead = self.has_runs = False
            if not has_name(self.names, name):
                raise ValueError(f"{self.title}: the task {name!r} would get no jobs; add it to names")
            if (task.attempts or 0) > (most := int(self.policy.get("maxdeliver", [str(COUNT_MAX)])[0])):
                raise ValueError(
                    f"the task {name!r} has {task.attempts} attempts, but its group has {most}; raise the group's"
                )
        if self.processes and self.concurrency not in (1, self.processes):
            log.warning(
                "%s: concurrency has no effect with processes, because each child runs one job at a time", self.title
            )
        if self.processes and not self.start_method and sys.platform == "darwin":
            log.warning(
                '%s: forked children can crash on macOS; set start_method="spawn" or --start-method', self.title
            )
        if not self.processes and min(self.child_jobs_max, self.child_bytes_max) < math.inf:
            log.warning("%s: the limits per child have no effect without processes or --processes", self.title)
        policy = self.stream.prepare_group(self.group, self.policy)
        for name, task in self.tasks.items():
            if 0 < policy["maxdeliver"] < (task.attempts or 0):
                message = "%s: the task %r gets only the group's %d attempts; raise them with configure_tasks"
                log.warning(message, self.title, name, policy["maxdeliver"])
        return policy

    @property
    def handlers(self) -> list[Handler]:
        return [self.handler] if self.handler else list(self.tasks.values())

    def handler_of(self, job: Job[Any]) -> Handler | None:
        return (self.handler or self.tasks.get(job.name or "")) if has_name(self.names, job.name) else None

    def known_tasks(self) -> Collection[str] | None:
        """The names for which `handler_of` finds a handler, unless there is no end to them."""
        if not self.handler:
            return self.tasks
        return self.names if self.names and not any(name.endswith("*") for name in self.names) else None


defined: list[Definition] = []
"""The workers of all open queues."""


def timeout_seconds(timeout: Duration | None) -> float:
    return math.inf if timeout is None else milliseconds("timeout", timeout, least=1) / 1000


def patterns_of(option: str, names: Sequence[str]) -> list[str]:
    return sorted({label(option, name) for name in ([names] if isinstance(names, str) else names)})


def policy_of(options: WorkerOptions) -> Iterator[tuple[str, Sequence[str | int]]]:
    if "lease" in options:
        yield "ackwait", [milliseconds("lease", options["lease"], least=1000)]
    if "attempts" in options:
        yield "maxdeliver", [integer("attempts", options["attempts"], COUNT_MAX)]
    if "backoff" in options:
        given = options["backoff"]
        steps = [given] if isinstance(given, str) or not isinstance(given, Sequence) else given
        yield "backoff", [",".join(str(milliseconds("backoff", step)) for step in steps) or 0]
    if "rate" in options:
        yield "rate", rate("rate", options["rate"])
    if "key_rate" in options:
        yield "keyrate", rate("key_rate", options["key_rate"])
    if "key_concurrency" in options:
        yield "perkey", [integer("key_concurrency", options["key_concurrency"], COUNT_MAX)]
    if "on_dead" in options:
        if options["on_dead"] not in ("release", "pause"):
            raise ValueError('on_dead must be "release" or "pause"')
        yield "ondead", [options["on_dead"]]
    if "names" in options:
        if "group" not in options:
            raise ValueError("names makes a whole group skip all other jobs, so give this worker its own group")
        patterns = patterns_of("names", options["names"])
        yield "filter", ["name" if patterns else "", len(patterns), *patterns]
    if dropped := patterns_of("drop_names", options.get("drop_names", [])):
        if not patterns_of("names", options.get("names", [])):
            raise ValueError("drop_names needs names: list those that the group keeps")
        yield "dropnames", dropped
