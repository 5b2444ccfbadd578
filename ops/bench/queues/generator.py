"""Builds and runs the load generator in ./load."""

import json
import shutil
import subprocess

from lib.driver import ROOT, Failure
from lib.testbed import TIMEOUT_SECONDS

from queues.servers.nodes import Nodes
from queues.systems import System
from queues.workloads import Workload

SOURCE, PROGRAM = ROOT / "ops/bench/queues/load", ROOT / "target/queue-load"


def build() -> None:
    if not shutil.which("go"):
        raise Failure("Go is not installed; run `ops/setup queues`")
    if subprocess.run(["go", "build", "-buildvcs=false", "-o", PROGRAM], cwd=SOURCE, check=False).returncode != 0:
        raise Failure("cannot build the load generator")


def run(system: System, nodes: Nodes, workload: Workload, seconds: int) -> dict[str, float]:
    flags = {
        "client": system.client,
        "addresses": ",".join(f"127.0.0.1:{node.port}" for node in nodes.members),
        "pids": ",".join(str(node.process.pid) for node in nodes.members),
        "duration": f"{seconds}s",
        **workload._asdict(),
    }
    command = [str(PROGRAM), *(f"-{name}={value}" for name, value in flags.items())]
    process = subprocess.run(command, capture_output=True, text=True, timeout=seconds + TIMEOUT_SECONDS, check=False)
    if process.returncode != 0:
        raise Failure(f"{system.name}, {workload}: {process.stderr.strip()}")
    return dict(json.loads(process.stdout))
