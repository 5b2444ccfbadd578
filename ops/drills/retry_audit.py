"""Accounts for every job of queue_drill.py, from the workers' journal and the server's final state."""

import hashlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from lib.driver import Failure

STREAM, GROUP, DEAD_LETTERS = "jobs", "workers", "{jobs}:dead"
MAX_DELIVER = 3
POISON_EVERY = 100
KEYS = 10_000
HOT_KEYS = 100


def job_number(entry_id: str) -> int:
    """Job N has the ID N-0."""
    return int(entry_id.removesuffix("-0"))


def key_of(job: int) -> int:
    """Key K has a share proportional to 1 / (K + HOT_KEYS), so the hottest gets 100 times the jobs of the coldest."""
    uniform = int.from_bytes(hashlib.blake2s(str(job).encode(), digest_size=4).digest(), "big") / 2**32
    return int(HOT_KEYS * (1 + KEYS / HOT_KEYS) ** uniform) - HOT_KEYS


def priority_of(job: int) -> int:
    """A level from 1 to 5 that is independent of the job's key."""
    return 1 + int.from_bytes(hashlib.blake2s(f"priority {job}".encode(), digest_size=4).digest(), "big") % 5


def origin(letter: list[str]) -> int:
    return job_number(letter[letter.index("dead-id") + 1])


def steps(journal: Path) -> Iterator[tuple[int, str, list[str]]]:
    """Yields the byte position, worker and words of each step.

    A worker appends each step with one write, as a newline, the words and a semicolon. A kill can cut that write short.
    """
    position = 0
    with journal.open() as lines:
        for line in lines:
            step, complete, _ = line.partition(";")
            if complete:
                worker, *words = step.split()
                yield position, worker, words
            position += len(line)


@dataclass
class WorkerLogs:
    """What the workers saw, by job number."""

    deliveries: Counter[int] = field(default_factory=Counter)
    xacks: Counter[int] = field(default_factory=Counter)
    confirmed: Counter[int] = field(default_factory=Counter)
    by_library: Counter[str] = field(default_factory=Counter)
    zero_replies: int = 0

    @classmethod
    def read(cls, journal: Path) -> "WorkerLogs":
        logs = cls()
        for _, worker, words in steps(journal):
            match words:
                case ["read"]:
                    pass
                case ["delivered", *ids]:
                    logs.deliveries.update(map(job_number, ids))
                case ["xack", entry_id]:
                    logs.xacks[job_number(entry_id)] += 1
                case ["reply", entry_id, "1"]:
                    logs.confirmed[job_number(entry_id)] += 1
                    logs.by_library[worker.partition(".")[0]] += 1
                case ["reply", _, "0"]:
                    logs.zero_replies += 1
                case _:
                    raise Failure(f"unexpected step of {worker} in {journal}: {words}")
        return logs


def expected_letter(number: int, reason: str) -> list[str]:
    kind = "healthy" if number % POISON_EVERY else "poison"
    return [
        *("kind", kind, "n", str(number), "key", str(key_of(number)), "priority", str(priority_of(number))),
        *("dead-stream", STREAM, "dead-group", GROUP, "dead-id", f"{number}-0"),
        *("dead-deliveries", str(MAX_DELIVER), "dead-reason", reason),
    ]


def audit(
    jobs: int, logs: WorkerLogs, letters: list[list[str]], policy: dict[str, int], interruptions: int
) -> dict[str, int]:
    """Returns the figures of a run whose pending list is empty, or raises a Failure that lists the violations.

    A job that is neither confirmed by an XACK reply of 1 nor dead-lettered must have lost that reply: the worker was
    killed, or its library repeated the XACK and got 0. A worker has one XACK in flight, so there is at most one
    such job for each of the `interruptions` of a worker or of its connection.
    """
    origins = [origin(letter) for letter in letters]
    dead, everything = Counter(origins), set(range(1, jobs + 1))
    poison = set(range(POISON_EVERY, jobs + 1, POISON_EVERY))
    unconfirmed = everything - logs.confirmed.keys() - dead.keys()
    offenders = {
        "lost: no XACK was sent and there is no dead letter": unconfirmed - logs.xacks.keys(),
        "acknowledged twice": {job for job, count in logs.confirmed.items() if count > 1},
        "dead-lettered twice": {job for job, count in dead.items() if count > 1},
        "both acknowledged and dead-lettered": logs.confirmed.keys() & dead.keys(),
        "delivered too often": {job for job, count in logs.deliveries.items() if count > MAX_DELIVER},
        "poison, but not dead-lettered": poison - dead.keys(),
        "never appended": (logs.deliveries.keys() | dead.keys()) - everything,
        "dead-lettered with wrong fields": {
            job
            for job, letter in zip(origins, letters, strict=True)
            if letter not in (expected_letter(job, "ack-timeout"), expected_letter(job, "consumer-removed"))
        },
    }
    violations = [f"{len(found)} jobs {what}: {sorted(found)[:10]}" for what, found in offenders.items() if found]

    totals = {"waiting": 0, "exhausted": 0, "dropped": 0, "dead-lettered": len(letters)}
    violations += [f"XINFO POLICY has {name} {policy[name]}, not {n}" for name, n in totals.items() if policy[name] != n]
    # Replies that never reached a worker count as deliveries on the server.
    deliveries = jobs + policy["redelivered"]
    at_least = sum(MAX_DELIVER if job in dead else logs.deliveries[job] for job in everything)
    if deliveries < at_least:
        violations.append(f"the server counts {deliveries} deliveries, but there were at least {at_least}")
    if len(unconfirmed) > interruptions:
        violations.append(f"{len(unconfirmed)} XACK replies are missing after only {interruptions} interruptions")
    if violations:
        raise Failure("\n".join(violations))

    return {
        "jobs": jobs,
        "acknowledged": len(logs.confirmed),
        "acknowledged_reply_lost": len(unconfirmed),
        "dead_poison": len(poison),
        "dead_healthy": len(dead) - len(poison),
        "deliveries": deliveries,
        "deliveries_not_received": deliveries - logs.deliveries.total(),
        "deliveries_per_job_max": max(logs.deliveries.values()),
        "xacks_with_reply_0": logs.zero_replies,
        "xacks_without_reply": logs.xacks.total() - logs.confirmed.total() - logs.zero_replies,
    }
