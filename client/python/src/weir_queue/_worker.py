"""Takes, renews and settles the jobs of one group. Each has its own thread, so no handler can delay it."""

import contextlib
import os
import secrets
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._attempt import DONE, RETURNED, Attempt, Result, result_of
from ._connection import SOCKET_SECONDS, Backoff, Command, as_map, checked, log
from ._entry import BYTES_MAX
from ._errors import QueueError, ServerError, UnavailableError
from ._executor import Executor
from ._job import Job
from ._options import Definition

TICK_SECONDS = 0.05
BLOCK_SECONDS = 1.0
# Frequent renewals notice a lost lease early, and survive an operator who shortens it.
RENEW_SECONDS = 1.0
CLEANUP_SECONDS = 2.0
PIPELINE_COMMANDS_MAX = 1000
# Refused commits share one warning, until none has been refused for this long.
FULL_QUIET_SECONDS = 60
OUTCOMES = {"DONE": "done", "FAIL": "failed", "FATAL": "failed", "SILENT": "returned"}


@dataclass(frozen=True)
class Summary:
    """The attempts of one run."""

    done: int = 0
    failed: int = 0
    returned: int = 0
    """Given back without spending an attempt, as by `RetryAfter` or a shutdown."""
    lost: int = 0
    """The server rejected the result as late, or never confirmed it."""


