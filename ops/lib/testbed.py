"""Local servers for tests, drills and benchmarks: a Weir cluster whose members can change, and Redis."""

import contextlib
import errno
import os
import shlex
import shutil
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from local_cluster import PLAIN, TLS, Node, free_ports

from lib.driver import Failure

PEER_PORT_OFFSET = 10000
ADMIN_PORT_OFFSET = 20000
TIMEOUT_SECONDS = 300
# What the manual advises for an unknown workload: 40% of the machine.
MAXMEMORY = ("--maxmemory", str(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") * 2 // 5))


def wait_until(what: str, condition: Callable[[], bool], nodes: Sequence[Node] = ()) -> None:
    """Polls the condition. Fails early if one of the nodes exits."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        for node in nodes:
            if node.process.poll() is not None:
                raise Failure(f"{node.name} exited with {node.process.returncode}\n{node.tail()}")
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {what}")
        time.sleep(0.05)


def kill(node: Node) -> None:
    node.process.kill()
    node.process.wait()


def reserve_ports(nodes: int) -> tuple[int, contextlib.ExitStack]:
    """Returns a first port, and locks that keep other clusters off the nodes' ports, even while a node is down.

    The lock on a TCP port is a UDP socket with the same number, as in tests/harness/src/ports.rs.
    """
    while True:
        first = free_ports(nodes)
        with contextlib.ExitStack() as locks:
            try:
                for port in range(first, first + nodes):
                    for offset in (0, TLS, PLAIN, PEER_PORT_OFFSET, ADMIN_PORT_OFFSET):
                        locks.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port + offset))
                return first, locks.pop_all()
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise


class Cluster:
    """Nodes n1, n2 and so on, on the loopback interface, addressed by number."""

    def __init__(self, weir: Path, directory: Path, nodes_max: int = 5, plain_ports: bool = False) -> None:
        self.weir, self.directory, self.plain_ports = weir, directory, plain_ports
        self.first_port, self.port_locks = reserve_ports(nodes_max)
        self.running: dict[int, Node] = {}

    def close(self) -> None:
        for node in self.running.values():
            kill(node)
        self.port_locks.close()

    def port(self, number: int) -> int:
        return self.first_port + number - 1

    def address(self, number: int) -> str:
        return f"127.0.0.1:{self.port(number)}"

    def spawn(self, number: int, *flags: str, launcher: Sequence[str] = ()) -> None:
        name, port = f"n{number}", self.port(number)
        command = [*launcher, str(self.weir), "start", "--name", name, "--dir", name, "--port", str(port), *flags]
        if self.plain_ports:
            command += ["--plain-port", str(port + PLAIN)]
        self.running[number] = Node(name, port, command, self.directory)

    def members(self, count: int) -> str:
        return ",".join(f"n{number}={self.address(number)}" for number in range(1, count + 1))

    def bootstrap(self, count: int, shards: int | None, *flags: str, launcher: Sequence[str] = ()) -> list[Node]:
        """Starts a new cluster, and returns its nodes once it is healthy."""
        layout = ["--cluster", self.members(count), *(["--shards", str(shards)] if shards else [])]
        for number in range(1, count + 1):
            self.spawn(number, *layout, *flags, launcher=launcher)
        self.wait_healthy()
        return list(self.running.values())

    def join(self, number: int, *flags: str) -> None:
        self.spawn(number, "--join", self.address(max(self.running)), *flags)
        self.wait_healthy()

    def lose_disk(self, number: int) -> None:
        kill(self.running.pop(number))
        shutil.rmtree(self.directory / f"n{number}")

    def remove(self, number: int) -> None:
        self.operate("node", "remove", f"n{number}")
        node = self.running[number]
        if node.process.wait(TIMEOUT_SECONDS) != 0:
            raise Failure(f"{node.name} exited with {node.process.returncode} after its removal\n{node.tail()}")
        del self.running[number]
        self.wait_healthy()

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.weir), *words, "--yes", "--url", f"redis://{self.address(max(self.running))}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
        return subprocess.run(
            command, capture_output=True, text=True, env=environment, timeout=TIMEOUT_SECONDS, check=False
        )

    def operate(self, *words: str) -> None:
        result = self.run(*words)
        if result.returncode != 0:
            raise Failure(f"weir {' '.join(words)} failed:\n{result.stdout}{result.stderr}")

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{node.process.pid}/stat").read_text() for node in self.running.values())
        ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[11:13])
        return ticks / os.sysconf("SC_CLK_TCK")

    def wait_healthy(self) -> None:
        nodes = list(self.running.values())
        wait_until("all nodes are ready", lambda: all(node.ready() for node in nodes), nodes)
        wait_until("`weir status` succeeds", lambda: self.run("status").returncode == 0, nodes)


def admin_page(client_port: int, path: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{client_port + ADMIN_PORT_OFFSET}{path}", timeout=60) as reply:
        return str(reply.read().decode())


@contextlib.contextmanager
def redis_server(
    server: Path, directory: Path, settings: str, port: int | None = None, launcher: Sequence[str] = ()
) -> Iterator[Node]:
    """Runs Redis in a new directory."""
    directory.mkdir()
    port = port or free_ports(1)
    command = [*launcher, str(server), "--bind", "127.0.0.1", "--port", str(port), *shlex.split(settings)]
    node = Node(directory.name, port, command, directory)
    try:
        wait_until("Redis is ready", lambda: "Ready to accept connections" in node.out_path.read_text(), [node])
        yield node
    finally:
        kill(node)
