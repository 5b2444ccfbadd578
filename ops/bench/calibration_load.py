"""The load of ops/bench/calibrate on real nodes.

It follows the clients of `weir-sim report` (sim/src/report), including their timeouts and retries, because a failover
gap depends on those as much as on the cluster.
"""

import binascii
import itertools
import random
import socket
import threading
import time
from collections.abc import Callable, Sequence

from lib.dataset import encode

SHARDS = 3
SLOTS = 16384
# Writers that detect gaps.
PROBES_PER_SHARD = 2
PROBE_PAUSE_SECONDS = 0.01
CONNECT_SECONDS_MAX = 0.8
# Producers whose latency is measured, with one stream each.
PRODUCERS = 12
APPENDS_PER_SECOND = 48
ENTRY_BYTES = 200


def key_of_shard(prefix: str, shard: int) -> str:
    slots = range(shard * SLOTS // SHARDS, (shard + 1) * SLOTS // SHARDS)
    keys = (f"{prefix}{number}" for number in itertools.count())
    return next(key for key in keys if binascii.crc_hqx(key.encode(), 0) % SLOTS in slots)


class Client:
    """Appends to one key. Follows MOVED, and after any other failure asks a random node that has not timed out."""

    def __init__(self, nodes: Sequence[str], reply_seconds: float) -> None:
        self.nodes, self.reply_seconds = nodes, reply_seconds
        self.leader: str | None = None
        self.silent: set[str] = set()
        self.connections: dict[str, socket.socket] = {}

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def append(self, *words: str) -> bool:
        """Returns whether the XADD was acknowledged."""
        request = encode(*map(str.encode, words))
        while True:
            if self.silent.issuperset(self.nodes):
                self.silent.clear()
            node = self.leader or random.choice([node for node in self.nodes if node not in self.silent])
            self.leader = None
            try:
                reply = self.call(node, request)
            except OSError as error:
                if isinstance(error, TimeoutError):
                    self.silent.add(node)
                if connection := self.connections.pop(node, None):
                    connection.close()
                return False
            if reply.startswith(b"-MOVED"):
                self.leader = reply.split()[2].decode()
                continue
            if reply.startswith(b"$"):
                self.leader = node
                self.silent.clear()
            return self.leader is not None

    def call(self, node: str, request: bytes) -> bytes:
        if node not in self.connections:
            host, port = node.split(":")
            connection = socket.create_connection((host, int(port)), min(self.reply_seconds, CONNECT_SECONDS_MAX))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(self.reply_seconds)
            self.connections[node] = connection
        self.connections[node].sendall(request)
        reply = b""
        # An entry ID has two lines, and an error has one.
        while reply.count(b"\r\n") < (2 if reply.startswith(b"$") else 1):
            if not (data := self.connections[node].recv(4096)):
                raise ConnectionResetError
            reply += data
        return reply


class Load:
    """Runs until it is closed, with one thread per client."""

    def __init__(self, nodes: Sequence[str], reply_seconds: float) -> None:
        self.closed = threading.Event()
        # By shard: the times of the probes' acknowledgements, and the node that sent the latest.
        self.acknowledged: list[list[float]] = [[] for _ in range(SHARDS)]
        self.leaders: list[str | None] = [None] * SHARDS
        self.latencies_ms: list[float] = []
        jobs: list[tuple[Callable[[Client, int], None], int]] = []
        jobs += [(self.probe, number % SHARDS) for number in range(SHARDS * PROBES_PER_SHARD)]
        jobs += [(self.produce, number) for number in range(PRODUCERS)]
        self.clients = [Client(nodes, reply_seconds) for _ in jobs]
        self.threads = [
            threading.Thread(target=job, args=(client, number), daemon=True)
            for (job, number), client in zip(jobs, self.clients, strict=True)
        ]
        for thread in self.threads:
            thread.start()

    def close(self) -> None:
        self.closed.set()
        for thread, client in zip(self.threads, self.clients, strict=True):
            thread.join()
            client.close()

    def probe(self, client: Client, shard: int) -> None:
        key = key_of_shard("p", shard)
        while not self.closed.wait(PROBE_PAUSE_SECONDS):
            if client.append("XADD", key, "MAXLEN", "~", "1000", "*", "a", "1"):
                self.acknowledged[shard].append(time.monotonic())
                self.leaders[shard] = client.leader

    def produce(self, client: Client, number: int) -> None:
        key, filler = key_of_shard(f"s{number}-", number % SHARDS), "x" * ENTRY_BYTES
        producer, due = f"{random.getrandbits(64):016x}", time.monotonic() + number / APPENDS_PER_SECOND
        for entry in map(str, itertools.count()):
            if self.closed.wait(due - time.monotonic()):
                return
            began = time.monotonic()
            if client.append("XADD", key, "IDMP", producer, entry, "*", "n", entry, "filler", filler):
                self.latencies_ms.append((time.monotonic() - began) * 1000)
            while due < time.monotonic():
                due += PRODUCERS / APPENDS_PER_SECOND

    def longest_gap_ms(self, shard: int, start: float, end: float) -> float:
        """The longest time without an acknowledged write that overlaps the interval."""
        times = [*sorted(at for at in self.acknowledged[shard] if at < end), end]
        return 1000 * max(after - before for before, after in itertools.pairwise(times) if after >= start)
