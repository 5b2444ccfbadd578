"""Runs a worker's handlers in child processes. One thread per child passes it jobs, and replaces it when it ends."""

import contextlib
import math
import queue
import signal
import threading
import time
from collections.abc import Callable

from ._attempt import RETURNED, Attempt, Result
from ._child import Reply, Request
from ._connection import WARN_EVERY_SECONDS, log
from ._errors import QueueError
from ._executor import KILL_SECONDS
from ._fork_server import Child, ForkServer
from ._held import TICK_SECONDS, HeldJobs
from ._hooks import STOP_SECONDS
from ._options import Definition

# If this many children in a row end before their first job, the program cannot run in a child.
EARLY_ENDS_MAX = 3


class Children:
    can_kill = True

    def __init__(
        self, definition: Definition, forks: ForkServer, held: HeldJobs, fail: Callable[[Exception], None]
    ) -> None:
        self.definition, self.forks, self.held, self.fail = definition, forks, held, fail
        self.inbox: queue.SimpleQueue[Attempt | None] = queue.SimpleQueue()
        self.ready: set[Child] = set()
        self.is_closed = False
        self.threads = [
            threading.Thread(target=self._keep_child, name="weir_children", daemon=True)
            for _ in range(definition.processes)
        ]
        for thread in self.threads:
            thread.start()

    def slots(self) -> int:
        return len(self.ready)

    def start(self, attempts: list[Attempt]) -> None:
        for attempt in attempts:
            self.inbox.put(attempt)

    def cancel(self, attempt: Attempt) -> None:
        """The child's thread notices that by itself."""

    def is_held_up(self, attempt: Attempt) -> bool:
        return False

    def rivals(self, has_timeouts: bool) -> int:
        return 0

    def close(self) -> None:
        for _ in self.threads:
            self.inbox.put(None)
        deadline = time.monotonic() + STOP_SECONDS
        for thread in self.threads:
            thread.join(deadline - time.monotonic())
        # The fork server now kills the children that are left.
        self.is_closed = True

    def _keep_child(self) -> None:
        early_ends = 0
        try:
            while not self.held.closed.is_set():
                child = self.forks.start()
                self._await_start(child)
                ending = self._use(child)
                early_ends = early_ends + 1 if ending else 0
                if early_ends >= EARLY_ENDS_MAX:
                    raise self._start_error(f"check on_start: it {ending}")
                if self.definition.stop_requested and self.inbox.empty():
                    break
        except Exception as error:  # noqa: BLE001
            if not self.is_closed:
                self.fail(error)
        # The run is stopping, and no child may be left for these jobs.
        while not self.held.closed.is_set() and (attempt := self.inbox.get()):
            self._end_call(attempt, RETURNED)

    def _end_call(self, lead: Attempt, result: Result) -> None:
        for attempt in lead.members:
            attempt.was_cut_short = True
            if self.held.ended(attempt, result):
                log.warning("%s: %r failed: %s", self.definition.title, attempt.job, result.error)

    def _start_error(self, cause: str) -> QueueError:
        return QueueError(f"{self.definition.title}: a child process failed to start; {cause}")

    def _await_start(self, child: Child) -> None:
        try:
            while not child.pipe.poll(WARN_EVERY_SECONDS):
                log.warning("%s: the child process %d has not finished on_start yet", self.definition.title, child.pid)
            error = child.pipe.recv()
        except EOFError, OSError:
            steps = "the program's imports and on_start" if self.definition.start_method == "spawn" else "on_start"
            error = f"check {steps}: it {describe_exit(self.forks.end(child))}"
        if error:
            raise self._start_error(error)
        self.ready.add(child)
        self.held.has_room.set()

    def _use(self, child: Child) -> str | None:
        """Returns when the child has ended. If it has died before its first job, the result says how."""
        jobs = 0
        while child in self.ready and (attempt := self.inbox.get()):
            if is_cancelled(attempt):
                self._end_call(attempt, RETURNED)
                continue
            if not hand_over(child, attempt):
                # The child has died of something that its start or an earlier job left behind.
                attempt.set_deadline(math.inf)
                self.inbox.put(attempt)
                ending = self._end(child)
                log.warning("%s: an idle child process %s", self.definition.title, ending)
                return None if jobs else ending
            if not (reply := await_reply(child, attempt)):
                if is_cancelled(attempt):
                    self._interrupt(child, attempt)
                error = f"Crashed: the child process {self._end(child)}"
                self._end_call(attempt, Result("FAIL", error, together=len(attempt.members)))
                return None
            jobs += len(reply.outcomes)
            if jobs >= self.definition.child_jobs_max or reply.resident_bytes > self.definition.child_bytes_max:
                self.ready.discard(child)
            if reply.stop_requested:
                self.definition.stop_requested = True
            for each, outcome in zip(attempt.members, reply.outcomes, strict=True):
                job = each.job
                result, job._writes, job._written_bytes, job._result, job._repairs, job._is_reported = outcome
                self.held.ended(each, result)
        with contextlib.suppress(OSError):
            child.pipe.send(None)
            child.pipe.poll(STOP_SECONDS)
        self._end(child)
        return None

    def _interrupt(self, child: Child, attempt: Attempt) -> None:
        """Lets the handler clean up, and the child stop. An interruption can leave any state behind, so it gets no other job."""
        self.ready.discard(child)
        deadline = time.monotonic() + KILL_SECONDS
        with contextlib.suppress(EOFError, OSError):
            # A write to a dead child raises SIGPIPE, which the program may not ignore.
            has_replied = False
            while child.pipe.poll() and not has_replied:
                has_replied = isinstance(child.pipe.recv(), Reply)
            child.pipe.send(None if has_replied else set(range(len(attempt.members))))
            while (seconds := deadline - time.monotonic()) > 0 and child.pipe.poll(seconds):
                if isinstance(child.pipe.recv(), Reply):
                    child.pipe.send(None)

    def _end(self, child: Child) -> str:
        self.ready.discard(child)
        return describe_exit(self.forks.end(child))


