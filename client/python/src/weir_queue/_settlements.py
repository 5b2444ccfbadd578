"""Packs the results of attempts into the commands of one pipeline."""

from dataclasses import dataclass, field

from ._attempt import DONE, Attempt, Result, note_arguments
from ._connection import Command
from ._entry import BYTES_MAX
from ._group import Group

PIPELINE_COMMANDS_MAX = 1000
VALUES_MAX, VALUE_BYTES_MAX = 1000, 256 << 10
SHARED_WRITES_MAX, SHARED_BYTES_MAX = 100, 16 << 10


@dataclass
class Settlement:
    """One XSETTLE, with the writes that it guards. Several attempts can share it if their only note is their result."""

    result: Result
    is_commit: bool
    position: int
    attempts: list[Attempt] = field(default_factory=list)
    notes: dict[str, bytes] = field(default_factory=dict)
    values: list[bytes] = field(default_factory=list)

    def is_plain(self) -> bool:
        return not (self.is_commit or self.notes or self.values)

    def commands(self, group: Group) -> list[Command]:
        values: Command = ["EACHNOTE", "result", len(self.values), *self.values] if self.values else []
        action = [*self.result.arguments(), *note_arguments(self.notes), *values]
        if not self.is_commit:
            return [group.xsettle(action, self.attempts)]
        writes = [write for attempt in self.attempts for write in attempt.job._writes]
        return [["MULTI"], group.xsettle(["GUARD", *action], self.attempts), *writes, ["EXEC"]]


class Settlements:
    def __init__(self, shares_commits: bool) -> None:
        self.shares_commits = shares_commits
        self.pipeline: list[Settlement] = []
        self.shared: dict[tuple[Result, bool, bool], Settlement] = {}
        """The latest settlement for each result, with and without writes and values."""
        self.positions: dict[Attempt, int] = {}
        self.commands = self.bytes = self.values = self.value_bytes = 0

    def is_full(self) -> bool:
        return self.commands >= PIPELINE_COMMANDS_MAX or self.bytes >= BYTES_MAX or self.values >= VALUES_MAX

    def finishes(self, attempt: Attempt) -> bool:
        return attempt in self.positions and attempt.result == DONE

    def add(self, attempt: Attempt, result: Result) -> None:
        """A follower is placed after its predecessor."""
        notes, is_commit = attempt.notes(), attempt.has_commit()
        if (notes or is_commit) and not self._may_share(attempt, notes):
            settlement = self._open(result, is_commit)
            settlement.notes = notes
            self.bytes += sum(map(len, notes.values()))
        else:
            kind, earliest = (result, is_commit, bool(notes)), attempt.previous and self.positions.get(attempt.previous)
            if kind not in self.shared or (earliest and self.shared[kind].position < earliest):
                self.shared[kind] = self._open(result, is_commit)
            settlement = self.shared[kind]
            if notes:
                settlement.values.append(notes["result"])
                self.values += 1
                self.value_bytes += len(notes["result"])
        settlement.attempts.append(attempt)
        self.positions[attempt] = settlement.position
        if is_commit:
            self.commands += len(attempt.job._writes)
            self.bytes += attempt.job._written_bytes

    def _may_share(self, attempt: Attempt, notes: dict[str, bytes]) -> bool:
        is_small = len(attempt.job._writes) <= SHARED_WRITES_MAX and attempt.job._written_bytes <= SHARED_BYTES_MAX
        if attempt.settles_alone or (attempt.has_commit() and not (self.shares_commits and is_small)):
            return False
        return not notes or (list(notes) == ["result"] and self.value_bytes + len(notes["result"]) <= VALUE_BYTES_MAX)

    def _open(self, result: Result, is_commit: bool) -> Settlement:
        self.pipeline.append(Settlement(result, is_commit, len(self.pipeline)))
        self.commands += 3 if is_commit else 1
        return self.pipeline[-1]
