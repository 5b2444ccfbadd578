"""Percentiles, verdicts and tables."""

import math
from collections.abc import Sequence


def percentile(samples: Sequence[float], fraction: float) -> float:
    """Uses the nearest-rank method."""
    return sorted(samples)[math.ceil(len(samples) * fraction) - 1]


def verdict(met: bool) -> str:
    return "met" if met else "MISSED"


def print_table(values: Sequence[Sequence[object]], text_columns: int) -> None:
    """Aligns the leading text columns to the left, and the others to the right."""
    rows = [[str(value) for value in row] for row in values]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = (cell.ljust(widths[i]) if i < text_columns else cell.rjust(widths[i]) for i, cell in enumerate(row))
        print("  ".join(cells).rstrip())


def print_records(fields: Sequence[str], records: Sequence[Sequence[object]], text_columns: int) -> None:
    """Prints named tuples under the names of their fields."""
    print_table([[field.replace("_", " ").upper() for field in fields], *records], text_columns)
