"""The results of a run, as --json prints them."""

import json
import statistics
from dataclasses import asdict, dataclass, field

from queues.workloads import Workload

# A system that completes less than this share of the offered rate is saturated.
SUSTAINED_SHARE_MIN = 0.95


@dataclass
class Row:
    """All rounds of one workload on one system."""

    system: str
    label: str
    version: str
    syncs: bool
    queues: int
    batch: int
    rate: int
    rounds: list[dict[str, float]] = field(default_factory=list)
    """The results of the load generator, whose result.go names the metrics."""

    @property
    def workload(self) -> Workload:
        return Workload(self.queues, self.batch, self.rate)

    @property
    def saturated(self) -> bool:
        return self.median("completed_per_s") < self.rate * SUSTAINED_SHARE_MIN

    def samples(self, metric: str) -> list[float]:
        return [result[metric] for result in self.rounds]

    def median(self, metric: str) -> float:
        return statistics.median(self.samples(metric))


@dataclass
class Report:
    cores: int
    seconds: int
    rows: list[Row] = field(default_factory=list)
    cloud: bool = False

    def find(self, system: str, workload: Workload) -> Row | None:
        return next((row for row in self.rows if (row.system, row.workload) == (system, workload)), None)

    def to_json(self) -> str:
        return json.dumps(asdict(self), indent=2)

    @staticmethod
    def from_json(text: str) -> "Report":
        values = json.loads(text)
        rows = [Row(**row) for row in values["rows"]]
        return Report(values["cores"], values["seconds"], rows, values.get("cloud", False))
