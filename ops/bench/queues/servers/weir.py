"""Weir at its default settings."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lib.testbed import MAXMEMORY, Cluster

from queues.servers.nodes import NODES, Nodes


@contextlib.contextmanager
def start(directory: Path, launcher: list[str], program: Path) -> Iterator[Nodes]:
    with contextlib.closing(Cluster(program, directory, NODES)) as cluster:
        cluster.bootstrap(NODES, None, *MAXMEMORY, launcher=launcher)
        version = subprocess.check_output([program, "--version"], text=True).split()[1]
        yield Nodes(directory, version, list(cluster.running.values()))
