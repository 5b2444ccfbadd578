"""The workloads of a run."""

import itertools
from typing import NamedTuple

CLOSED_LOOP = 0


class Workload(NamedTuple):
    queues: int
    batch: int
    rate: int
    """Jobs per second, or CLOSED_LOOP."""

    def closed_loop(self) -> "Workload":
        return self._replace(rate=CLOSED_LOOP)

    def describe_queues(self) -> str:
        return f"{self.queues} {'queue' if self.queues == 1 else 'queues'}, batches of {self.batch}"

    def __str__(self) -> str:
        return f"{self.describe_queues()}, {'closed loop' if self.rate == CLOSED_LOOP else f'{self.rate:,} jobs/s'}"


def plan(queues: list[int], batches: list[int], rates: list[int], full: bool) -> list[Workload]:
    """Returns every combination if `full`, and otherwise those that differ from the first in at most one value."""
    workloads = [Workload(*values) for values in itertools.product(queues, batches, [CLOSED_LOOP, *sorted(rates)])]

    def differences(workload: Workload) -> int:
        return sum(value != first for value, first in zip(workload, workloads[0], strict=True))

    return [workload for workload in workloads if full or differences(workload) <= 1]
