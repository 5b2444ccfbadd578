"""Reads what the producer saw, and what the server holds after the run."""

import json
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from queue_drill import PAGE, Drill, as_map
from retry_audit import DEAD_LETTERS, STREAM

COMMITS = "{jobs}:commits"
ENDINGS = ("done", "dead", "cancelled", "expired", "dropped")
# Python parses JSON many times faster than RESP. A nil becomes false.
AS_JSON = "return cjson.encode(redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2)))"


class Submission(NamedTuple):
    line: int
    after: tuple[str, ...] = ()
    allows_failures: bool = False
    name: str | None = None
    failures: int = 0
    is_fatal: bool = False
    child: str | None = None
    output: str = "row"


class Record(NamedTuple):
    id: str
    state: str
    entry: str | None
    attempt: int
    ended: int
    is_past_expiry: bool
    has_expired_since: bool
    result: str | None


class Commit(NamedTuple):
    result: str
    input_states: list[str]


class Journal:
    """Line numbers give the order in which the producer saw the events."""

    def __init__(self, path: Path) -> None:
        self.submissions: dict[str, Submission] = {}
        self.effective_ids: dict[str, str] = {}
        self.repeats: list[tuple[str, str]] = []
        self.cancels: list[tuple[str, str]] = []
        self.endings: list[tuple[str, str]] = []
        self.ended_by_line: dict[str, int] = {}
        with path.open() as lines:
            for line, text in enumerate(lines):
                self._read(line, json.loads(text))

    def _read(self, line: int, event: list[Any]) -> None:
        match event:
            case ["submitting", jobs]:
                self.submissions.update((job["id"], parse_submission(line, job)) for job in jobs)
            case ["submitted", pairs]:
                self.effective_ids.update(pairs)
            case ["repeated", job, effective_id]:
                self.repeats.append((job, effective_id))
            case [kind, job, state]:
                if kind == "cancel":
                    self.cancels.append((job, state))
                if state in ENDINGS:
                    self.endings.append((job, state))
                    self.ended_by_line.setdefault(job, line)


def parse_submission(line: int, job: dict[str, Any]) -> Submission:
    return Submission(
        line,
        after=tuple(job.get("after", ())),
        allows_failures=job.get("allowFailures", False),
        name=next((f"{kind} {job[kind]}" for kind in ("unique", "debounce") if kind in job), None),
        failures=job["data"].get("failures", 0),
        is_fatal=job["data"].get("fatal", False),
        child=job["data"].get("child"),
        output=job["data"].get("output", "row"),
    )


def parse_record(fields: dict[str, Any]) -> Record:
    return Record(
        fields["id"],
        fields["state"],
        entry=fields["entry"] or None,
        attempt=fields["attempt"],
        ended=fields["ended"],
        is_past_expiry=bool(fields["expires"]) and fields["ended"] >= fields["expires"],
        has_expired_since=bool(fields["expires"]) and fields["ended"] < fields["expires"] <= time.time() * 1000,
        result=json.loads(as_map(fields["notes"] or []).get("result", "null")),
    )


class Stored:
    """`records` also has the aliases of merged submissions. Everything else is by effective id."""

    def __init__(self, drill: Drill, journal: Journal) -> None:
        self._drill = drill
        children = [each.child for each in journal.submissions.values() if each.child]
        self.records = dict(self._records([*journal.submissions, *children]))
        self.jobs = {record.id: record for record in self.records.values()}
        self.totals = as_map(drill.call("XINFO", "JOBS", STREAM))
        self.overwritten: set[str] = set()
        self.entries, self.letters = self._entries(STREAM), self._entries(DEAD_LETTERS)
        self.commits: dict[str, list[Commit]] = defaultdict(list)
        for first in range(0, drill.call("LLEN", COMMITS), PAGE):
            for job, *commit in map(json.loads, self._read("LRANGE", COMMITS, first, first + PAGE - 1)):
                self.commits[job].append(Commit(*commit))

    def _read(self, command: str, key: str, *arguments: str | int) -> Any:
        return json.loads(self._drill.call("EVAL_RO", AS_JSON, 1, key, command, *arguments))

    def _records(self, ids: list[str]) -> Iterator[tuple[str, Record]]:
        for first in range(0, len(ids), PAGE):
            page = ids[first : first + PAGE]
            for job, reply in zip(page, self._read("XJOB", STREAM, "NOTES", "IDS", len(page), *page), strict=True):
                if reply:
                    yield job, parse_record(as_map(reply))

    def _entries(self, stream: str) -> dict[str, list[str]]:
        entries, start = defaultdict(list), "-"
        while page := self._read("XRANGE", stream, start, "+", "COUNT", PAGE):
            for entry, fields in page:
                data = json.loads(as_map(fields)["data"])
                job = self.records[data["id"]].id if data["id"] in self.records else data["id"]
                entries[job].append(entry)
                if "duplicate" in data:
                    self.overwritten.add(job)
            start = f"({page[-1][0]}"
        return entries
