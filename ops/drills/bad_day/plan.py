"""The sizes and names of a run, and the form of its results."""

from pathlib import Path
from typing import NamedTuple

MB = 1 << 20
KEYS = 10_000
# The common hash tag puts all queues on one leader, and into one log.
QUEUE, HEALTHY_QUEUE, GROUP = "{shop}:orders", "{shop}:healthy", "workers"
FLOW_QUEUE = "{shop}:documents"
STUCK_KEY, STUCK_EVERY = "stuck", 50
# Each job has a counter of one byte.
COUNTERS_PER_KEY = 256


class Plan(NamedTuple):
    weir: Path
    prometheus: Path
    maxmemory: int
    jobs: int
    job_bytes: int
    record_seconds: int | None
    volume_mb: int | None
    wait_seconds: int
    runs: bool

    @property
    def reserve(self) -> int:
        return max(self.maxmemory // 10, 12 * MB)


class Check(NamedTuple):
    name: str
    value: float
    unit: str
    limit: float | None = None

    @property
    def is_met(self) -> bool:
        return self.limit is None or self.value <= self.limit


def megabytes(size: float) -> float:
    return round(size / MB, 2)
