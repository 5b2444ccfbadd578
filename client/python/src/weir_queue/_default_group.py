"""Chooses the group that decides the outcome of a job that was submitted without one."""

import time
from collections.abc import Sequence

from ._connection import log
from ._entry import DEFAULT_GROUP

TRUST_SECONDS = 1


class DefaultGroup:
    """Groups are listed with the patterns of the names that they get. Without any, they get all jobs."""

    def __init__(self, queue: str) -> None:
        self.queue = queue
        self.declared: dict[str, list[str]] = {}
        """The groups of this program's workers, which may not have started yet."""
        self.existing: dict[str, list[str]] = {}
        self.read_at = -float(TRUST_SECONDS)
        self.has_warned = False

    def learn(self, existing: dict[str, list[str]]) -> None:
        self.existing, self.read_at = existing, time.monotonic()

    def is_outdated(self) -> bool:
        is_usual = [] in (self.existing.get(DEFAULT_GROUP), self.declared.get(DEFAULT_GROUP))
        return not is_usual and time.monotonic() > self.read_at + TRUST_SECONDS

    def of(self, name: str | None) -> str:
        known = (*self.existing.items(), *self.declared.items())
        # Another group may have been abandoned.
        groups = sorted(
            {group for group, patterns in known if has_name(patterns, name)},
            key=lambda each: (each not in self.declared, each),
        )
        if not groups or DEFAULT_GROUP in groups:
            return DEFAULT_GROUP
        if len(groups) > 1 and not self.has_warned:
            self.has_warned = True
            log.warning("%s: several groups get a job, and its record follows %r; set group", self.queue, groups[0])
        return groups[0]


def has_name(patterns: Sequence[str], name: str | None) -> bool:
    if not patterns or name is None:
        return not patterns
    return any(name.startswith(each[:-1]) if each.endswith("*") else name == each for each in patterns)
