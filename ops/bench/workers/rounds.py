"""Runs the rounds of a row. Servers keep running for as long as consecutive rows need them."""

import contextlib
import functools
import os
import shutil
import statistics
import tempfile
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from lib import cloud
from lib.driver import progress

from workers.measurements import Samples, Subject, handlers
from workers.postgres import SCHEMAS, start_postgres
from workers.programs import Program, Release, conda_programs, rival_command, weir_command
from workers.resp_stores import start_redis, start_weir
from workers.rows import BASELINE, NO_QUEUE, REDIS_RIVALS, WEIR, Row
from workers.store import Store

# River fetches only for free workers, and `river bench` runs this many.
RIVER_WORKERS = 2000
# It also completes up to 5,000 jobs at once.
RIVER_SECONDS_MIN = 2
BUFFERED_RATE_GUESS, RATE_GUESS_PER_SLOT = 20_000, 300


class Deployment(NamedTuple):
    system: str
    cloud: bool
    at_leader: bool

    @staticmethod
    def of(row: Row, system: str) -> "Deployment":
        return Deployment(WEIR if system == NO_QUEUE else system, row.cloud, row.at_leader)


class Servers(NamedTuple):
    store: Store
    directory: Path
    processes: contextlib.ExitStack


@dataclass
class Runner:
    releases: dict[str, Release]
    postgres: Path | None
    rounds: int
    seconds: int
    directory: Path
    running: dict[Deployment, Servers] = field(default_factory=dict)

    def run(self, row: Row) -> dict[str, list[float]]:
        """Returns each system's samples."""
        systems = [WEIR] if row.once or not row.target else list(self.releases)
        if row.rival and row.rival != BASELINE:
            systems.append(row.rival)
        for deployment in self.running.keys() - {Deployment.of(row, system) for system in systems}:
            servers = self.running.pop(deployment)
            servers.processes.close()
            shutil.rmtree(servers.directory)
        samples: dict[str, list[float]] = {system: [] for system in systems}
        with contextlib.ExitStack() as stack:
            series = {system: stack.enter_context(contextlib.closing(self.series(row, system))) for system in systems}
            for _ in range(1 if row.once else self.rounds):
                for system in systems:
                    # Otherwise the kernel would write the previous system's data during this turn.
                    os.sync()
                    samples[system].append(next(series[system]))
                systems.reverse()
        return samples

    def close(self) -> None:
        """Stops all servers, and keeps their directories."""
        while self.running:
            self.running.popitem()[1].processes.close()

    def series(self, row: Row, system: str) -> Samples:
        deployment = Deployment.of(row, system)
        release = self.releases.get(deployment.system)
        command = weir_command(release, row.language) if release else rival_command(system)
        if deployment not in self.running:
            self.running[deployment] = self.start(deployment)
        store, directory, _ = self.running[deployment]
        store.clear()
        option = (row.option,) if system == WEIR and row.option else ()
        program = Program(row.language, command, store.url, row.concurrency, (*row.work, *option), directory)
        if system == "River":
            program = program._replace(concurrency=RIVER_WORKERS)
        seconds = max(self.seconds, RIVER_SECONDS_MIN) if system == "River" else self.seconds
        guess = BUFFERED_RATE_GUESS
        if "sleep" in row.work or not (option or system in SCHEMAS):
            guess = min(guess, RATE_GUESS_PER_SLOT * row.concurrency)
        return (handlers if system == NO_QUEUE else row.measure)(Subject(store, program, seconds, guess))

    @functools.cached_property
    def cloud_launcher(self) -> list[str]:
        return cloud.build_launcher(self.directory)

    def start(self, deployment: Deployment) -> Servers:
        system, launcher = deployment.system, self.cloud_launcher if deployment.cloud else []
        directory = Path(tempfile.mkdtemp(prefix=f"{system}-", dir=self.directory))
        with contextlib.ExitStack() as processes:
            store = processes.enter_context(self.open_store(deployment, directory, launcher))
            times = store.commit_times_ms()
            progress(f"{system}, {'cloud' if launcher else 'local'}: a commit takes {statistics.median(times):.1f} ms")
            if launcher:
                cloud.check_commit(system, min(times), replicates=system not in REDIS_RIVALS.values())
            return Servers(store, directory, processes.pop_all())

    def open_store(self, deployment: Deployment, directory: Path, launcher: list[str]) -> AbstractContextManager[Store]:
        if release := self.releases.get(deployment.system):
            return start_weir(release.server, deployment.at_leader, directory, launcher)
        if deployment.system in SCHEMAS:
            return start_postgres(self.postgres or conda_programs("postgresql"), deployment.system, directory, launcher)
        return start_redis(directory, launcher)
