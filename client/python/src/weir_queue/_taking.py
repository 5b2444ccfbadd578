"""Takes jobs for a worker's free slots, and starts them."""

import contextlib
import math
import re
import secrets
import time
from typing import Any

from ._admission import Admission
from ._attempt import RETURNED, Attempt, Result
from ._connection import SOCKET_SECONDS, Command, as_map, log
from ._errors import QueueError, ServerError, UnavailableError
from ._executor import Executor
from ._group import Group, is_removal
from ._held import TICK_SECONDS, HeldJobs
from ._interrupt import Interrupt, Interrupted
from ._job import Job
from ._leases import Leases
from ._options import Definition
from ._suspects import gate

BLOCK_SECONDS = 1.0
# This is less than SOCKET_SECONDS, so a silent node is noticed as soon as by any other request.
IDLE_BLOCK_SECONDS = 3.0
SUSPECT_POLL_SECONDS = 0.25
OLD_SERVER_SECONDS = 60
POLICY_SECONDS = 1.0
# Each cancelled handler that does not return keeps a thread or a task. A higher `concurrency` raises this limit.
ABANDONED_MAX = 100
# How an older release rejects RETRIES, and how a cluster or a shard at a lower level does.
LACKS_RETRIES = re.compile("^ERR syntax error|format level 10")


