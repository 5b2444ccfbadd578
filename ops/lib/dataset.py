"""Streams of reproducible random entries, loaded quickly into Weir or Redis."""

import itertools
import math
import random
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from redis import Redis, RedisCluster
from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

from lib.driver import Failure
from lib.testbed import TIMEOUT_SECONDS

STREAMS = 6
PIPELINE_BYTES = 1_000_000
PIPELINE_COMMANDS = 2000
TRANSIENT = (b"-MOVED", b"-TRYAGAIN", b"-CLUSTERDOWN", b"-UNKNOWN")


def spread_keys(prefix: str, count: int) -> list[str]:
    """One key in each of `count` equal slot ranges, so that shards get equal shares."""
    names = (f"{prefix}:{number}" for number in itertools.count())
    return [
        next(name for name in names if key_slot(name.encode()) * count // REDIS_CLUSTER_HASH_SLOTS == part)
        for part in range(count)
    ]


def encode(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def send_all(port: int, remaining: Iterator[bytes]) -> None:
    """Sends encoded commands in pipelines, and fails on any error reply."""
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as replies:
        while batch := b"".join(itertools.islice(remaining, PIPELINE_COMMANDS)):
            connection.sendall(batch + encode(b"PING"))
            while (line := replies.readline()) != b"+PONG\r\n":
                if not line or line.startswith(b"-"):
                    raise Failure(f"loading failed: {line!r}")


class Dataset:
    """Each stream repeats one pipeline of entries, which is far longer than the blocks that Redis compresses."""

    def __init__(self, megabytes: int, entry_bytes: int = 1000, keys: list[str] | None = None) -> None:
        self.keys = keys or spread_keys("data", STREAMS)
        self.length = math.ceil(megabytes * 1_000_000 / entry_bytes / len(self.keys))
        rng = random.Random(0)
        self.values = [rng.randbytes(entry_bytes) for _ in range(math.ceil(PIPELINE_BYTES / entry_bytes))]

    def load(self, port: int) -> None:
        with ThreadPoolExecutor(STREAMS) as pool:
            list(pool.map(self.load_stream, self.keys, itertools.repeat(port)))

    def load_stream(self, key: str, port: int) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while error := self.fill(key.encode(), port):
            if not error.startswith(TRANSIENT) or time.monotonic() > deadline:
                raise Failure(f"cannot load {key}: {error!r}")
            if error.startswith(b"-MOVED"):
                port = int(error.rpartition(b":")[2])
            time.sleep(0.05)

    def fill(self, key: bytes, port: int) -> bytes | None:
        """Appends until the stream is full, or returns an error reply. redis-py would encode every command again."""
        # MAXLEN keeps the length exact if a write with an unknown outcome is applied late.
        commands = [encode(b"XADD", key, b"MAXLEN", b"%d" % self.length, b"*", b"v", value) for value in self.values]
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as server, server.makefile("rb") as replies:
            count = 0
            while True:
                server.sendall(b"".join([*commands[:count], encode(b"XLEN", key)]))
                reply = next((line for line in replies if line.startswith((b":", b"-"))), b"-connection closed")
                if reply.startswith(b"-"):
                    return reply
                count = self.length - int(reply[1:])
                if count == 0:
                    return None

    def check(self, client: Redis | RedisCluster) -> None:
        for key in self.keys:
            if (length := client.xlen(key)) != self.length:
                raise Failure(f"{key} has {length} entries instead of {self.length}")