class Worker:
    def __init__(self, definition: Definition, policy: dict[str, Any]) -> None:
        self.definition, self.stream = definition, definition.stream
        self.lease: float = policy["ackwait"] / 1000
        self.attempts_max: int = policy["maxdeliver"]
        self.group: Command = [self.stream.name, definition.group]
        self.consumer = f"{socket.gethostname()}-{os.getpid()}-{secrets.token_hex(4)}"
        self.executor = Executor(definition, self._handler_ended)
        self.token = secrets.token_hex(8)
        self.is_in_doubt = False
        """Whether a lost reply may have delivered jobs under the token."""
        self.is_taking = True
        self.count_max = definition.concurrency
        self.warn_full_at = 0.0
        self.failure: Exception | None = None
        self.outcomes: Counter[str] = Counter()
        self.has_room, self.has_results, self.closed = threading.Event(), threading.Event(), threading.Event()

        self.lock = threading.Lock()
        self.held: set[Attempt] = set()
        """The attempts that are not settled."""
        self.active: set[Attempt] = set()
        """Those that use a slot, because they have no result yet or are committing writes."""
        self.running: set[Attempt] = set()
        """The attempts whose handlers have not returned, even if they were cancelled."""

    def start(self) -> None:
        log.info("%s: started with concurrency %d", self.definition.title, self.definition.concurrency)
        for step in (self._take, self._settle, self._renew, self._watch):
            threading.Thread(target=self._repeat, args=[step], name=f"weir{step.__name__}", daemon=True).start()

    def return_jobs(self) -> None:
        result = Result("SILENT", "Shutdown: the worker stopped before the job was finished")
        for attempt in self._held():
            attempt.settle_at, attempt.may_wait_for_room = 0, False
            self._cancel(attempt, result, CLEANUP_SECONDS)

    def close(self) -> None:
        self.closed.set()
        self.has_results.set()
        self.executor.close()
        if unsettled := len(self.held):
            self.outcomes["lost"] += unsettled
            log.warning("%s: %d results are not confirmed, so those jobs may run again", self.definition.title, unsettled)
        elif not self.is_taking:
            with contextlib.suppress(QueueError):
                self.stream.connection.send([["XGROUP", "DELCONSUMER", *self.group, self.consumer]])

    def _repeat(self, step: Callable[[], None]) -> None:
        backoff = Backoff()
        while not self.closed.is_set():
            try:
                step()
                backoff = Backoff()
            except Exception as error:  # noqa: BLE001 - The runner stops, and raises it.
                is_full = isinstance(error, ServerError) and error.code == "OOM"
                if not is_full and not isinstance(error, UnavailableError):
                    self.failure = self.failure or error
                backoff.wait(error)

    def _held(self) -> list[Attempt]:
        with self.lock:
            return list(self.held)

    def _free_slots(self) -> int:
        """Cancelled handlers and unconfirmed results use no slot, until there are as many of them as slots."""
        slots = self.definition.concurrency
        return min(slots - len(self.active), 2 * slots - len(self.running), 2 * slots - len(self.held))

    def _take(self) -> None:
        is_stopping = self.definition.stop_requested
        if is_stopping and not self.is_in_doubt:
            self.is_taking = False
            self.closed.wait()
            return
        self.has_room.clear()
        if (count := min(self._free_slots(), self.count_max)) <= 0:
            if self.running and not self.held:
                raise UnavailableError(f"{self.definition.title}: no job can start until a cancelled handler returns")
            self.has_room.wait(TICK_SECONDS)
            return
        block_ms = 1 if is_stopping else max(1, int(1000 * min(BLOCK_SECONDS, self.lease / 4)))
        take: Command = ["XTAKE", *self.group, self.consumer, "COUNT", count, "BLOCK", block_ms, "TOKEN", self.token]
        sent, self.is_in_doubt = time.monotonic(), True
        [reply] = self.stream.connection.send([take])
        self.is_in_doubt = False
        if isinstance(reply, ServerError):
            if not is_removal(reply):
                raise reply
            log.warning("%s: setting the group up again after: %s", self.definition.title, reply)
            self.stream.restore_groups()
        elif reply:
            self._accept([as_map(job) for job in reply], sent)

    def _accept(self, jobs: list[dict[str, Any]], sent: float) -> None:
        self.lease = jobs[0]["lease"] / 1000
        attempts = [Attempt(Job(self.stream, job), job["receipt"], self.lease, sent) for job in jobs]
        if time.monotonic() - sent > self.lease / 2:
            # Others may have these jobs by now. A slow link also needs smaller replies.
            self.is_in_doubt, self.count_max = True, (len(jobs) + 1) // 2
            lost = self._extend(attempts)
            self.is_in_doubt, attempts = False, [attempt for attempt in attempts if attempt not in lost]
        else:
            self.count_max += 1
        self.token = secrets.token_hex(8)
        with self.lock:
            self.held.update(attempts)
            self.active.update(attempts)
        if self.definition.stop_requested or self.closed.is_set():
            for attempt in attempts:
                self._finish(attempt, RETURNED)
        else:
            self.running.update(attempts)
            self.executor.start(attempts, len(self.running))

    def _handler_ended(self, attempt: Attempt, error: BaseException | None) -> None:
        self.running.discard(attempt)
        result = result_of(error)
        if self._finish(attempt, result) and result.action in ("FAIL", "FATAL"):
            log.warning("%s: %r failed", self.definition.title, attempt.job, exc_info=error)

    def _finish(self, attempt: Attempt, result: Result, settle_at: float = 0) -> bool:
        """The first result wins, so a handler that returns early because it was cancelled does not finish its job."""
        with self.lock:
            if attempt.result:
                return False
            attempt.job._is_over, attempt.settle_at, attempt.result = True, settle_at, result
            if not attempt.has_commit():
                self.active.discard(attempt)
        self.has_results.set()
        self.has_room.set()
        return True

    def _cancel(self, attempt: Attempt, result: Result, seconds: float = 0) -> None:
        """The worker keeps the job until its handler returns, but for at most `seconds`."""
        if self._finish(attempt, result, time.monotonic() + seconds):
            log.warning("%s: cancelled %r: %s", self.definition.title, attempt.job, result.error)
            self.executor.cancel(attempt)

    def _watch(self) -> None:
        self.closed.wait(TICK_SECONDS)
        now = time.monotonic()
        for attempt in self._held():
            if now >= attempt.timeout_at:
                # Later jobs of a key should not overtake a handler that is still running.
                result = Result("FAIL", f"Timeout: the handler took over {self.definition.timeout:g}s")
                self._cancel(attempt, result, attempt.lease if attempt.job.key else 0)
            elif now >= attempt.renewed_at + attempt.lease:
                self._cancel(attempt, Result("FAIL", "LeaseLost: the worker could not renew the lease in time"))

    def _renew(self) -> None:
        self.closed.wait(TICK_SECONDS)
        now, attempts = time.monotonic(), self._held()
        if any(now >= attempt.renewed_at + min(RENEW_SECONDS, attempt.lease / 3) for attempt in attempts):
            for attempt in self._extend(attempts):
                # A full server may refuse a commit before it checks the guard.
                attempt.may_wait_for_room = False
                self._cancel(attempt, Result("FAIL", "LeaseLost: the server has taken the job back"))

    def _extend(self, attempts: list[Attempt]) -> set[Attempt]:
        """Renews leases, and returns the attempts that have lost theirs."""
        sent, commands = time.monotonic(), [self._xsettle(["RENEW"], attempts), ["XINFO", "POLICY", *self.group]]
        # A silent node must leave time to try another.
        reply, info = self.stream.connection.send(commands, min(SOCKET_SECONDS, max(1, self.lease / 3)))
        are_live, policy = accepted(reply, len(attempts)), as_map(info) if isinstance(info, list) else {}
        # An operator may have changed the lease.
        limits = [policy[name] / 1000 for name in ("ackwait", "consumerttl") if policy.get(name)]
        for attempt in attempts:
            attempt.renewed_at, attempt.lease = sent, min(limits, default=self.lease)
        return {attempt for attempt, is_live in zip(attempts, are_live, strict=True) if not is_live}

    def _settle(self) -> None:
        self.has_results.clear()
        plain: dict[Result, list[Attempt]] = {}
        commits: list[Attempt] = []
        transactions: list[Command] = []
        size, now = 0, time.monotonic()
        for attempt in sorted(self._held(), key=lambda attempt: (attempt.commit_at, attempt.job.fence)):
            if len(plain) + len(transactions) >= PIPELINE_COMMANDS_MAX or size >= BYTES_MAX:
                break
            if attempt.result is None or (attempt in self.running and now < attempt.settle_at):
                continue
            if attempt.may_wait_for_room and now < attempt.commit_at:
                continue
            if attempt.has_commit():
                commits.append(attempt)
                transactions += [["MULTI"], self._xsettle(["GUARD", "DONE"], [attempt]), *attempt.job._writes, ["EXEC"]]
                size += attempt.job._written_bytes
            else:
                plain.setdefault(attempt.result, []).append(attempt)
        if not plain and not commits:
            self.has_results.wait(TICK_SECONDS)
            return
        settlements = [self._xsettle(result.arguments(), attempts) for result, attempts in plain.items()]
        # The log says when a job has had its last attempt, and an operator may have changed that limit.
        lookup = [["XINFO", "POLICY", *self.group]] if any(result.action == "FAIL" for result in plain) else []
        received = self.stream.connection.send([*settlements, *transactions, *lookup])
        if lookup and isinstance(received[-1], list):
            self.attempts_max = as_map(received[-1])["maxdeliver"]
        replies = iter(received)
        for result, attempts in plain.items():
            for attempt, is_accepted in zip(attempts, accepted(next(replies), len(attempts)), strict=True):
                self._release(attempt, result, is_accepted)
        for attempt in commits:
            self._committed(attempt, [next(replies) for _ in range(len(attempt.job._writes) + 3)])
        self.has_room.set()

    def _committed(self, attempt: Attempt, replies: list[Any]) -> None:
        error = next((reply for reply in replies if isinstance(reply, ServerError)), None)
        if error is None or error.code in ("SETTLED", "STALE"):
            self._release(attempt, DONE, error is None or error.code == "SETTLED")
            return
        if error.code == "OOM" and attempt.may_wait_for_room:
            attempt.postpone_commit()
            self._warn_full(error)
            return
        log.warning("%s: cannot commit the writes of %r: %r", self.definition.title, attempt.job, str(error))
        # A full server is not the job's fault. Either result is stale if an earlier try has committed.
        attempt.result = Result("SILENT" if error.code == "OOM" else "FAIL", f"CommitFailed: {error}")

    def _warn_full(self, error: ServerError) -> None:
        if time.monotonic() >= self.warn_full_at:
            message = "%s: the server is full; keeping finished jobs and repeating their commits until it has room: %s"
            log.warning(message, self.definition.title, error)
        self.warn_full_at = time.monotonic() + FULL_QUIET_SECONDS

    def _release(self, attempt: Attempt, result: Result, is_accepted: bool) -> None:
        if not is_accepted and not attempt.job.cancelled.is_set():
            log.warning("%s: the result of %r came too late, and was discarded", self.definition.title, attempt.job)
        is_last = result.action == "FAIL" and attempt.job.attempt == self.attempts_max
        if is_accepted and (is_last or result.action == "FATAL"):
            log.error("%s: giving up on %r; `weir dlq list` shows dead jobs", self.definition.title, attempt.job)
        with self.lock:
            self.outcomes[OUTCOMES[result.action] if is_accepted else "lost"] += 1
            self.held.discard(attempt)
            self.active.discard(attempt)

    def _xsettle(self, action: Command, attempts: list[Attempt]) -> Command:
        return ["XSETTLE", *self.group, *action, "RECEIPTS", len(attempts), *(each.receipt for each in attempts)]


def is_removal(error: ServerError) -> bool:
    """Whether the group or its policy no longer exists."""
    return error.code == "NOGROUP" or "needs a group with ACKWAIT" in str(error)


def accepted(reply: Any, count: int) -> list[bool]:
    """Returns for each receipt of an XSETTLE whether it was valid."""
    if isinstance(reply, ServerError) and is_removal(reply):
        return [False] * count
    return [word != b"stale" for word in checked([reply])[0]]
