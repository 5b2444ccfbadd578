"""Postpones new jobs until Django's open transactions have committed, so that their handlers see the new rows."""

from collections.abc import Callable
from typing import Any

from . import _django
from ._connection import log
from ._units import flag, label

PLACEHOLDER = "weir-on-commit:"
"""Starts the id that `add` returns for a job that has no entry ID yet."""
WARNINGS_MAX = 100
warned: set[str] = set()


class OnCommit:
    def __init__(self, queue: str, is_wanted: bool | None, spelling: str = "on_commit=True") -> None:
        self.queue, self.spelling = queue, spelling
        self.is_wanted = None if is_wanted is None else flag("on_commit", is_wanted)

    def defers(self, send: Callable[[], object]) -> bool:
        """Returns False if the caller must send its jobs now."""
        if self.is_wanted is False or not _django.is_in_use():
            return False
        if not (connections := [each for each in _django.open_connections() if each.in_atomic_block]):
            return False
        if self.is_wanted:
            after_commits(connections, send)
        elif self.queue not in warned and len(warned) < WARNINGS_MAX:
            warned.add(self.queue)
            log.warning(
                "%s: a job was added inside a database transaction, so it may run before the commit, or despite a "
                "rollback; set %s, or False to keep that",
                self.queue,
                self.spelling,
            )
        return bool(self.is_wanted)


def after_commits(connections: list[Any], send: Callable[[], object]) -> None:
    """Each database gets its callback now, so that the rollback of any savepoint around the call discards the jobs."""
    waiting = set(connections)

    def committed(connection: Any) -> None:
        waiting.discard(connection)
        if not waiting:
            send()

    for connection in connections:
        connection.on_commit(lambda connection=connection: committed(connection))


def checked_id(job_id: str | int) -> str:
    if (job_id := label("id", job_id)).startswith(PLACEHOLDER):
        raise ValueError(
            f"{job_id!r} names no job, because add had no entry ID to return inside a transaction; "
            "use submit, whose id works after the commit, or pass a job that `jobs` lists"
        )
    return job_id
