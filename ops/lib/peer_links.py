"""Proxies between the nodes of a local cluster, so that one node can be cut off from its peers but not from clients."""

import contextlib
import socket
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path

from lib.driver import ROOT

PRELOAD = ROOT / "tests/harness/src/slow/preload.c"
PEER_PORT_OFFSET = 10_000
HOST = "127.0.0.1"


class PeerLinks:
    """`ports` has the client port of each node number. A preloaded library sends peer connections to the proxies."""

    def __init__(self, directory: Path, ports: Mapping[int, int]) -> None:
        self.directory, self.library = directory, directory / "preload.so"
        self.isolated: int | None = None
        self.listeners: list[socket.socket] = []
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, PRELOAD, "-ldl"], check=True)
        for source in ports:
            self.settings(source).mkdir()
            for target in ports.keys() - {source}:
                listener, port = socket.create_server((HOST, 0)), ports[target] + PEER_PORT_OFFSET
                (self.settings(source) / f"proxy-{port}").write_text(str(listener.getsockname()[1]))
                self.listeners.append(listener)
                threading.Thread(target=self.accept, args=(listener, port, {source, target}), daemon=True).start()

    def settings(self, number: int) -> Path:
        return self.directory / f"links-{number}"

    def launcher(self, number: int) -> list[str]:
        """The words to put before the node's command."""
        return ["env", f"LD_PRELOAD={self.library}", f"SLOW_DIR={self.settings(number)}"]

    def isolate(self, number: int) -> None:
        """Drops everything between this node and the others from now on."""
        self.isolated = number

    def close(self) -> None:
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def accept(self, listener: socket.socket, port: int, nodes: set[int]) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(listener.accept()[0], port, nodes), daemon=True).start()

    def serve(self, caller: socket.socket, port: int, nodes: set[int]) -> None:
        with caller, contextlib.suppress(OSError), socket.create_connection((HOST, port)) as callee:
            threading.Thread(target=self.forward, args=(callee, caller, nodes), daemon=True).start()
            self.forward(caller, callee, nodes)

    def forward(self, source: socket.socket, sink: socket.socket, nodes: set[int]) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65_536):
                if self.isolated not in nodes:
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)
