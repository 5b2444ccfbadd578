"""redis-py clients that append to every shard, and the audit of their entries."""

import collections
import itertools
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from lib.driver import Failure
from redis import Redis, RedisCluster
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.exceptions import RedisClusterException, RedisError
from redis.retry import Retry

from sick_node.cluster import PLAIN_PORT, PORT, Status, host_name

TIMEOUTS: dict[str, Any] = {"socket_timeout": 1, "socket_connect_timeout": 1}
INTERVAL_SECONDS = 0.05
STALL_SECONDS = 0.25
# Some entries need more than one packet. The period is prime, so that each shard gets them.
LARGE_EVERY = 11
LARGE_PACKETS = 2.7
PAGE_ENTRIES = 1000
READ_SECONDS_MAX = 60
ERRORS = (RedisError, RedisClusterException)


def key_in(shard: Status, prefix: str) -> str:
    keys = (f"{prefix}-{number}" for number in itertools.count())
    return next(key for key in keys if any(first <= key_slot(key.encode()) <= last for first, last in shard["slots"]))


def cluster_client(number: int) -> RedisCluster:
    return RedisCluster(host=host_name(number), port=PORT, **TIMEOUTS)


def plain_client(number: int, database: int = 0) -> Redis:
    return Redis(host=host_name(number), port=PLAIN_PORT, db=database, **TIMEOUTS)


def impatient_client(number: int) -> Redis:
    return Redis(host=host_name(number), port=PLAIN_PORT, retry=Retry(NoBackoff(), 0), **TIMEOUTS)


class Success(NamedTuple):
    time: float
    shard: int
    payload: str


class Stall(NamedTuple):
    start: float
    seconds: float
    shard: int


class Writer:
    """Appends to the shards in turn, and repeats each append until it succeeds.

    redis-py itself resends a command after a timeout, so each append has IDMP ids. With a `fallback`, the writer changes
    to that client at its first error.
    """

    def __init__(
        self, name: str, client: Redis | RedisCluster, keys: Mapping[int, str], mtu: int, fallback: Redis | None = None
    ) -> None:
        self.name = name
        self.client = client
        self.keys = keys
        self.large_bytes = round(LARGE_PACKETS * mtu)
        self.fallback = fallback
        self.successes: list[Success] = []
        self.errors: collections.Counter[str] = collections.Counter()
        self.current_shard = min(keys)
        self.is_stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        sequence = 0
        shards = list(self.keys)
        while not self.is_stopped.is_set():
            began = time.monotonic()
            self.current_shard = shards[sequence % len(shards)]
            if self.append(sequence):
                sequence += 1
            time.sleep(max(0.0, began + INTERVAL_SECONDS - time.monotonic()))

    def append(self, sequence: int) -> bool:
        payload = f"{self.name}/{sequence}"
        padding = "." * (self.large_bytes if sequence % LARGE_EVERY == 0 else 1)
        key = self.keys[self.current_shard]
        try:
            self.client.xadd(key, {"payload": payload, "padding": padding}, idmp=(self.name, payload.encode()))
        except ERRORS as error:
            self.errors[f"{type(error).__name__}: {error}"] += 1
            self.client = self.fallback or self.client
            return False
        self.successes.append(Success(time.monotonic(), self.current_shard, payload))
        return True

    def stalls(self, start: float, end: float) -> Iterator[Stall]:
        """Each stall belongs to the shard for which the writer was waiting."""
        previous = start
        for success in [*self.successes, Success(end, self.current_shard, "")]:
            now = min(success.time, end)
            if now - previous > STALL_SECONDS:
                yield Stall(previous, now - previous, success.shard)
            previous = max(previous, now)


def count_payloads(client: Redis, key: str) -> collections.Counter[str]:
    counts: collections.Counter[str] = collections.Counter()
    deadline = time.monotonic() + READ_SECONDS_MAX
    start = "-"
    while True:
        try:
            page: Any = client.xrange(key, start, "+", count=PAGE_ENTRIES)
        except ERRORS as error:
            if time.monotonic() > deadline:
                raise Failure(f"cannot read {key} for the audit: {error}") from error
            time.sleep(0.5)
            continue
        if not page:
            return counts
        counts.update(fields[b"payload"].decode() for _, fields in page)
        start = f"({page[-1][0].decode()}"
