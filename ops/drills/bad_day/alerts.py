"""Records which alerts fire, and judges them."""

import re
import time
from collections.abc import Iterator
from pathlib import Path

from lib.driver import progress
from lib.prometheus import RULES, Prometheus

from .plan import HEALTHY_QUEUE, Check, Plan

DELAY, RANGE = "2s", "8s"
# The drill waits for the alerts that must fire. These may fire as well, depending on sizes and timing.
POSSIBLE = {
    "WeirEntriesExhausted", "WeirFollowerBehind", "WeirGroupBehind", "WeirGroupWaitsForMemory", "WeirMemoryHigh",
    "WeirMetricsAbsent", "WeirNodeUnreachable", "WeirNotReady", "WeirPendingGrows", "WeirPendingHigh",
    "WeirStreamTooLarge", "WeirUnderReplicated", "WeirUnknownTasks",
}
# Dead letters may have to wait for room there.
POSSIBLE_ON_A_FULL_DISK = {"WeirBlockFilesLarge", "WeirCommitsRefused", "WeirDeadLetterFailing", "WeirDiskFilling", "WeirDiskLow"}


def shortened_rules(directory: Path) -> Path:
    rules = re.sub(r"for: \d+[smh]\b", f"for: {DELAY}", RULES.read_text())
    rules = re.sub(r"(\[|offset )\d+[mh]\b", rf"\g<1>{RANGE}", rules)
    (directory / RULES.name).write_text(rules)
    return directory / RULES.name


class Alerts:
    def __init__(self, prometheus: Prometheus, plan: Plan) -> None:
        self.prometheus, self.began = prometheus, time.monotonic()
        self.allowed = POSSIBLE | (POSSIBLE_ON_A_FULL_DISK if plan.volume_mb else set())
        # Without volumes of their own, the nodes share this machine's disk, which may really be low.
        self.ignored = set() if plan.volume_mb else {"WeirDiskLow"}
        self.firing: set[str] = set()
        self.first_fired: dict[str, float] = {}

    def poll(self) -> None:
        firing = [alert["labels"] for alert in self.prometheus.get("alerts")["alerts"] if alert["state"] == "firing"]
        self.firing = {title(labels) for labels in firing} - self.ignored
        for name in sorted(self.firing - self.first_fired.keys()):
            self.first_fired[name] = time.monotonic() - self.began
            progress(f"  {name} fires")

    def results(self) -> Iterator[Check]:
        wrong = self.first_fired.keys() - self.allowed
        for name, seconds in self.first_fired.items():
            yield Check(f"alerts: {name} {'WRONGLY ' if name in wrong else ''}fired at", round(seconds), "s")
        yield Check("alerts: wrongly fired", len(wrong), "alerts", 0)
        yield Check(" ".join(["alerts: firing at the end", *sorted(self.firing)]), len(self.firing), "alerts", 0)


def title(labels: dict[str, str]) -> str:
    return labels["alertname"] + (" for the healthy queue" if labels.get("stream") == HEALTHY_QUEUE else "")
