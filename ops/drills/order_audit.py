"""Checks the order of each key's jobs in the workers' journal, without any clock.

A worker logs a command before it sends it, and a reply after it has arrived. So the server ran each command between those
two positions of the journal, however long the worker stalled. Two rules follow for consecutive jobs of a key:

- The later one arrives only after the earlier one has ended: its XACK was sent, or its dead letter may exist.
- A read that was sent after the later one arrived does not return the earlier one.
"""

from bisect import bisect_right
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from lib.driver import Failure
from retry_audit import job_number, key_of, origin, steps


class Sample(NamedTuple):
    """At most this many dead letters existed when the journal had this size."""

    position: int
    letters: int


def earliest_ends(letters: list[list[str]], samples: list[Sample]) -> dict[int, int]:
    """Maps each dead job to the last position at which its letter certainly did not exist."""
    samples = [Sample(0, 0), *samples]
    counts = [sample.letters for sample in samples]
    return {origin(letter): samples[bisect_right(counts, index) - 1].position for index, letter in enumerate(letters)}


def audit_order(jobs: int, journal: Path, letters: list[list[str]], samples: list[Sample]) -> dict[str, int]:
    """Returns the figures of a finished run, or raises a Failure that lists the violations."""
    ended = earliest_ends(letters, samples)
    read_sent: dict[str, int] = {}
    first_arrival: dict[int, int] = {}
    last_request: dict[int, int] = {}
    last_step: dict[int, int] = {}
    for position, worker, words in steps(journal):
        match words:
            case ["read"]:
                read_sent[worker] = position
            case ["delivered", *ids]:
                for job in map(job_number, ids):
                    first_arrival.setdefault(job, position)
                    last_request[job] = max(last_request.get(job, 0), read_sent[worker])
                    last_step[job] = position
            case ["xack", entry_id]:
                ended.setdefault(job_number(entry_id), position)
                last_step[job_number(entry_id)] = position

    never = journal.stat().st_size
    overlapping, reordered, overtaken = [], [], 0
    # By key, the first arrival of any later job.
    later: dict[int, int] = {}
    sizes: Counter[int] = Counter()
    for job in range(jobs, 0, -1):
        key = key_of(job)
        successor = later.get(key, never)
        if successor < ended.get(job, never):
            overlapping.append(job)
        if successor < last_request.get(job, 0):
            reordered.append(job)
        overtaken += successor < last_step.get(job, 0)
        later[key] = min(successor, first_arrival.get(job, never))
        sizes[key] += 1

    offenders = {
        "had not ended when a later job of their key started": overlapping,
        "were delivered after a later job of their key": reordered,
    }
    if violations := [f"{len(found)} jobs {what}: {sorted(found)[:10]}" for what, found in offenders.items() if found]:
        raise Failure("\n".join(violations))
    return {"keys": len(sizes), "jobs_of_the_hottest_key": max(sizes.values()), "overtaken_in_a_late_worker": overtaken}
