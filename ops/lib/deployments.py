"""Weir and Redis, each with a cluster, a plain address and sentinels, and with a leader that can be killed."""

import binascii
import contextlib
import itertools
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import redis
from local_cluster import PLAIN, Node, free_ports
from redis.backoff import NoBackoff
from redis.retry import Retry

from lib.driver import ROOT, Failure
from lib.peer_links import PeerLinks
from lib.testbed import Cluster, kill, wait_until

HOST, MASTER_NAME = "127.0.0.1", "mymaster"
NODES = 3
# Offsets from a Weir node's client port.
REPLICA, SENTINEL = NODES, 2 * NODES
# As in node/types/src/database.rs.
SLOTS, HOME_STEP = 16_384, 10_125
SWITCH_SECONDS_MAX = 2
SWITCH_TIMEOUT_SECONDS = 30
ISOLATION_NOTICED_SECONDS = 5


def call(port: int, *words: str | int) -> Any:
    """Returns the unprocessed RESP2 reply."""
    with redis.Redis(HOST, port, protocol=2, decode_responses=True, socket_timeout=10) as client:
        client.response_callbacks.clear()
        return client.execute_command(*words)


def key_in_slot(slot: int) -> str:
    return next(key for key in map(str, itertools.count()) if binascii.crc_hqx(key.encode(), 0) % SLOTS == slot)


def primaries(port: int) -> list[int]:
    """The port of each slot's primary as one node sees it, or 0."""
    ports = [0] * SLOTS
    for first, last, primary, *_ in call(port, "CLUSTER", "SLOTS"):
        ports[first : last + 1] = [primary[1]] * (last + 1 - first)
    return ports


def cluster_agrees(nodes: Sequence[Node]) -> bool:
    """Whether the nodes name the same primaries, and only from among themselves."""
    first, *others = [primaries(node.port) for node in nodes]
    serving = all("cluster_state:ok" in call(node.port, "CLUSTER", "INFO") for node in nodes)
    return serving and all(view == first for view in others) and set(first) <= {node.port for node in nodes}


def named_port(sentinel: int) -> int:
    return int(call(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME)[1])


def kill_named(node: Node, port: int, sentinels: Sequence[int]) -> float:
    """Kills the node that serves the port. Returns the seconds until all these sentinels announce its successor."""
    with contextlib.ExitStack() as stack:
        subscriptions = []
        for sentinel in sentinels:
            if named_port(sentinel) != port:
                raise Failure(f"the sentinel on port {sentinel} no longer names {node.name}")
            client = stack.enter_context(redis.Redis(HOST, sentinel, protocol=2, decode_responses=True))
            subscription = stack.enter_context(client.pubsub())
            subscription.subscribe("+switch-master")
            subscription.get_message(timeout=SWITCH_TIMEOUT_SECONDS)
            subscriptions.append(subscription)
        began = time.monotonic()
        kill(node)
        for subscription in subscriptions:
            message = subscription.get_message(timeout=SWITCH_TIMEOUT_SECONDS)
            if not message or not message["data"].startswith(f"{MASTER_NAME} {HOST} {port} {HOST} "):
                raise Failure(f"expected +switch-master from port {port}, got {message}")
        return time.monotonic() - began


