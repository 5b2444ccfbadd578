"""Lists a queue's schedules, and warns about those that the program no longer declares."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from ._connection import log
from ._errors import QueueError
from ._listing import Schedule, decode_schedule

START_DELAY_SECONDS_MAX = 1
PAGE_PAUSE_SECONDS = 0.01
# Every worker checks at its start, so a deploy must not multiply a search through millions of timers.
CHECKED_PAGES_MAX = 200
NAMES_MAX = 10

declared: dict[tuple[str, str], set[str]] = {}
"""The schedules that this process has declared, by URL and queue, because it may have several objects for one queue."""


class Schedules:
    def __init__(self, queue: tuple[str, str], read: Callable[[str, bytes], tuple[Any, bytes]]) -> None:
        self.queue, self.name, self.read = queue, queue[1], read

    def declare(self, schedule_id: str) -> None:
        declared.setdefault(self.queue, set()).add(schedule_id)

    def withdraw(self, schedule_id: str) -> None:
        declared.get(self.queue, set()).discard(schedule_id)

    def all(self, is_check: bool = False) -> list[Schedule[Any]]:
        # A schedule that fires during the search can appear twice.
        found = {each.id: each for each in self.search(is_check)}
        return sorted(found.values(), key=lambda each: each.id)

    def search(self, is_check: bool = False) -> Iterator[Schedule[Any]]:
        cursor = b""
        for page in itertools.count(1):
            rows, cursor = self.read("schedules", cursor)
            yield from map(decode_schedule, rows)
            if not cursor:
                return
            if is_check and page == CHECKED_PAGES_MAX:
                log.info("%s: too many delayed jobs to find all renamed schedules; schedules() lists them", self.name)
                return
            if is_check:
                time.sleep(PAGE_PAUSE_SECONDS)

    def check(self) -> None:
        """Below format level 9, the search passes the delayed jobs, so a long one continues while the worker runs."""
        if self.queue not in declared:
            return
        search = threading.Thread(target=self._warn, name="weir_schedules", daemon=True)
        search.start()
        search.join(START_DELAY_SECONDS_MAX)

    def _warn(self) -> None:
        try:
            others = [each.id for each in self.all(is_check=True) if each.id not in declared[self.queue]]
        except QueueError as error:
            log.warning("%s: could not check for renamed schedules: %s", self.name, error)
            return
        if others:
            more = f" and {len(others) - NAMES_MAX} more" if len(others) > NAMES_MAX else ""
            log.warning(
                "%s: schedules that this program did not declare still add jobs: %s%s; "
                "if one was renamed or removed, call unschedule(%r)",
                *(self.name, ", ".join(map(repr, others[:NAMES_MAX])), more, others[0]),
            )
