"""Three Weir nodes, and one Redis."""

import contextlib
import timeit
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lib.testbed import MAXMEMORY, Cluster, redis_server, wait_until
from local_cluster import PLAIN
from redis import Redis

from workers.programs import Program, conda_programs
from workers.store import COMMIT_PROBES, DATA

DATABASE_1_SLOT = 10_125
TIMEOUT_SECONDS = 60
# The defaults of weir-queue. The group exists before its backlog, so that no measurement includes indexing.
POLICY = (
    "ACKWAIT 30000 BACKOFF 1000,5000,15000,30000,60000,120000,300000 JITTER 20 MAXDELIVER 10 DEADLETTER {load}:dead "
    "CONSUMERTTL 3600000 KEYFIELD key PRIORITYFIELD priority"
)
APPEND = "for _ = 1, tonumber(ARGV[1]) do redis.call('XADD', KEYS[1], '*', unpack(ARGV, 2)) end"
JOBS_PER_SCRIPT = 2000


class RespStore:
    def __init__(self, port: int) -> None:
        self.port, self.url = port, f"redis://127.0.0.1:{port}/1"
        self.client: Any = Redis.from_url(self.url, socket_timeout=TIMEOUT_SECONDS)

    def call(self, command: str) -> Any:
        return self.client.execute_command(*command.split())

    def clear(self) -> None:
        self.call("FLUSHDB")

    def commit_times_ms(self) -> list[float]:
        return [each * 1000 for each in timeit.repeat(lambda: self.call("INCR probe"), number=1, repeat=COMMIT_PROBES)]


class RedisStore(RespStore):
    def fill(self, program: Program, jobs: int) -> None:
        with program.running("producer") as producer:
            wait_until("the backlog is complete", lambda: producer.jobs() >= jobs)


class WeirStore(RespStore):
    def __init__(self, cluster: Cluster, at_leader: bool) -> None:
        client: Any = Redis("127.0.0.1", cluster.port(1))
        ranges = client.execute_command("CLUSTER", "SLOTS")
        leader = next(node[1] for first, last, node, *_ in ranges if first <= DATABASE_1_SLOT <= last)
        super().__init__(PLAIN + next(node.port for node in cluster.running.values() if (node.port == leader) == at_leader))
        self.cluster = cluster

    def fill(self, program: Program, jobs: int) -> None:
        self.call("XGROUP CREATE load workers 0 MKSTREAM")
        self.call("XCFGSET load RETAIN-UNACKED yes")
        self.call(f"XGROUP POLICY load workers {POLICY}")
        self.append(jobs, *(("key", "acme") if "one_key" in program.options else ()))

    def append(self, jobs: int, *fields: str) -> None:
        pipeline = self.client.pipeline(transaction=False)
        for first in range(0, jobs, JOBS_PER_SCRIPT):
            pipeline.eval(APPEND, 1, "load", min(JOBS_PER_SCRIPT, jobs - first), "data", DATA, *fields)
        pipeline.execute()


@contextlib.contextmanager
def start_weir(server: Path, at_leader: bool, directory: Path, launcher: list[str]) -> Iterator[WeirStore]:
    with contextlib.closing(Cluster(server, directory, 3, plain_ports=True)) as cluster:
        cluster.bootstrap(3, None, *MAXMEMORY, launcher=launcher)
        yield WeirStore(cluster, at_leader)


@contextlib.contextmanager
def start_redis(directory: Path, launcher: list[str]) -> Iterator[RedisStore]:
    server = conda_programs("redis-server") / "redis-server"
    with redis_server(server, directory / "redis", "--appendonly yes --appendfsync always", launcher=launcher) as node:
        yield RedisStore(node.port)