class WeirDeployment:
    """Three nodes. The victim leads the clients' database, and the sentinels name it. `plain` is on another node."""

    stream_setting = "RETAIN-MAXLEN"

    def __init__(
        self,
        stack: contextlib.ExitStack,
        weir: Path,
        directory: Path,
        *,
        shards: int = NODES,
        sentinels: bool = True,
        replica_ports: bool = False,
        plain_database: int = 0,
        flags: Sequence[str] = (),
        peer_links: bool = False,
    ) -> None:
        self.shards = shards
        self.testbed = stack.enter_context(contextlib.closing(Cluster(weir, directory, 3 * NODES, plain_ports=True)))
        ports = {number: self.testbed.port(number) for number in range(1, NODES + 1)}
        self.links = stack.enter_context(contextlib.closing(PeerLinks(directory, ports))) if peer_links else None
        for number, port in ports.items():
            words = ["--cluster", self.testbed.members(NODES), "--shards", str(shards), *flags]
            words += ["--sentinel-port", str(port + SENTINEL)] if sentinels else []
            words += ["--replica-port", str(port + REPLICA)] if replica_ports else []
            words += ["--plain-database", str(plain_database)] if plain_database else []
            self.testbed.spawn(number, *words, launcher=self.links.launcher(number) if self.links else ())
        self.nodes = list(self.testbed.running.values())
        self.cluster = [node.port for node in self.nodes]
        self.sentinels = [port + SENTINEL for port in self.cluster if sentinels]
        self.wait_balanced()

        slots = primaries(self.cluster[0])
        leaders = [slots[database * HOME_STEP % SLOTS] for database in range(16)]
        victim = leaders[plain_database or 1]
        if sentinels and plain_database:
            wait_until("the sentinels name the database's leader", lambda: self.named_ports() == {victim + PLAIN})
        elif sentinels:
            victim = named_port(self.sentinels[0]) - PLAIN
        self.database = 0 if plain_database else leaders.index(victim, 1)
        self.victim = self.nodes[self.cluster.index(victim)]
        self.survivors = [node for node in self.nodes if node is not self.victim]
        self.plain = self.survivors[0].port + PLAIN

    def named_ports(self) -> set[int]:
        return set(map(named_port, self.sentinels))

    def wait_balanced(self) -> None:
        def balanced() -> bool:
            slots, per_shard = primaries(self.cluster[0]), SLOTS / self.shards
            return all(round(slots.count(port) / per_shard) >= self.shards // NODES for port in self.cluster)

        self.testbed.wait_healthy()
        wait_until("the leaders are balanced", lambda: balanced() and cluster_agrees(self.nodes), self.nodes)
        wait_until("the sentinels agree", lambda: len(self.named_ports()) <= 1, self.nodes)

    def kill_leader(self) -> float:
        """Waits for the failover. Returns the seconds until +switch-master."""
        sentinels = [port for port in self.sentinels if port != self.victim.port + SENTINEL]
        seconds = kill_named(self.victim, self.victim.port + PLAIN, sentinels)
        wait_until("all shards have a new leader", lambda: cluster_agrees(self.survivors), self.survivors)
        return seconds

    def signal_leader(self, number: signal.Signals) -> None:
        self.victim.process.send_signal(number)

    def isolate_leader(self) -> None:
        assert self.links, "needs peer_links"
        self.links.isolate(self.nodes.index(self.victim) + 1)

    def wait_isolation_noticed(self) -> None:
        """Returns once the isolated node's sentinel names no master. That takes two failed calls to each peer."""
        deadline = time.monotonic() + ISOLATION_NOTICED_SECONDS
        port, no_retry = self.victim.port + SENTINEL, Retry(NoBackoff(), 0)
        with (
            redis.Redis(HOST, port, protocol=2, socket_timeout=10, retry=no_retry) as sentinel,
            contextlib.suppress(redis.ConnectionError),
        ):
            while time.monotonic() < deadline:
                sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME)
                time.sleep(0.1)
            raise Failure(f"the isolated sentinel still names a master after {ISOLATION_NOTICED_SECONDS} s")

    def restart(self) -> None:
        """Returns once the node leads its share of the shards again."""
        self.victim.start()
        self.wait_balanced()