def hand_over(child: Child, attempt: Attempt) -> bool:
    """Returns False if the child has died before it began the job."""
    attempt.start_timeout()
    try:
        # A write to a dead child raises SIGPIPE, which the program may not ignore.
        if child.pipe.poll():
            return False
        jobs = [each.job._reply for each in attempt.members]
        child.pipe.send(Request(jobs, attempt.job.is_last_attempt, attempt.span.export()))
        receive(child, attempt)
    except EOFError, OSError:
        return False
    return True


def await_reply(child: Child, attempt: Attempt) -> Reply | None:
    """Returns None if the child has crashed, or the attempt was cancelled."""
    try:
        return receive(child, attempt)
    except EOFError, OSError:
        return None


def receive(child: Child, attempt: Attempt) -> Reply | None:
    members, announced = attempt.members, set[int]()
    while not is_cancelled(attempt):
        if child.pipe.poll(TICK_SECONDS):
            message: Reply | dict[int, dict[str, bytes]] | None = child.pipe.recv()
            if not isinstance(message, dict):
                return message
            for index, notes in message.items():
                members[index].job._notes = notes
        cancelled = {index for index, each in enumerate(members) if each.job._is_cancelled()} - announced
        if cancelled and not is_cancelled(attempt) and not child.pipe.poll():
            child.pipe.send(cancelled)
            announced |= cancelled
    return None


def is_cancelled(lead: Attempt) -> bool:
    """A batch continues while any of its jobs can still succeed."""
    return all(each.result for each in lead.members)


def describe_exit(code: int) -> str:
    if code >= 0:
        return f"exited with status {code}"
    return "was killed by " + next((each.name for each in signal.Signals if each == -code), f"signal {-code}")
