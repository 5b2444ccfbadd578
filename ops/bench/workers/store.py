"""The interface between the measurements and a system's servers."""

import json
from typing import Protocol

from workers.programs import Program

DATA = json.dumps({"body": "x" * 89}, separators=(",", ":"))
COMMIT_PROBES = 20


class Store(Protocol):
    @property
    def url(self) -> str: ...

    def clear(self) -> None:
        """Deletes all jobs."""

    def fill(self, program: Program, jobs: int) -> None:
        """Gives an empty store a backlog for the program's worker."""

    def commit_times_ms(self) -> list[float]:
        """Times some single writes."""
