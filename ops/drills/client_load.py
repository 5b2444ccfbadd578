"""Changes a cluster step by step while redis-py, ioredis and the Rust client append to it, and measures their waits."""

import argparse
import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, cast

from lib.dataset import Dataset, spread_keys
from lib.driver import ROOT, Failure, progress, workspace
from lib.results import percentile, print_table, verdict
from lib.testbed import Cluster, wait_until
from redis import RedisCluster

CLIENTS = ROOT / "tests/clients"
STREAMS_PER_CLIENT = 6
INTERVAL_MS = 10
# Each step includes this much time after its last command, so that delayed effects count towards it.
SETTLE_SECONDS = 3
P999_TARGET_MS = 100
MAX_TARGET_MS = 500

# Yields the name and kind of each step after performing it.
Steps = Callable[[Cluster], Iterator[tuple[str, str]]]


class Step(NamedTuple):
    name: str
    kind: str
    start: float
    end: float


class Ack(NamedTuple):
    key: str
    number: str
    entry_id: str
    at: float
    wait_ms: float


class Row(NamedTuple):
    scenario: str
    step: str
    kind: str
    client: str
    seconds: float
    writes: int
    p999_ms: float
    max_ms: float
    target_met: bool | None


class Writer:
    """A client process that is given only the address of n1."""

    def __init__(self, name: str, program: list[str], cluster: Cluster) -> None:
        self.name, self.keys = name, spread_keys(name, STREAMS_PER_CLIENT)
        self.output, self.log = cluster.directory / f"{name}.out", cluster.directory / f"{name}.log"
        command = [*program, str(cluster.port(1)), str(INTERVAL_MS), *self.keys]
        with self.output.open("wb") as output, self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def check_exit(self) -> None:
        if self.process.poll():
            raise Failure(f"{self.name} exited with {self.process.returncode}:\n{self.log.read_text()[-2000:]}")

    def started(self) -> bool:
        self.check_exit()
        return set(self.keys) <= set(self.output.read_text().split())

    def stop(self) -> None:
        self.process.communicate(timeout=60)
        self.check_exit()

    def acknowledgements(self) -> list[Ack]:
        lines = map(str.split, self.output.read_text().splitlines())
        return [Ack(key, number, entry_id, float(at), float(wait)) for key, number, entry_id, at, wait in lines]


def check_stream(client: RedisCluster, key: str, acks: list[Ack]) -> None:
    """Writers retry until each entry is acknowledged, so a stream must equal its acknowledgements."""
    expected = [(ack.entry_id, ack.number) for ack in acks if ack.key == key]
    entries = cast(list[tuple[str, dict[str, str]]], client.xrange(key))
    stored = [(entry_id, fields["n"]) for entry_id, fields in entries]
    if stored != expected:
        lost, extra = set(expected) - set(stored), set(stored) - set(expected)
        raise Failure(f"{key} differs from its acknowledgements: {len(lost)} entries lost, {len(extra)} extra")


def summarize(scenario: str, step: Step, client: str, acks: list[Ack]) -> Row:
    """A write counts towards the step in which it was acknowledged."""
    waits = sorted(ack.wait_ms for ack in acks if step.start <= ack.at < step.end)
    if not waits:
        raise Failure(f"{client} wrote nothing during the step {step.name!r}")
    p999, longest = percentile(waits, 0.999), waits[-1]
    met = (p999 <= P999_TARGET_MS and longest < MAX_TARGET_MS) if step.kind == "planned" else None
    return Row(scenario, step.name, step.kind, client, step.end - step.start, len(waits), p999, longest, met)


def run(
    scenario: str, nodes: int, perform: Steps, options: argparse.Namespace, flags: Sequence[str] = (), nodes_max: int = 5
) -> list[Row]:
    """Starts a cluster and the writers, performs the steps, and checks the data."""
    programs = {
        "redis-py": [sys.executable, str(CLIENTS / "py/paced_writer.py")],
        "ioredis": ["node", str(CLIENTS / "node/paced_writer.mjs")],
        "rust": [str(options.writers), "paced"],
    }
    with workspace(options.dir) as directory, contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(options.weir, directory, nodes_max, plain_ports=True)))
        cluster.bootstrap(nodes, options.shards, *flags)
        dataset = Dataset(options.preload_mb)
        dataset.load(cluster.port(1))
        writers = [stack.enter_context(contextlib.closing(Writer(*item, cluster))) for item in programs.items()]
        wait_until("all writers have started", lambda: all(writer.started() for writer in writers))

        steps, start = [], time.time()
        for name, kind in perform(cluster):
            progress(f"{scenario}: {name}")
            time.sleep(SETTLE_SECONDS)
            steps.append(Step(name, kind, start, time.time()))
            start = steps[-1].end
        for writer in writers:
            writer.stop()
        # Includes the writes that were still waiting.
        steps[-1] = steps[-1]._replace(end=time.time())

        acks = {writer.name: writer.acknowledgements() for writer in writers}
        client = RedisCluster(host="127.0.0.1", port=cluster.port(3), decode_responses=True)
        for writer in writers:
            for key in writer.keys:
                check_stream(client, key, acks[writer.name])
        dataset.check(client)
        cluster.operate("verify")
        return [summarize(scenario, step, name, acks[name]) for step in steps for name in acks]


def report(rows: list[Row], options: argparse.Namespace) -> None:
    if options.json:
        print(json.dumps({"preload_mb": options.preload_mb, "rows": [row._asdict() for row in rows]}, indent=2))
        return
    table = [["scenario", "step", "kind", "client", "seconds", "writes", "p99.9 ms", "max ms", "target"]]
    for row in sorted(rows, key=lambda row: row.kind):
        target = "" if row.target_met is None else verdict(row.target_met)
        numbers = [f"{row.seconds:.1f}", str(row.writes), f"{row.p999_ms:.0f}", f"{row.max_ms:.0f}"]
        table.append([row.scenario, row.step, row.kind, row.client, *numbers, target])
    print_table(table, text_columns=4)
    print(f"\nTarget for planned steps: p99.9 at most {P999_TARGET_MS} ms, max below {MAX_TARGET_MS} ms.")
    print(f"{sum(row.writes for row in rows)} writes: none lost, duplicated or out of order.")