class RedisDeployment:
    """A cluster, a standalone server and a server with sentinels. Each primary has two replicas, as in Weir.

    The victims are a primary of the cluster, the sentinels' primary and one sentinel. The primaries return as replicas.
    """

    stream_setting = "IDMP-MAXSIZE"
    database = 1

    def __init__(self, stack: contextlib.ExitStack, directory: Path) -> None:
        self.stack, self.directory = stack, directory
        self.programs = Path(subprocess.check_output([ROOT / "ops/conda-install", "redis-server"], text=True).strip())
        self.ports = itertools.count(free_ports(6 * NODES))
        # CLUSTER SLOTS omits a replica until it has received something, such as a ping.
        clustered = ["cluster-enabled yes", "cluster-node-timeout 2000", "repl-ping-replica-period 1"]
        self.nodes = [self.start(*clustered) for _ in range(3 * NODES)]
        self.cluster = [node.port for node in self.nodes[:NODES]]
        addresses = [f"{HOST}:{node.port}" for node in self.nodes]
        create = ["--cluster", "create", *addresses, "--cluster-replicas", "2", "--cluster-yes"]
        subprocess.run([self.programs / "redis-cli", *create], stdout=subprocess.DEVNULL, check=True)
        self.plain, self.monitored = self.start_replicated().port, self.start_replicated()
        monitor = [
            f"sentinel monitor {MASTER_NAME} {HOST} {self.monitored.port} 2",
            f"sentinel down-after-milliseconds {MASTER_NAME} 2000",
            f"sentinel failover-timeout {MASTER_NAME} 5000",
        ]
        self.monitors = [self.start(*monitor, sentinel=True) for _ in range(NODES)]
        self.sentinels = [node.port for node in self.monitors]
        wait_until(
            "the sentinels know each other",
            lambda: all(len(call(port, "SENTINEL", "SENTINELS", MASTER_NAME)) == 2 for port in self.sentinels),
        )
        self.wait_replicated(self.nodes, 2)

    def start(self, *settings: str, sentinel: bool = False) -> Node:
        port = next(self.ports)
        directory = self.directory / f"redis-{port}"
        directory.mkdir()
        common = [f"bind {HOST}", f"port {port}", 'save ""', "repl-diskless-sync-delay 0"]
        (directory / "redis.conf").write_text("\n".join([*common, *settings, ""]))
        command = [str(self.programs / "redis-server"), "redis.conf", *(["--sentinel"] if sentinel else [])]
        node = Node(directory.name, port, command, directory)
        self.stack.callback(kill, node)
        self.wait_ready(node)
        return node

    def start_replicated(self) -> Node:
        primary = self.start()
        for _ in range(2):
            self.start(f"replicaof {HOST} {primary.port}")
        wait_until("the replicas are online", lambda: self.replicas(primary.port) == 2)
        return primary

    @staticmethod
    def wait_ready(node: Node) -> None:
        signs = ("Ready to accept connections", "+monitor")
        wait_until("Redis is ready", lambda: any(sign in node.out_path.read_text() for sign in signs), [node])

    @staticmethod
    def replicas(port: int) -> int:
        return str(call(port, "INFO", "replication")).count("state=online")

    def wait_replicated(self, nodes: Sequence[Node], replicas: int) -> None:
        wait_until("the cluster serves", lambda: cluster_agrees(nodes), nodes)
        ports = {*primaries(nodes[0].port), named_port(self.sentinels[-1])}
        wait_until("the replicas are online", lambda: all(self.replicas(port) >= replicas for port in ports), nodes)

    def kill_leader(self) -> float:
        kill(self.nodes[0])
        kill(self.monitors[0])
        seconds = kill_named(self.monitored, self.monitored.port, self.sentinels[1:])
        self.wait_replicated(self.nodes[1:], 1)
        return seconds

    def signal_leader(self, number: signal.Signals) -> None:
        """Signals the sentinels' primary and the first sentinel, which in Weir are one process."""
        for node in (self.monitored, self.monitors[0]):
            node.process.send_signal(number)

    def restart(self) -> None:
        # The sentinel starts first and learns of the failover, or it would direct clients to the empty old primary.
        self.monitors[0].start()
        self.wait_ready(self.monitors[0])
        wait_until("the sentinels agree", lambda: len(set(map(named_port, self.sentinels))) == 1)
        for node in (self.nodes[0], self.monitored):
            node.start()
            self.wait_ready(node)
        self.wait_replicated(self.nodes, 2)
