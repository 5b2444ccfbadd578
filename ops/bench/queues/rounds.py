"""Runs the rounds. In each round the systems take turns, and only one of them is running at a time."""

import contextlib
import math
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from lib import cloud
from lib.driver import progress

from queues import generator
from queues.report import Report, Row
from queues.servers.nodes import Nodes
from queues.systems import Starter, System
from queues.workloads import CLOSED_LOOP, Workload

WARM_UP_SECONDS = 2


class Schedule(NamedTuple):
    workloads: dict[System, list[Workload]]
    rounds: int
    seconds: int
    jvm_warm_up_seconds: int
    cloud: bool


class Runner:
    def __init__(self, schedule: Schedule, directory: Path) -> None:
        self.schedule, self.directory = schedule, directory
        self.report = Report(len(os.sched_getaffinity(0)), schedule.seconds, cloud=schedule.cloud)
        self.launcher = cloud.build_launcher(directory) if schedule.cloud else []
        self.paused: dict[Starter, Nodes] = {}

    def run(self) -> Report:
        systems = list(self.schedule.workloads)
        with contextlib.ExitStack() as clusters:
            for system in systems:
                if system.long_lived and system.start not in self.paused:
                    progress(f"starting and warming up {system.name}")
                    self.warm_up_and_pause(system, clusters.enter_context(self.started(system)))
            for number in range(1, self.schedule.rounds + 1):
                for system in systems if number % 2 else reversed(systems):
                    self.take_turn(system, number)
        return self.report

    @contextlib.contextmanager
    def started(self, system: System) -> Iterator[Nodes]:
        directory = self.directory / system.name
        directory.mkdir()
        with system.start(directory, self.launcher) as nodes:
            yield nodes
        shutil.rmtree(directory)

    def warm_up_and_pause(self, system: System, nodes: Nodes) -> None:
        seconds = self.schedule.jvm_warm_up_seconds if system.jvm else WARM_UP_SECONDS
        workloads = [workload for workload in self.schedule.workloads[system] if workload.rate == CLOSED_LOOP]
        for workload in reversed(workloads):
            generator.run(system, nodes, workload, math.ceil(seconds / len(workloads)))
        nodes.pause()
        self.paused[system.start] = nodes

    def take_turn(self, system: System, number: int) -> None:
        # Otherwise the kernel would write the previous system's data during this turn.
        os.sync()
        with self.paused[system.start].resumed() if system.long_lived else self.started(system) as nodes:
            for workload in self.schedule.workloads[system]:
                if self.exceeds_capacity(system, workload):
                    continue
                result = generator.run(system, nodes, workload, self.schedule.seconds)
                if self.schedule.cloud:
                    cloud.check_commit(system.name, result["confirm_p50_ms"], system.syncs)
                self.record(system, nodes.version, workload, result)
                progress(
                    f"round {number} of {self.schedule.rounds}: {system.name}, {workload}: "
                    f"{result['completed_per_s']:,} jobs/s, delivery p50 {result['delivery_p50_ms']:.1f} ms"
                )

    def exceeds_capacity(self, system: System, workload: Workload) -> bool:
        """Whether a fixed rate is above all that the system has published in a closed loop."""
        closed = self.report.find(system.name, workload.closed_loop())
        return workload.rate != CLOSED_LOOP and closed is not None and workload.rate > max(closed.samples("published_per_s"))

    def record(self, system: System, version: str, workload: Workload, result: dict[str, float]) -> None:
        row = self.report.find(system.name, workload)
        if row is None:
            row = Row(system.name, system.label, version, system.syncs, *workload)
            self.report.rows.append(row)
        row.rounds.append(result)
        # A failed or interrupted run keeps its directory.
        (self.directory / "results.json").write_text(self.report.to_json())
