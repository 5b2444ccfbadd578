"""Kafka, with a broker and a KRaft controller in each process. The load generator sets the flush interval."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from lib.driver import ROOT, Failure
from lib.library_programs import BUILD_CLASSPATH, JVM_FLAGS, run_tool
from local_cluster import free_ports

from queues.servers.nodes import NAMES, NODES, PAUSE_SECONDS_MAX, PEER_PORT_OFFSET, Nodes

POM, CLASS_PATH = ROOT / "ops/bench/queues/pom.xml", ROOT / "target/kafka-classpath"
CLUSTER_ID = "d2Vpci1xdWV1ZS1iZW5jaA"
# The flags of Kafka's start scripts.
SERVER_FLAGS = [
    "-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15",
]
SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "auto.create.topics.enable": "false",
    "min.insync.replicas": 2,
    "group.share.partition.max.record.locks": 4000,
    # These shorten the start of the cluster, and the time until a new worker is assigned its queue.
    "offsets.topic.num.partitions": NODES,
    "share.coordinator.state.topic.num.partitions": NODES,
    "group.share.min.heartbeat.interval.ms": 1000,
    "group.share.heartbeat.interval.ms": 1000,
    "group.share.assignment.interval.ms": 0,
    "group.share.assignor.offload.enable": "false",
    "broker.session.timeout.ms": PAUSE_SECONDS_MAX * 1000,
    "controller.quorum.fetch.timeout.ms": PAUSE_SECONDS_MAX * 1000,
    "replica.lag.time.max.ms": PAUSE_SECONDS_MAX * 1000,
    "replica.socket.timeout.ms": PAUSE_SECONDS_MAX * 1000,
    "request.timeout.ms": PAUSE_SECONDS_MAX * 1000,
}


@contextlib.contextmanager
def start(directory: Path, launcher: list[str]) -> Iterator[Nodes]:
    jars, first_port = class_path(), free_ports(NODES)
    version = re.findall(r"kafka-server-([\d.]+)\.jar", jars)[0]
    for index, name in enumerate(NAMES):
        lines = [f"{key}={value}\n" for key, value in settings(index, first_port).items()]
        (directory / f"{name}.properties").write_text("".join(lines))
    format_storage(directory, jars)
    with contextlib.closing(Nodes(directory, version)) as nodes:
        for port, name in enumerate(NAMES, first_port):
            nodes.spawn(name, port, [*launcher, "java", *SERVER_FLAGS, "-cp", jars, "kafka.Kafka", f"{name}.properties"])
        nodes.wait_for_output("Kafka Server started")
        yield nodes


def class_path() -> str:
    if not CLASS_PATH.exists() or CLASS_PATH.stat().st_mtime < POM.stat().st_mtime:
        CLASS_PATH.unlink(missing_ok=True)
        run_tool(POM.parent, "mvn", "--batch-mode", "--quiet", BUILD_CLASSPATH, f"-Dmdep.outputFile={CLASS_PATH}")
    return CLASS_PATH.read_text()


def settings(index: int, first_port: int) -> dict[str, object]:
    controllers = [f"127.0.0.1:{first_port + each + PEER_PORT_OFFSET}" for each in range(NODES)]
    return {
        **SETTINGS,
        "node.id": index,
        "log.dirs": NAMES[index],
        "listeners": f"PLAINTEXT://127.0.0.1:{first_port + index},CONTROLLER://{controllers[index]}",
        "controller.quorum.voters": ",".join(f"{each}@{address}" for each, address in enumerate(controllers)),
    }


def format_storage(directory: Path, jars: str) -> None:
    command = ["java", *JVM_FLAGS, "-cp", jars, "kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID]
    with contextlib.closing(Nodes(directory)) as tools:
        for name in NAMES:
            tools.spawn(f"format-{name}", 0, [*command, "--config", f"{name}.properties"])
        for tool in tools.members:
            if tool.process.wait() != 0:
                raise Failure(f"cannot format Kafka's storage\n{tool.tail()}")
