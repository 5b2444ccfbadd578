"""Each measurement is a generator with one sample per round, so that several systems can take turns."""

import contextlib
import time
from collections.abc import Callable, Generator
from typing import NamedTuple

from lib.driver import Failure

from workers.programs import IDLE_QUEUES, Process, Program
from workers.resp_stores import WeirStore
from workers.store import DATA, Store

POLL_SECONDS, STALL_SECONDS = 0.002, 30
WARM_UP_SECONDS = 0.7
BACKLOG_MIN, BACKLOG_MARGIN = 1000, 1.6
SHARING_WORKERS, BURST_JOBS, SLOW_JOBS = 10, 10_000, 100
IDLE_AFTER_SECONDS = 3

Samples = Generator[float, None, None]


class Subject(NamedTuple):
    store: Store
    program: Program
    seconds: int
    rate_guess: int
    """Sizes the first backlog."""

    @property
    def weir(self) -> WeirStore:
        assert isinstance(self.store, WeirStore)
        return self.store


class BacklogExhausted(Exception):
    """The worker ran out of jobs before the end of the measurement."""


def time_when(what: str, condition: Callable[[], bool], poll_seconds: float = POLL_SECONDS) -> float:
    deadline = time.monotonic() + STALL_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {what}")
        time.sleep(poll_seconds)
    return time.monotonic()


def warm_up(process: Process) -> None:
    time_when(f"{process.name} finishes a job", lambda: process.jobs() > 0)
    time.sleep(WARM_UP_SECONDS)


def rate(jobs: Callable[[], int], seconds: int) -> float:
    """Measures from one increase of the counter to another, because some programs finish thousands of jobs at once."""

    def next_increase() -> tuple[float, int]:
        before = jobs()
        return time_when("another job finishes", lambda: jobs() > before), jobs()

    began, first = next_increase()
    time.sleep(seconds)
    ended, last = next_increase()
    return (last - first) / (ended - began)


def with_backlog(subject: Subject, measure: Callable[[Process, Callable[[], int]], float]) -> Samples:
    """Sizes each backlog from the previous round, and repeats a round whose backlog was too small."""
    backlog = BACKLOG_MIN + round(subject.rate_guess * (WARM_UP_SECONDS + subject.seconds))

    def jobs() -> int:
        # A program may never report its last jobs.
        if (count := worker.jobs()) > backlog * 0.9 - BACKLOG_MIN / 2:
            raise BacklogExhausted
        return count

    while True:
        subject.store.fill(subject.program, backlog)
        try:
            with subject.program.running("worker") as worker:
                warm_up(worker)
                sample = measure(worker, jobs)
                backlog = BACKLOG_MIN + round(jobs() * BACKLOG_MARGIN)
        except BacklogExhausted:
            backlog *= 2
            continue
        finally:
            subject.store.clear()
        yield sample


def drain(subject: Subject) -> Samples:
    return with_backlog(subject, lambda _, jobs: rate(jobs, subject.seconds))


def throughput(subject: Subject, *roles: str) -> Samples:
    """Starts the roles in order, and measures the rate of the slowest."""

    def sample() -> float:
        with contextlib.ExitStack() as stack:
            processes = [stack.enter_context(subject.program.running(role)) for role in roles]
            for process in processes:
                warm_up(process)
            before = {process: process.jobs() for process in processes}
            return rate(lambda: min(process.jobs() - first for process, first in before.items()), subject.seconds)

    while True:
        result = sample()
        subject.store.clear()
        yield result


def add(subject: Subject) -> Samples:
    return throughput(subject, "producer")


def both(subject: Subject) -> Samples:
    return throughput(subject, "worker", "producer")


def bulk(subject: Subject) -> Samples:
    return throughput(subject, "bulk")


def handlers(subject: Subject) -> Samples:
    return throughput(subject, "handlers")


def idle(subject: Subject) -> Samples:
    """Percent of a core. An idle worker wakes only every few seconds, so each sample covers all rounds so far."""
    streams = " ".join(f"idle-{number}" for number in range(IDLE_QUEUES))
    with subject.program.running("idle") as worker:

        def clocks() -> tuple[float, float]:
            worker.check()
            # This is clock_getcpuclockid. The ticks in /proc are too coarse.
            return time.monotonic(), time.clock_gettime(~worker.process.pid << 3 | 2)

        time_when("all queues exist", lambda: subject.weir.call(f"EXISTS {streams}") == IDLE_QUEUES, 0.1)
        time.sleep(IDLE_AFTER_SECONDS)
        wall_before, cpu_before = clocks()
        while True:
            time.sleep(2 * subject.seconds)
            wall, cpu = clocks()
            yield 100 * (cpu - cpu_before) / (wall - wall_before)


def urgent(subject: Subject) -> Samples:
    """The longest time from sending an urgent job to its start, in milliseconds, while the worker drains a backlog."""

    def wait(worker: Process) -> float:
        before, began = worker.named_jobs(), time.monotonic()
        subject.weir.call(f"XADD load * data {DATA} name urgent priority 1")
        return time_when("the urgent job starts", lambda: worker.named_jobs() > before) - began

    def longest_wait(worker: Process, _: Callable[[], int]) -> float:
        waits: list[float] = []
        while sum(waits) < subject.seconds:
            waits.append(wait(worker))
        return max(waits) * 1000

    return with_backlog(subject, longest_wait)


def sharing(subject: Subject) -> Samples:
    """The time for slow jobs that follow a burst of empty ones, from the first one's start, divided by the ideal."""
    store = subject.weir

    def have_all_worked(workers: list[Process]) -> bool:
        store.append(SHARING_WORKERS * 10)
        return all(worker.jobs() for worker in workers)

    def sample() -> float:
        store.fill(subject.program, 0)
        with contextlib.ExitStack() as stack:
            workers = [stack.enter_context(subject.program.running("worker", n)) for n in range(SHARING_WORKERS)]
            time_when("all workers have had a job", lambda: have_all_worked(workers), 0.2)
            # With the pause, the buffers are still at their largest when the workers reach the slow jobs.
            store.call("XGROUP PAUSE load workers")
            store.append(BURST_JOBS)
            store.append(SLOW_JOBS, "name", "slow")
            store.call("XGROUP RESUME load workers")
            began = time_when("a slow job starts", lambda: any(worker.named_jobs() for worker in workers), 0.01)
            time_when("all slow jobs start", lambda: sum(worker.named_jobs() for worker in workers) >= SLOW_JOBS, 0.1)
            ended = time_when("all jobs are done", lambda: not store.call("XPENDING load workers")["pending"], 0.01)
        store.clear()
        return (ended - began) / (SLOW_JOBS / SHARING_WORKERS)

    while True:
        yield sample()
