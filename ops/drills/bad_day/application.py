"""Starts the processes of the application that has the bad day."""

import json
import sys
from pathlib import Path

from lib.driver import ROOT, Failure
from lib.testbed import kill
from local_cluster import Node

from .plan import COUNTERS_PER_KEY, FLOW_QUEUE, KEYS, QUEUE, STUCK_EVERY, STUCK_KEY, Plan

HERE = Path(__file__).parent
COMMANDS = {
    "python": ["env", f"PYTHONPATH={ROOT}/client/python/src", sys.executable, str(HERE / "app.py")],
    "typescript": ["node", "--max-semi-space-size=64", str(HERE / "app.mjs")],
}
# Python needs several times as much CPU per job.
SHARES = {"python": 0.04, "typescript": 0.96}


class Application:
    def __init__(self, plan: Plan, url: str, directory: Path) -> None:
        self.plan, self.url, self.directory = plan, url, directory
        self.processes: list[Node] = []
        self.in_flight = min(max(plan.jobs // 100, 50), 500)

    def close(self) -> None:
        for process in self.processes:
            kill(process)

    def check(self) -> None:
        for each in self.processes:
            if each.process.poll():
                raise Failure(f"{each.name} exited with {each.process.returncode}\n{each.tail()}")

    def interrupt(self, process: Node) -> None:
        self.processes.remove(process)
        kill(process)

    def stop(self, process: Node) -> None:
        self.processes.remove(process)
        process.process.terminate()
        process.process.wait()

    def producer(self, language: str, first: int, end: int) -> Node:
        # A nearly full disk accepts writes again after a compaction.
        limits = {"batch": self.in_flight, "refusals_max": 5 if self.plan.volume_mb else 1}
        jobs = {"job_bytes": self.plan.job_bytes, "keys": KEYS - 1, "stuck_key": STUCK_KEY, "stuck_every": STUCK_EVERY}
        return self._library(language, "producer", numbers=[first, end], **limits, **jobs)

    def worker(self, language: str, drain: bool = False) -> Node:
        options = {"concurrency": round(self.in_flight * SHARES[language]), "attempts": 2, "backoff": "2s", "runs": self.plan.runs}
        return self._library(language, "worker", worker=options, drain=drain, counters_per_key=COUNTERS_PER_KEY)

    def document_worker(self, **config: object) -> Node:
        config.update(url=self.url, queue=FLOW_QUEUE)
        return self._start("documents", [*COMMANDS["python"][:-1], str(HERE / "documents.py"), json.dumps(config)])

    def replay(self, address: str, queue: str = QUEUE) -> Node:
        return self._start("replay", [str(self.plan.weir), "dlq", "replay", f"{queue}:dead", "--yes", "--url", f"redis://{address}"])

    def _library(self, language: str, role: str, **config: object) -> Node:
        config.update(url=self.url, queue=QUEUE, records=bool(self.plan.record_seconds))
        return self._start(f"{language}-{role}", [*COMMANDS[language], json.dumps(config)])

    def _start(self, name: str, command: list[str]) -> Node:
        self.processes.append(Node(name, 0, command, self.directory))
        return self.processes[-1]
