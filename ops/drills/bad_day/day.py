"""The events of the day, in order."""

import contextlib
import math
import signal
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from lib.driver import Failure, progress
from lib.testbed import kill, wait_until
from local_cluster import Node

from .application import SHARES
from .flows import Flows
from .healthy import COUNTER
from .plan import (
    COUNTERS_PER_KEY,
    GROUP,
    HEALTHY_QUEUE,
    KEYS,
    MB,
    QUEUE,
    STUCK_EVERY,
    STUCK_KEY,
    Check,
    Plan,
    megabytes,
)
from .rig import STALL_SECONDS, Rig

# With a backlog of ten times maxmemory, this many dead letters do not fit into memory.
DEAD_SHARE = 0.11
EARLY_REPLAY_SECONDS_MAX = 30
LEFTOVER_BYTES_MAX = MB
# A group keeps its last settled receipts for the hour that it has promised, even after its window is shortened.
# Block files of that size can stay too, because a node takes no snapshot that writes more than it frees.
RECEIPTS_MAX, RECEIPT_BYTES = 250_000, 16
# The id and the state of an ended job stay this long, whatever JOBS-DURATION is.
RECORD_SECONDS_MIN = 100


class Day(Rig):
    def __init__(self, plan: Plan, directory: Path, stack: contextlib.ExitStack) -> None:
        super().__init__(plan, directory, stack)
        self.accepted = 0
        self.workers: list[Node] = []
        self.killed_at = self.elected_at = 0.0
        self.baseline: dict[str, int] = {}
        self.checks: list[Check] = []
        self.flows = Flows(self)

    def run(self) -> list[Check]:
        flow_steps = {
            "documents are submitted, behind postponed jobs and unknown tasks": self.flows.submit,
            "their flows run, and some die": self.flows.run_with_failures,
            "the dead flows are replayed": self.repair_flows,
        }
        steps = {
            "a quiet start": self.start_quietly,
            "a backlog builds up": self.add_backlog,
            "all handlers fail, and a customer is stuck": self.fail,
            "the letters are replayed too early": self.replay_too_early,
            "the leader restarts": self.restart_leader,
            "the handlers heal": self.heal,
            "the customer is resumed, and the letters are replayed": self.recover,
            "the commits are counted": self.count_commits,
            **({"the records expire": self.expire_records} if self.plan.record_seconds else {}),
            **({} if self.plan.volume_mb else flow_steps),
            "the nodes return to their baseline": self.calm_down,
        }
        times = []
        for name, step in steps.items():
            progress(name)
            began = time.monotonic()
            step()
            times.append(Check(f"step: {name}", round(time.monotonic() - began), "s"))
        return times + self.checks

    def start_quietly(self) -> None:
        setup = None if self.plan.volume_mb else self.application.worker("python", drain=True)
        wait_until("Prometheus scrapes every node", self.prometheus.is_scraping, [self.prometheus.node])
        wait_until("the alerts of the start clear", lambda: self.prometheus.alerts("pending", "firing") <= self.alerts.ignored)
        if setup:
            self.wait_for_exit(setup)
        self.wait("the healthy queue works", lambda: bool(self.healthy.waits))
        self.baseline = self.memory

    def add_backlog(self) -> None:
        for language, end in [("python", round(self.plan.jobs * SHARES["python"])), ("typescript", self.plan.jobs)]:
            producer = self.application.producer(language, self.accepted, end)
            self.wait_for_exit(producer)
            self.accepted = int(producer.out_path.read_text())
            if self.accepted < end and not self.plan.volume_mb:
                raise Failure(f"only {self.accepted:,} of {self.plan.jobs:,} jobs were accepted\n{producer.tail()}")
        if self.plan.record_seconds:
            self.call("XCFGSET", QUEUE, "JOBS-DURATION", self.plan.record_seconds)
        self.expect("WeirLagHigh", "WeirQueueStalled", *(["WeirDiskFull"] if self.plan.volume_mb else []))

    def fail(self) -> None:
        self.workers = [self.application.worker(language) for language in SHARES]
        self.wait("jobs fail", lambda: self.counts.retrying > 0)
        self.call("XGROUP", "PAUSE", QUEUE, GROUP, "KEY", STUCK_KEY)
        # On a full disk, a job may have to wait for room for its letter. It then counts as running, and holds its key.
        doomed = min(self.accepted * DEAD_SHARE, KEYS / 2 if self.plan.volume_mb else math.inf)
        self.wait("jobs die", lambda: self.counts.dead + self.counts.running >= doomed)
        self.expect("WeirJobsFailing", "WeirDeadLetters", "WeirQueuePaused")

    def replay_too_early(self) -> None:
        """The operator interrupts a long replay. At the workers' pace, it could last until the whole backlog is dead."""
        oldest = self.oldest_letter()
        replay = self.start_replay()
        self.wait("letters are replayed", lambda: self.oldest_letter() != oldest)
        end = time.monotonic() + min(self.accepted / 5000, EARLY_REPLAY_SECONDS_MAX)
        self.wait("the replay ends", lambda: replay.process.poll() == 0 or time.monotonic() > end)
        self.application.interrupt(replay)

    def restart_leader(self) -> None:
        self.call("XLEN", QUEUE)
        number, self.killed_at = self.leader, time.monotonic()
        victim = self.cluster.running.pop(number)
        kill(victim)
        self.call("XLEN", QUEUE)
        self.elected_at = time.monotonic()
        self.alerts.first_fired.pop("WeirNodeDown", None)
        self.expect("WeirNodeDown")
        victim.start()
        self.cluster.running[number] = victim
        self.wait(f"{victim.name} is back", lambda: "WeirNodeDown" not in self.alerts.firing)

    def heal(self) -> None:
        for worker in self.workers:
            worker.process.send_signal(signal.SIGUSR2)
        if not self.plan.volume_mb:
            self.wait("only the stuck customer waits", lambda: self.unfinished() <= math.ceil(self.accepted / STUCK_EVERY))

    def recover(self) -> None:
        self.call("XGROUP", "RESUME", QUEUE, GROUP, "KEY", STUCK_KEY)
        # Letters that were waiting for disk space arrive after a replay has begun.
        while self.unfinished() or self.counts.dead:
            before = self.counts
            self.wait_for_exit(self.start_replay())
            self.wait("the queue drains", lambda: self.unfinished() == 0 or self.counts.dead > 0)
            if self.counts == before:
                raise Failure(f"a replay changed nothing: {self.status()}")

    def count_commits(self) -> None:
        keys = [f"{QUEUE}:commits:{key}" for key in range(self.accepted // COUNTERS_PER_KEY + 1)]
        counters = bytearray()
        for first in range(0, len(keys), 100):
            for value in self.call("MGET", *keys[first : first + 100]):
                counters += (value or b"").ljust(COUNTERS_PER_KEY, b"\0")
            self.call("DEL", *keys[first : first + 100])
        commits = Counter(counters[: self.accepted])
        self.checks += [
            Check("jobs: accepted", self.accepted, "jobs"),
            Check("jobs: most dead letters", self.dead_max, "jobs"),
            Check("jobs: never committed", commits[0], "jobs", 0),
            Check("jobs: committed more than once", self.accepted - commits[0] - commits[1], "jobs", 0),
            Check("jobs: left in the stream", self.call("XLEN", QUEUE), "jobs", 0),
        ]

    def repair_flows(self) -> None:
        self.flows.repair()
        self.checks += self.flows.results()
        self.flows.remove()

    def expire_records(self) -> None:
        kept_seconds = max(self.plan.record_seconds or 0, RECORD_SECONDS_MIN)
        self.poll(lambda: self.count_records("ended") == 0, kept_seconds + STALL_SECONDS)
        done = self.count_records("total-done")
        self.checks += [
            Check("records: done", done, "jobs", self.accepted),
            Check("records: gone before their replay", self.accepted - done, "jobs", self.count_records("total-dead")),
            Check("records: other endings", self.count_records("total-cancelled", "total-expired", "total-dropped"), "jobs", 0),
            Check("records: left", self.count_records("scheduled", "blocked", "queued", "ended"), "jobs", 0),
        ]

    def count_records(self, *names: str) -> int:
        totals = self.call("XINFO", "JOBS", QUEUE)
        return sum(totals[name.encode()] for name in names)

    def calm_down(self) -> None:
        for queue in (QUEUE, HEALTHY_QUEUE):
            self.call("XCFGSET", queue, "IDMP-DURATION", 5)
        self.poll(lambda: not self.alerts.firing and all(check.is_met for check in self.leftovers()))
        self.checks += [
            Check("nodes: most resident memory", megabytes(self.rss_max), "MiB"),
            Check("nodes: most pinned memory", megabytes(self.pinned_max), "MiB", megabytes(self.plan.maxmemory + self.plan.reserve)),
            *self.leftovers(),
            *self.alerts.results(),
        ]
        self.healthy.stopping.set()
        self.wait("the healthy queue stops", lambda: not any(thread.is_alive() for thread in self.healthy.threads))
        self.checks += self.healthy.results(self.plan, self.killed_at, self.elected_at, int(self.call("GET", COUNTER)))
        self.cluster.wait_healthy()

    def start_replay(self) -> Node:
        return self.application.replay(self.cluster.address(self.leader))

    def oldest_letter(self) -> object:
        return self.call("XRANGE", f"{QUEUE}:dead", "-", "+", "COUNT", 1)

    def leftovers(self) -> Iterator[Check]:
        receipts = min(self.accepted + 2 * self.dead_max, RECEIPTS_MAX) * RECEIPT_BYTES
        for name, field in [("pinned memory", "used_memory_pinned"), ("block files", "used_disk_block_files")]:
            left = self.memory[field] - self.baseline[field]
            yield Check(f"nodes: {name} above the baseline", megabytes(left), "MiB", megabytes(LEFTOVER_BYTES_MAX + receipts))
