"""The systems that the benchmark compares. A system is a server, its settings and a kind of worker."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from queues.servers import jetstream, kafka, rabbitmq, weir
from queues.servers.nodes import Nodes

Starter = Callable[[Path, list[str]], AbstractContextManager[Nodes]]
"""Takes a directory, and the words to put before each server's command."""


class System(NamedTuple):
    name: str
    label: str
    client: str
    """The load generator's -client."""
    start: Starter
    syncs: bool = True
    """Whether a confirmed job is on disk."""
    variant: bool = False
    """Another worker or version of Weir. By default, it runs only the first workload."""
    long_lived: bool = False
    """It starts slowly, so it is paused between turns. Such systems share a cluster if they have the same `start`."""
    jvm: bool = False


def all_systems(program: Path, baseline: Path | None) -> list[System]:
    current = partial(weir.start, program=program)
    systems = [
        System("weir", "Weir", "xtake-pipelined", current),
        System("weir-sequential", "Weir, XTAKE, sequential", "xtake-sequential", current, variant=True),
        System("weir-xack", "Weir, XREADGROUP, pipelined", "xreadgroup-pipelined", current, variant=True),
        System("weir-xack-sequential", "Weir, XREADGROUP, sequential", "xreadgroup-sequential", current, variant=True),
    ]
    if baseline:
        older = partial(weir.start, program=baseline)
        systems += [
            System("baseline", "Baseline, XREADGROUP, pipelined", "xreadgroup-pipelined", older, variant=True),
            System("baseline-sequential", "Baseline, XREADGROUP, sequential", "xreadgroup-sequential", older, variant=True),
        ]
    return [
        *systems,
        System("rabbitmq", "RabbitMQ", "rabbitmq", rabbitmq.start, long_lived=True),
        System("jetstream-sync", "JetStream, sync", "jetstream", partial(jetstream.start, sync=True)),
        System("kafka-sync", "Kafka, sync", "kafka-sync", kafka.start, long_lived=True, jvm=True),
        System("jetstream", "JetStream, no sync", "jetstream", partial(jetstream.start, sync=False), syncs=False),
        System("kafka", "Kafka, no sync", "kafka", kafka.start, syncs=False, long_lived=True, jvm=True),
    ]
