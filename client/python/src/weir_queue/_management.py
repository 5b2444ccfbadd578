"""The queues' methods that inspect and change jobs. The rules are in manage.lua."""

from typing import Any, Generic, Literal, TypeAlias, get_args

from ._context import current
from ._entry import DEFAULT_GROUP, T
from ._listing import JobInfo, JobState, Schedule, decode_job
from ._scripts import MANAGE, MANAGE_WITH_REPLAY
from ._stream import Stream
from ._threads import in_thread
from ._transactions import checked_id
from ._units import integer, label

LIMIT_MAX = 10_000
PAGE_CHANGES_MAX = 100
IdleState: TypeAlias = Literal["waiting", "retrying", "scheduled", "dead"]


class Management(Generic[T]):
    _stream: Stream

    def pause(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> None:
        """Stops all workers of a group from starting jobs, or only those of one key. Running jobs continue."""
        set_pause(self._stream, "pause", group, key)

    def resume(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> None:
        """Ends the pause of a group, or of one key."""
        set_pause(self._stream, "resume", group, key)

    def is_paused(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> bool:
        """Returns whether the group is paused. With `key`, a pause of that key counts too."""
        return read_pause(self._stream, group, key)

    def jobs(
        self, state: JobState, *, group: str | None = None, limit: int = 100, after: str | None = None
    ) -> list[JobInfo[T]]:
        """Lists the jobs in a state of `counts`, earliest first. `after` takes the `cursor` of a listed job.

        Without `group`, this lists the jobs of "workers", but the dead jobs of all groups.
        """
        return list_jobs(self._stream, state, group, limit, after)

    def retry(self, id: str | JobInfo[T], *, group: str | None = None, force: bool = False) -> bool:
        """Gives a dead job all its attempts again, or ends a job's back-off. Returns False in any other state.

        A listed job supplies its own group. If the group's `on_dead_job` has yet to finish, this needs `force`,
        except in that callback.
        """
        return change_job(self._stream, "retry", id, group, consent(force))

    def remove(self, id: str | int | JobInfo[T], *, group: str | None = None, force: bool = False) -> bool:
        """Removes a waiting, retrying, delayed or dead job. Returns False if it is running, finished or unknown.

        If another group would lose the job too, this raises `ServerError` unless `force` is set.
        """
        return change_job(self._stream, "remove", id, group, consent(force))

    def retry_all(self, state: Literal["dead", "retrying"], *, group: str | None = None, force: bool = False) -> int:
        """Retries each job that `jobs` lists now, and returns their number. It raises `ServerError` if it had to leave any."""
        return change_all(self._stream, "retry", state, group, force)

    def remove_all(self, state: IdleState, *, group: str | None = None, force: bool = False) -> int:
        """Like `retry_all`, but removes the jobs. Schedules stay."""
        return change_all(self._stream, "remove", state, group, force)

    def schedules(self) -> list[Schedule[T]]:
        """Lists the recurring jobs by id, whichever program declared them."""
        return self._stream.schedules.all()


class AsyncManagement(Generic[T]):
    _stream: Stream

    async def pause(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> None:
        """See `Queue.pause`."""
        await in_thread(set_pause, self._stream, "pause", group, key)

    async def resume(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> None:
        """See `Queue.resume`."""
        await in_thread(set_pause, self._stream, "resume", group, key)

    async def is_paused(self, *, group: str = DEFAULT_GROUP, key: str | int | None = None) -> bool:
        """See `Queue.is_paused`."""
        return await in_thread(read_pause, self._stream, group, key)

    async def jobs(
        self, state: JobState, *, group: str | None = None, limit: int = 100, after: str | None = None
    ) -> list[JobInfo[T]]:
        """See `Queue.jobs`."""
        return await in_thread(list_jobs, self._stream, state, group, limit, after)

    async def retry(self, id: str | JobInfo[T], *, group: str | None = None, force: bool = False) -> bool:
        """See `Queue.retry`."""
        return await in_thread(change_job, self._stream, "retry", id, group, consent(force))

    async def remove(self, id: str | int | JobInfo[T], *, group: str | None = None, force: bool = False) -> bool:
        """See `Queue.remove`."""
        return await in_thread(change_job, self._stream, "remove", id, group, consent(force))

    async def retry_all(
        self, state: Literal["dead", "retrying"], *, group: str | None = None, force: bool = False
    ) -> int:
        """See `Queue.retry_all`."""
        return await in_thread(change_all, self._stream, "retry", state, group, force)

    async def remove_all(self, state: IdleState, *, group: str | None = None, force: bool = False) -> int:
        """See `Queue.remove_all`."""
        return await in_thread(change_all, self._stream, "remove", state, group, force)

    async def schedules(self) -> list[Schedule[T]]:
        """See `Queue.schedules`."""
        return await in_thread(self._stream.schedules.all)


def group_name(group: str | None) -> str:
    return DEFAULT_GROUP if group is None else label("group", group)


def set_pause(stream: Stream, operation: str, group: str, key: str | int | None) -> None:
    arguments = [group_name(group), *([] if key is None else [label("key", key)])]
    while stream.change(MANAGE, operation, "", *arguments)[0] == b"prepare":
        stream.is_prepared = False
        stream.prepare()


def read_pause(stream: Stream, group: str, key: str | int | None) -> bool:
    return bool(stream.read("is_paused", "", group_name(group), *([] if key is None else [label("key", key)]))[0])


def change_all(stream: Stream, operation: str, state: str, group: str | None, force: bool) -> int:
    if state not in (states := ("dead", "retrying") if operation == "retry" else get_args(IdleState)):
        raise ValueError(f"{operation}_all takes one of the states {', '.join(states)}; got {state!r}")
    if state == "scheduled":
        return remove_scheduled(stream, group, force)
    script, cursor = MANAGE_WITH_REPLAY if operation == "retry" else MANAGE, b""
    arguments = operation, state, group_name(group), int(group is None), int(force is True)
    while True:
        count, cursor = stream.change(script, "change_all", cursor, *arguments)
        if not cursor:
            return int(count)


def remove_scheduled(stream: Stream, group: str | None, force: bool) -> int:
    """A timer does not tell when it was added, so all jobs are listed before the first is removed."""
    arguments = group_name(group), int(group is None), int(force is True)
    blocked, delayed, cursor = list[bytes](), list[bytes](), b""
    while True:
        (more_blocked, more_delayed), cursor = stream.read("scheduled_names", cursor)
        blocked += more_blocked
        delayed += more_delayed
        if not cursor:
            break
    # Removing an input would release its dependents, so the blocked jobs go first, and the newest first.
    names = blocked[::-1] + delayed
    for start in range(0, len(names), PAGE_CHANGES_MAX):
        _, cursor = stream.change(MANAGE, "remove_named", cursor, *arguments, *names[start : start + PAGE_CHANGES_MAX])
    return int(stream.read("remove_named", cursor, *arguments)[0])


def list_jobs(stream: Stream, state: JobState, group: str | None, limit: int, after: str | None) -> list[JobInfo[Any]]:
    if state not in get_args(JobState):
        raise ValueError(f"state must be one of {', '.join(get_args(JobState))}; got {state!r}")
    if not isinstance(after, str | None):
        raise TypeError(f"after must be the cursor of a listed job, not {type(after).__name__}")
    integer("limit", limit, LIMIT_MAX)
    jobs, cursor = list[JobInfo[Any]](), (after or "").encode()
    while True:
        rows, cursor = stream.read("jobs", cursor, state, group_name(group), int(group is None), limit - len(jobs))
        jobs += [decode_job(state, row) for row in rows]
        if not cursor or len(jobs) == limit:
            return jobs


def consent(force: bool) -> str:
    """Returns the argument `force` of manage.lua, which lets a callback delete its own letter."""
    if force is True:
        return "1"
    job = current.get(None)
    return job.id if job and "dead-id" in job.fields else "0"


def change_job(stream: Stream, operation: str, job: str | int | JobInfo[Any], group: str | None, force: str) -> bool:
    cursor = b""
    if isinstance(job, JobInfo):
        cursor, group = job.cursor.encode(), job.group if group is None else group
        job = job.id
    script = MANAGE_WITH_REPLAY if operation == "retry" else MANAGE
    arguments = checked_id(job), group_name(group), force
    while True:
        result, cursor = stream.change(script, operation, cursor, *arguments)
        if not cursor:
            return stream.cancel("job", job) if result == b"cancel" else bool(result)
