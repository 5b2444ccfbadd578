"""The blocking operations on a queue's stream, which both kinds of queue and their workers share."""

import json
import math
import re
import secrets
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from ._connection import Argument, Command, Connection, as_map, log, text
from ._default_group import DefaultGroup
from ._entry import BYTES_MAX, DEFAULT_GROUP, Addition, size_of
from ._errors import QueueError, ServerError
from ._loading import warn_of_repeated_add
from ._schedules import Schedules
from ._scripts import CANCEL, MANAGE, SETUP, SETUP_WHEN_FULL, once
from ._submission import Submission
from ._transactions import OnCommit
from ._units import Duration, label, milliseconds
from ._url import parse_url

A = TypeVar("A", Addition, Submission)

BATCH_JOBS_MAX = 1000
NO_OVERLAP = 'ERR overlap="skip" needs Weir 0.1.4 on all nodes, and `weir upgrade finalize`; the schedule was not saved'


@dataclass(frozen=True)
class Counts:
    """The jobs of one group. `scheduled` and `dead` cover the whole queue."""

    waiting: int
    running: int
    retrying: int
    scheduled: int
    """Delayed and recurring jobs, and those that wait for other jobs."""
    dead: int


class Stream:
    def __init__(self, url: str, name: str, timeout: Duration) -> None:
        self.name = label("the queue's name", name)
        has_tag = re.match(r"[^{]*\{[^}]+\}", self.name)
        if not has_tag and "}" in self.name:
            raise ValueError('braces in the name of a queue must enclose a hash tag, as in "{shop}:orders"')
        prefix = self.name if has_tag else f"{{{self.name}}}"
        self.dead_letters, self.declared = f"{prefix}:dead", f"{prefix}:options"
        self.connection = Connection(parse_url(url), self.name)
        self.seconds = milliseconds("timeout", timeout, least=1) / 1000
        self.is_prepared = False
        self.groups: dict[str, Mapping[str, list[str]]] = {}
        self.default_group = DefaultGroup(self.name)
        self.on_commit: OnCommit | None = None
        self.address = url, self.name
        self.primary_check = -1, 0.0
        """The connection's turn and the time when records were last known to come from the primary."""

    @property
    def schedules(self) -> Schedules:
        # An attribute would form a cycle, and keep the sockets of a discarded queue open until the next collection.
        return Schedules(self.address, self.read)

    def call(self, *commands: Command) -> list[Any]:
        return self.connection.call(commands, self.seconds)

    def defers(self, request: Callable[[], object]) -> bool:
        """Whether the request will be sent when the current transaction commits, in order with the new jobs."""
        return self.on_commit is not None and self.on_commit.defers(request)

    def prepare(self) -> None:
        if not self.is_prepared:
            self.read_groups()

    def read_groups(self) -> Collection[str]:
        """This also prepares the stream."""
        filters = self._set_up(SETUP, self.name)
        self.default_group.learn({group: list(map(text, patterns)) for group, patterns in filters.items()})
        return filters

    def with_group(self, submission: Submission, may_wait: bool = True) -> Submission:
        """A handler must not wait, because it may be on the event loop."""
        if submission.has_group:
            return submission
        if self.default_group.is_outdated():
            if may_wait:
                self.read_groups()
            else:
                self.default_group.read_at = math.inf
                threading.Thread(target=self._refresh_groups, name="weir_groups", daemon=True).start()
        group = self.default_group.of(submission.name)
        return submission if group == DEFAULT_GROUP else submission.in_group(group)

    def _refresh_groups(self) -> None:
        try:
            self.read_groups()
        except QueueError:
            self.default_group.learn(self.default_group.existing)

    def prepare_group(self, group: str, policy: Mapping[str, list[str]]) -> dict[str, Any]:
        """Creates or updates a group, and returns the policy that is in force."""
        if not self.groups:
            self.schedules.check()
        self.groups[group] = policy
        arguments = f"{self.name}/{group}", group, json.dumps(policy)
        for script, mode in [(SETUP, []), (SETUP_WHEN_FULL, ["memory-full"])]:
            try:
                return self._set_up(script, *arguments, *mode)
            except ServerError as error:
                if error.code != "OOM":
                    raise
        return self._set_up(SETUP_WHEN_FULL, *arguments, "disk-full")

    def restore_groups(self) -> None:
        """Recreates all groups at once, so that a busy one misses no job."""
        for group, policy in list(self.groups.items()):
            self.prepare_group(group, policy)

    def _set_up(self, script: bytes, title: str, *arguments: str) -> dict[str, Any]:
        # The second command makes this a transaction. For a user without MULTI, commits would run unguarded.
        keys = [self.name, self.dead_letters, self.declared]
        (policy, warnings), _ = self.call(["EVAL", script, len(keys), *keys, *arguments], ["EXISTS", self.name])
        for warning in warnings:
            log.warning("%s: %s", title, text(warning))
        self.is_prepared = True
        return as_map(policy)

    def add(self, additions: Sequence[Addition]) -> list[str]:
        warn_of_repeated_add(self.name)
        ids: list[str] = []
        try:
            for batch in batches(additions):
                ids += self._add_batch(batch)
        except QueueError as error:
            if ids:
                error.add_note(f"The first {len(ids)} jobs were added.")
            raise
        return ids

    def _add_batch(self, batch: list[Addition]) -> list[str]:
        while True:
            self.prepare()
            replies = self.call(*(addition.command for addition in batch))
            if None not in replies:
                return [each.id if each.is_delayed else text(reply) for each, reply in zip(batch, replies, strict=True)]
            # The stream was deleted, along with its settings.
            self.is_prepared = False

    def schedule(self, command: Command) -> None:
        token = str(command[3])
        schedule_id = token.removeprefix("schedule:")
        self.schedules.declare(schedule_id)
        self.prepare()
        try:
            self.call(command)
        except ServerError as error:
            if command[5] == "NOOVERLAP" and re.search("^ERR syntax error| needs format level ", str(error)):
                raise ServerError(NO_OVERLAP) from error
            # A program that declares its schedules at each start must be able to drain a full server.
            if error.code != "OOM" or not any(each.id == schedule_id for each in self.schedules.search()):
                raise
            log.warning("%s: keeping %r unchanged: %s", self.name, token, error)

    def cancel(self, kind: str, timer_id: str | int) -> bool:
        timer_id = label("id", timer_id)
        if kind == "schedule":
            self.schedules.withdraw(timer_id)
        try:
            return bool(self.change(CANCEL, f"{kind}:{timer_id}")[0])
        except ServerError as error:
            # See cancel.lua. A guard that the user may not send has the same effect.
            if error.code == "NOGROUP" or "'xsettle'" in str(error):
                return False
            raise

    def read(self, *arguments: Argument) -> tuple[Any, bytes]:
        """Runs an operation of manage.lua that only reads. Returns its result, and its cursor or an empty one."""
        return self._evaluate(MANAGE, *arguments)

    def change(self, script: bytes, *arguments: Argument) -> tuple[Any, bytes]:
        """The same for a script that writes; see once.lua."""
        try:
            return self._evaluate(once(script), secrets.token_hex(12), *arguments)
        except ServerError as error:
            if error.code != "OOM":
                raise
        return self._evaluate(script, *arguments)

    def _evaluate(self, script: bytes, *arguments: Argument) -> tuple[Any, bytes]:
        keys = [self.name, self.dead_letters, self.declared]
        [(result, warnings, *cursor)] = self.call(["EVAL", script, len(keys), *keys, *arguments])
        for warning in warnings:
            log.warning("%s: %s", self.name, text(warning))
        return result, cursor[0] if cursor else b""

    def counts(self, group: str) -> Counts:
        # In this order, a job that is released between the requests is not missed.
        records = as_map(self.records_info(self.seconds) or [])
        counts = self.counts_without_held(group, self.seconds)
        return replace(counts, scheduled=counts.scheduled + records.get("scheduled", 0) + records.get("blocked", 0))

    def records_info(self, seconds: float, *arguments: Argument) -> Any:
        """Returns the reply of XINFO JOBS, or None for a missing stream, an older server or a user without access."""
        try:
            return self.connection.call([["XINFO", "JOBS", self.name, *arguments]], seconds)[0]
        except ServerError as error:
            if error.code not in ("ERR", "NOPERM"):
                raise
            return None

    def counts_without_held(self, group: str, seconds: float) -> Counts:
        name, call = self.name, self.connection.call
        totals: list[Command] = [["XSCHEDULE", "LEN", name], ["XLEN", self.dead_letters]]
        details: list[Command] = [["XPENDING", name, group], ["XINFO", "POLICY", name, group]]
        try:
            replies = call([*totals, *details, ["XINFO", "FLOW", name, group], ["XINFO", "GROUPS", name]], seconds)
        except ServerError as error:
            if error.code != "NOGROUP":
                raise
            scheduled, dead, length = call([*totals, ["XLEN", name]], seconds)
            return Counts(length, 0, 0, scheduled, dead)
        scheduled, dead, (pending, *_), policy, flow, groups = replies
        policy, flow = as_map(policy or []), as_map(flow)
        lag = next(each["lag"] for each in map(as_map, groups) if text(each["name"]) == group)
        waiting = flow["queued"] + flow["indexing"] if lag is None else lag
        retrying, exhausted = policy.get("waiting", 0), policy.get("exhausted", 0)
        # An exhausted job counts as running until the server has written its dead letter.
        abandoned = 0 if policy.get("deadletter") else exhausted
        return Counts(waiting, pending - retrying - abandoned, retrying, scheduled, dead + abandoned)


def batches(additions: Sequence[A]) -> Iterator[list[A]]:
    batch, size = [], 0
    for addition in additions:
        batch.append(addition)
        size += size_of(addition.command)
        if len(batch) == BATCH_JOBS_MAX or size > BYTES_MAX:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
