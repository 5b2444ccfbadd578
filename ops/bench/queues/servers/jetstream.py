"""NATS with JetStream."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lib.driver import ROOT, Failure
from local_cluster import free_ports

from queues.servers.nodes import NAMES, NODES, PEER_PORT_OFFSET, Nodes

PROGRAM = ROOT / ".venv/bin/nats-server"


@contextlib.contextmanager
def start(directory: Path, launcher: list[str], sync: bool) -> Iterator[Nodes]:
    if not PROGRAM.exists():
        raise Failure("nats-server is not installed; run `ops/setup queues`")
    version = subprocess.check_output([PROGRAM, "--version"], text=True).split()[-1].removeprefix("v")
    first_port = free_ports(NODES)
    peers = [f"127.0.0.1:{first_port + index + PEER_PORT_OFFSET}" for index in range(NODES)]
    with contextlib.closing(Nodes(directory, version)) as nodes:
        for index, name in enumerate(NAMES):
            port = first_port + index
            settings = {
                "server_name": name,
                "listen": f"127.0.0.1:{port}",
                "jetstream": {"store_dir": name, **({"sync_interval": "always"} if sync else {})},
                "cluster": {"name": "bench", "listen": peers[index], "routes": [f"nats://{peer}" for peer in peers]},
            }
            (directory / f"{name}.conf").write_text(json.dumps(settings, indent=2))
            nodes.spawn(name, port, [*launcher, str(PROGRAM), "--config", f"{name}.conf"])
        nodes.wait_for_output("metadata leader")
        yield nodes
