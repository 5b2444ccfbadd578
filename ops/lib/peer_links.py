"""Proxies between the nodes of a local cluster, so that one node can be cut off from its peers but not from clients."""

import itertools
import subprocess
from collections.abc import Mapping
from pathlib import Path

from lib.driver import ROOT
from lib.proxy import Proxy

PRELOAD = ROOT / "tests/harness/src/slow/preload.c"
PEER_PORT_OFFSET = 10_000


class PeerLinks:
    """`ports` has the client port of each node number. A preloaded library sends peer connections to the proxies."""

    def __init__(self, directory: Path, ports: Mapping[int, int]) -> None:
        self.directory, self.library = directory, directory / "preload.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, PRELOAD, "-ldl"], check=True)
        for number in ports:
            self.settings(number).mkdir()
        self.proxies = {pair: Proxy() for pair in itertools.permutations(ports, 2)}
        for (source, target), proxy in self.proxies.items():
            port = ports[target] + PEER_PORT_OFFSET
            (self.settings(source) / f"proxy-{port}").write_text(str(proxy.expose(port)))

    def settings(self, number: int) -> Path:
        return self.directory / f"links-{number}"

    def launcher(self, number: int) -> list[str]:
        """The words to put before the node's command."""
        return ["env", f"LD_PRELOAD={self.library}", f"SLOW_DIR={self.settings(number)}"]

    def isolate(self, number: int) -> None:
        """Drops everything between this node and the others from now on."""
        for pair, proxy in self.proxies.items():
            proxy.is_cut = number in pair

    def close(self) -> None:
        for proxy in self.proxies.values():
            proxy.close()
