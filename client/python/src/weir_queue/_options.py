"""The options of a worker, and the group policy that they stand for."""

import inspect
import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal, TypedDict

from ._job import Job
from ._stream import Stream
from ._units import Duration, check_names, integer, label, milliseconds, rate

DEFAULT_GROUP = "workers"
COUNT_MAX = 1_000_000


class WorkerOptions(TypedDict, total=False):
    """`concurrency` and `timeout` apply to one process. The server enforces the others for the whole group."""

    concurrency: int
    """The number of jobs that run at once. The default is 1."""
    timeout: Duration | None
    """Fails an attempt that takes longer. By default there is no limit."""
    group: str
    """Each group gets every job once. The default is "workers"."""
    names: Sequence[str]
    """The group gets only jobs with these names. A name may end in `*`. This requires `group`."""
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


class Definition:
    """A handler with checked options."""

    def __init__(self, stream: Stream, handler: Callable[[Job[Any]], object], options: WorkerOptions) -> None:
        check_names(options, WorkerOptions.__annotations__)
        if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError("a handler must be a function or an async function, without yield")
        self.stream, self.handler = stream, handler
        self.group = label("group", options.get("group", DEFAULT_GROUP))
        self.title = f"{stream.name}/{self.group}"
        self.concurrency = integer("concurrency", options.get("concurrency", 1), 5000)
        timeout = options.get("timeout")
        self.timeout = math.inf if timeout is None else milliseconds("timeout", timeout, least=1) / 1000
        self.policy = {name: [str(word) for word in words] for name, words in policy_of(options)}
        self.stop_requested = False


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
        names = [options["names"]] if isinstance(options["names"], str) else options["names"]
        patterns = sorted({label("names", name) for name in names})
        yield "filter", ["name" if patterns else "", len(patterns), *patterns]