class Taker:
    def __init__(
        self, definition: Definition, group: Group, held: HeldJobs, leases: Leases, executor: Executor
    ) -> None:
        self.definition, self.group, self.held, self.leases, self.executor = definition, group, held, leases, executor
        self.admission = Admission(definition)
        self.token = secrets.token_hex(8)
        self.is_in_doubt = False
        """Whether a lost reply may have delivered jobs under the token."""
        self.is_taking = True
        self.is_suspended = False
        self.interrupt: Interrupt | None = None
        self.is_idle = False
        """Whether the last take waited in vain, in a group without retries."""
        self.count_max = definition.processes or definition.concurrency
        self.stuck_at = math.inf
        self.poll_suspects_at = 0.0
        self.old_server_until = 0.0
        self.lacks_retries_until = 0.0
        self.retry_options: Command = ["RETRIES", "ALTERNATE"]
        if definition.concurrency > 1 and not definition.processes:
            self.retry_options = [*self.retry_options, "TOGETHER", definition.concurrency]
        self.read_policy_at = time.monotonic() + POLICY_SECONDS

    def take(self) -> None:
        is_stopping = self.definition.stop_requested
        if is_stopping and not self.is_in_doubt:
            self.is_taking = False
            self.held.closed.wait()
            return
        self.held.has_room.clear()
        block_seconds = min(IDLE_BLOCK_SECONDS if self.is_idle else BLOCK_SECONDS, self.group.lease / 4)
        with contextlib.suppress(Interrupted):  # The next step repeats the take, which ends the blocked one.
            self._take(0 if is_stopping else block_seconds)

    def _take(self, block_seconds: float) -> None:
        if self._may_take() and (count := min(self.held.free_slots(self.executor.slots()), self.count_max)) > 0:
            self._take_for_slots(count, block_seconds)
        else:
            self.held.has_room.wait(TICK_SECONDS)

    def _take_for_slots(self, count: int, block_seconds: float) -> None:
        block_ms, now = max(1, math.ceil(1000 * block_seconds)), time.monotonic()
        if now < self.old_server_until:
            self._request(count, ["BLOCK", block_ms])
        elif self.definition.processes:
            self._request(count, ["BLOCK", block_ms, "SUSPECTS", count])
        elif now < self.poll_suspects_at:
            self._request(count, ["BLOCK", block_ms, "SUSPECTS", 0])
        else:
            self._poll_suspects(count)

    def _may_take(self) -> bool:
        """Raises an error if too many cancelled handlers keep running for a whole lease."""
        if self.is_suspended:
            return False
        if (hung := self.held.abandoned_calls()) <= max(ABANDONED_MAX, self.definition.concurrency):
            self.stuck_at = math.inf
            return True
        self.stuck_at = min(self.stuck_at, time.monotonic() + self.group.lease)
        if time.monotonic() >= self.stuck_at:
            raise QueueError(
                f"{self.group.title}: {hung} cancelled handlers have not returned, so the worker must restart; "
                "give their calls a time limit, or set processes so that a timeout kills them"
            )
        return False

    def _poll_suspects(self, count: int) -> None:
        """These requests do not block, because that would keep the turn from the other workers, or miss it."""
        if not (room := gate.reserve(self.held.has_room)):
            if not self._request(count, ["SUSPECTS", 0]):
                self.held.has_room.wait(TICK_SECONDS)
            return
        try:
            jobs = self._request(count, ["SUSPECTS", min(room, count)])
        finally:
            gate.unreserve()
        if len(jobs) < count and not any(job.get("suspect") for job in jobs):
            self.poll_suspects_at = time.monotonic() + SUSPECT_POLL_SECONDS

    def _request(self, count: int, options: Command) -> list[dict[str, Any]]:
        take: Command = ["XTAKE", *self.group.words, self.group.consumer, "COUNT", count, "TOKEN", self.token, *options]
        sent, self.is_in_doubt = time.monotonic(), True
        # A job must know whether this is its last attempt, and an operator may have changed that limit.
        lookup: list[Command] = [["XINFO", "POLICY", *self.group.words]] if sent >= self.read_policy_at else []
        interrupt = self.interrupt if self.is_idle else None
        self.is_idle = False
        reply, *policies = self._send(take, lookup, interrupt)
        self.is_in_doubt = False
        if policies and isinstance(policies[0], list):
            self.group.update(as_map(policies[0]))
            if reply:
                self.read_policy_at = sent + POLICY_SECONDS
            elif not self.group.has_retries:
                # An idle worker reads the policy with each take, which saves it the request for suspects.
                self.poll_suspects_at = time.monotonic() + SUSPECT_POLL_SECONDS
        if isinstance(reply, ServerError):
            self._recover(reply, options)
            return []
        if jobs := [as_map(job) for job in reply or []]:
            self._accept(jobs, sent)
        self.is_idle = not jobs and "BLOCK" in options and not self.group.has_retries
        return jobs

    def _send(self, take: Command, lookup: list[Command], interrupt: Interrupt | None) -> list[Any]:
        """Asks for the rules for retries of format level 10. If the server lacks them, repeats the take without."""
        if time.monotonic() >= self.lacks_retries_until:
            tasks = self.admission.named_tasks()
            options = self.retry_options if tasks is None else [*self.retry_options, "TASKS", len(tasks), *tasks]
            try:
                replies = self.group.send([[*take, *options], *lookup], SOCKET_SECONDS, interrupt)
                if not (isinstance(replies[0], ServerError) and LACKS_RETRIES.search(str(replies[0]))):
                    self.admission.has_level_10 = True
                    return replies
            except UnavailableError as error:
                if not LACKS_RETRIES.search(str(error)):
                    raise
            self.admission.has_level_10 = False
            self.lacks_retries_until = time.monotonic() + OLD_SERVER_SECONDS
        return self.group.send([take, *lookup], SOCKET_SECONDS, interrupt)

    def _recover(self, error: ServerError, options: Command) -> None:
        if is_removal(error):
            log.warning("%s: setting the group up again after: %s", self.group.title, error)
            self.definition.stream.restore_groups()
        elif error.code == "ERR" and "SUSPECTS" in options:
            if not self.old_server_until and not self.definition.processes:
                log.warning(
                    "%s: the server cannot keep suspects apart, so a job that crashes this process can take others "
                    "with it; upgrade the server and run `weir upgrade finalize`, or set processes",
                    self.group.title,
                )
            self.old_server_until = time.monotonic() + OLD_SERVER_SECONDS
        else:
            raise error

    def _accept(self, jobs: list[dict[str, Any]], sent: float) -> None:
        lease = self.group.lease = jobs[0]["lease"] / 1000
        attempts = [Attempt(Job(self.definition.stream, job), job["receipt"], lease, sent) for job in jobs]
        if time.monotonic() - sent > lease / 2:
            # Others may have these jobs by now. A slow link also needs smaller replies.
            self.is_in_doubt, self.count_max = True, (len(jobs) + 1) // 2
            lost = self.leases.extend(attempts)
            self.is_in_doubt, attempts = False, [attempt for attempt in attempts if attempt not in lost]
        else:
            self.count_max += 1
        self.token = secrets.token_hex(8)
        for attempt in attempts:
            attempt.result = self._admit(attempt)
        self._start(attempts)

    def _start(self, attempts: list[Attempt]) -> None:
        for attempt in (admitted := [each for each in attempts if not each.result]):
            attempt.start_span(self.definition.group)
        self.held.add(attempts)
        self.executor.start(admitted)

    def _admit(self, attempt: Attempt) -> Result | None:
        """Returns the result of an attempt that must not run."""
        job, is_suspect = attempt.job, bool(attempt.job._reply.get("suspect"))
        is_stopping = self.definition.stop_requested or self.held.closed.is_set()
        result = RETURNED if is_stopping else self.admission.check(attempt, is_suspect, self.group.attempts_max)
        if result and result.action == "SILENT" and "suspect" in job._reply:
            # A server that marks suspects can also give this job's share of the rate to another.
            result = result._replace(action="UNSTARTED")
        return result
