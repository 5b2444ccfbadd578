"""The processes of one cluster."""

import contextlib
import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from lib.testbed import wait_until
from local_cluster import Node

NAMES = ("n1", "n2", "n3")
NODES = len(NAMES)
# `free_ports` also checks the ports at these offsets.
PEER_PORT_OFFSET, SPARE_PORT_OFFSET = 10000, 20000
# Failure detectors must not fire in a cluster that was paused.
PAUSE_SECONDS_MAX = 24 * 3600


@dataclass
class Nodes:
    directory: Path
    version: str = ""
    members: list[Node] = field(default_factory=list)

    def spawn(self, name: str, port: int, command: list[str]) -> None:
        self.members.append(Node(name, port, command, self.directory))

    def wait_for_output(self, text: str) -> None:
        def has_printed(node: Node) -> bool:
            return text.encode() in node.out_path.read_bytes() + node.log_path.read_bytes()

        wait_until(f"all nodes print {text!r}", lambda: all(map(has_printed, self.members)), self.members)

    def pause(self) -> None:
        self._send(signal.SIGSTOP)

    @contextlib.contextmanager
    def resumed(self) -> Iterator["Nodes"]:
        self._send(signal.SIGCONT)
        yield self
        self.pause()

    def close(self) -> None:
        self._send(signal.SIGKILL)
        for node in self.members:
            node.process.wait()

    def _send(self, number: signal.Signals) -> None:
        for node in self.members:
            if node.process.poll() is None:
                os.killpg(node.process.pid, number)
