"""A row's result, as JSON and as a line of the table."""

import statistics
from typing import NamedTuple

from lib.results import verdict

from workers.rows import BASELINE, WEIR, Row

LINE = "{:<26}{:<8}{:<11}{:<10}{:>8}{:>9}{:>8}  {:<9}{:>7}  {:<17}{:<7}{}"
HEADING = LINE.format(
    "ROW", "PROFILE", "OPTION", "UNIT", "WEIR", "BASELINE", "RIVAL", "AGAINST", "SCORE", "RANGE", "TARGET", ""
).rstrip()


def median(samples: list[float]) -> float | None:
    return statistics.median(samples) if samples else None


def cell(value: float | None) -> str:
    return "-" if value is None else f"{value:,.{0 if value >= 100 else 2}f}"


class Result(NamedTuple):
    row: Row
    samples: dict[str, list[float]]
    error: str | None = None

    def figure(self, system: str | None) -> float | None:
        return median(self.samples.get(system or "", []))

    @property
    def scores(self) -> list[float]:
        """One per round, or none if a system was not measured."""
        ours = self.samples.get(WEIR, [])
        if not self.row.rival:
            return ours
        pairs = zip(ours, self.samples.get(self.row.rival, []), strict=False)
        return [a - b if self.row.subtracts else a / b for a, b in pairs]

    @property
    def is_met(self) -> bool | None:
        return self.row.target.is_met(statistics.median(self.scores)) if self.row.target and self.scores else None

    def line(self) -> str:
        row, scores = self.row, self.scores
        return LINE.format(
            row.name,
            "cloud" if row.cloud else "local",
            row.option or "-",
            row.unit,
            *(cell(self.figure(system)) for system in (WEIR, BASELINE, None if row.rival == BASELINE else row.rival)),
            row.rival or "-",
            cell(median(scores)),
            f"{cell(min(scores))} to {cell(max(scores))}" if scores else "-",
            f"{row.target.relation} {row.target.bound}" if row.target else "-",
            "FAILED" if self.error else "" if self.is_met is None else verdict(self.is_met),
        ).rstrip()

    def to_json(self) -> dict[str, object]:
        row, score = self.row, median(self.scores)
        values: dict[str, object] = {
            "row": row.name,
            "language": row.language,
            "rival": row.rival,
            "phase": row.measure.__name__,
            "cloud": row.cloud,
            "option": row.option,
            "unit": row.unit,
            "samples": self.samples,
            "score": score,
            "met": self.is_met,
            "error": self.error,
        }
        ours, theirs = self.figure(WEIR), self.figure(row.rival)
        if row.unit == "jobs/s" and ours and theirs and score:
            values |= {"weir_jobs_per_s": round(ours), "rival_jobs_per_s": round(theirs), "ratio": round(score, 2)}
        return values
