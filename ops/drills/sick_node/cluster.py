"""A cluster whose nodes each have their own network namespace, name service and volume."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lib.driver import Failure
from lib.testbed import ADMIN_PORT_OFFSET, PEER_PORT_OFFSET, kill
from local_cluster import Node

from sick_node import network

PORT = 7001
PLAIN_PORT = 7000
PEER_PORT = PORT + PEER_PORT_OFFSET
ADMIN_PORT = PORT + ADMIN_PORT_OFFSET
# The volumes are in memory, so that concurrent cases do not wait for each other's syncs.
VOLUME_OPTIONS = "size=1g"
HEALTHY_SYNC_MS = 1
START_SECONDS_MAX = 120
STATUS_SECONDS_MAX = 30
SECRET = "the secret of the sick-node drill"
LOCALHOST = "127.0.0.1 localhost\n"

Status = dict[str, Any]
"""The output of `weir status --json`."""


def name(number: int) -> str:
    return f"n{number}"


def number_of(node_name: str) -> int:
    return int(node_name.removeprefix("n"))


def host_name(number: int) -> str:
    return f"{name(number)}.weir.test"


def url(number: int) -> str:
    return f"redis://{host_name(number)}:{PORT}"


class Cluster:
    """`preload` is the library that slows down syncs."""

    def __init__(self, weir: Path, preload: Path, directory: Path, size: int, mtu: int) -> None:
        self.weir = weir
        self.preload = preload
        self.directory = directory
        self.numbers = list(range(1, size + 1))
        self.network = network.Network(self.numbers, mtu)
        self.running: dict[int, Node] = {}
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("WEIR_")}
        self.hosts = LOCALHOST + "".join(f"{network.address(n)} {host_name(n)}\n" for n in self.numbers)
        (directory / "hosts").write_text(self.hosts)
        subprocess.run(["mount", "--bind", directory / "hosts", "/etc/hosts"], check=True)
        for number in self.numbers:
            self.volume(number).mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", VOLUME_OPTIONS, "tmpfs", self.volume(number)], check=True)
            self.set_name_service(number, works=True)
            self.set_sync_ms(number, HEALTHY_SYNC_MS)

    def volume(self, number: int) -> Path:
        return self.directory / name(number)

    def data_directory(self, number: int) -> Path:
        return self.volume(number) / "data"

    def set_name_service(self, number: int, works: bool) -> None:
        # The file is mounted over the node's /etc/hosts, so it must be written in place.
        (self.volume(number) / "hosts").write_text(self.hosts if works else LOCALHOST)

    def set_sync_ms(self, number: int, milliseconds: int) -> None:
        draft = self.volume(number) / "sync-ms.new"
        draft.write_text(str(milliseconds))
        draft.replace(self.volume(number) / "sync-ms")

    def spawn(self, number: int, *flags: str) -> None:
        volume = self.volume(number)
        command = [
            *network.launcher(number),
            "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(volume / "hosts"),
            "env", f"LD_PRELOAD={self.preload}", f"SLOW_DIR={volume}",
            str(self.weir), "start", "--name", name(number), "--dir", str(self.data_directory(number)),
            "--port", str(PORT), "--plain-port", str(PLAIN_PORT), "--bind", "0.0.0.0",
            "--protected-mode=false", "--cluster-secret", SECRET, *flags,
        ]
        self.running[number] = Node(name(number), PORT, command, self.directory)

    def bootstrap(self, shards: int) -> Status:
        """Returns once each shard has its preferred leader."""
        members = ",".join(f"{name(number)}={host_name(number)}:{PORT}" for number in self.numbers)
        for number in self.numbers:
            self.spawn(number, "--cluster", members, "--shards", str(shards))

        def is_settled(status: Status) -> bool:
            preferred = all(shard["leader"] == shard["replicas"][0]["node"] for shard in status["shards"])
            return bool(status["healthy"]) and preferred

        status = self.wait_for(is_settled, self.numbers[0], START_SECONDS_MAX, pause_seconds=0.3)
        if status is None:
            raise Failure(f"the cluster did not settle within {START_SECONDS_MAX} s")
        return status

    def replace(self, number: int, seed: int) -> None:
        kill(self.running[number])
        self.spawn(number, "--join", f"{host_name(seed)}:{PORT}", "--advertise", host_name(number), "--replace")

    def check_running(self) -> None:
        for node in self.running.values():
            if node.process.poll() is not None:
                raise Failure(f"{node.name} exited with {node.process.returncode}\n{node.tail()}")

    def status(self, number: int) -> Status | None:
        """Returns None if the node gives no status."""
        command = [str(self.weir), "status", "--json", "--url", url(number)]
        try:
            result = subprocess.run(
                command, capture_output=True, env=self.environment, timeout=STATUS_SECONDS_MAX, check=False
            )
            status: Status = json.loads(result.stdout)
        except (subprocess.TimeoutExpired, json.JSONDecodeError):
            return None
        return status if "shards" in status else None

    def wait_for(
        self, condition: Callable[[Status], bool], number: int, seconds: float, pause_seconds: float = 1
    ) -> Status | None:
        """Returns the first status of this node that meets the condition, or None if none does in time."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.check_running()
            status = self.status(number)
            if status and condition(status):
                return status
            time.sleep(pause_seconds)
        return None
