"""RabbitMQ, with its own Erlang port mapper."""

import contextlib
import os
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lib.driver import ROOT, Failure
from local_cluster import free_ports

from queues.servers.nodes import NAMES, NODES, PAUSE_SECONDS_MAX, PEER_PORT_OFFSET, SPARE_PORT_OFFSET, Nodes


@contextlib.contextmanager
def start(directory: Path, launcher: list[str]) -> Iterator[Nodes]:
    prefix, first_port = install(), free_ports(NODES)
    mapper_port = first_port + SPARE_PORT_OFFSET
    cookie = directory / ".erlang.cookie"
    cookie.touch(0o600)
    cookie.write_text(secrets.token_hex())
    with (
        contextlib.closing(Nodes(directory)) as mapper,
        contextlib.closing(Nodes(directory, prefix.name.removeprefix("rabbitmq-server-"))) as nodes,
    ):
        mapper.spawn("epmd", mapper_port, [f"{prefix}/bin/epmd", "-address", "127.0.0.1", "-port", str(mapper_port)])
        for port, name in enumerate(NAMES, first_port):
            (directory / f"{name}.conf").write_text("\n".join(settings(port)) + "\n")
            variables = environment(prefix, directory / name, port, mapper_port)
            nodes.spawn(name, port, [*launcher, "env", *variables, f"{prefix}/lib/rabbitmq/sbin/rabbitmq-server"])
            # Nodes that start together can form separate clusters.
            nodes.wait_for_output("Server startup complete")
        yield nodes


def install() -> Path:
    try:
        return Path(subprocess.check_output([ROOT / "ops/conda-install", "rabbitmq-server"], text=True).strip()).parent
    except subprocess.CalledProcessError as error:
        raise Failure("cannot install RabbitMQ; use --systems to leave it out") from error


def settings(port: int) -> list[str]:
    return [
        f"listeners.tcp.default = 127.0.0.1:{port}",
        "distribution.listener.interface = 127.0.0.1",
        "cluster_formation.peer_discovery_backend = classic_config",
        f"cluster_formation.classic_config.nodes.1 = {NAMES[0]}@localhost",
        f"net_ticktime = {PAUSE_SECONDS_MAX}",
        # The guide to quorum queues advises this for small messages.
        "raft.segment_max_entries = 32768",
    ]


def environment(prefix: Path, data: Path, port: int, mapper_port: int) -> list[str]:
    erlang_flags = f"-start_epmd false -aten poll_interval {PAUSE_SECONDS_MAX * 1000}"
    return [
        f"PATH={prefix}/bin:{os.environ['PATH']}",
        f"HOME={data.parent}",
        f"ERL_EPMD_PORT={mapper_port}",
        "ERL_EPMD_ADDRESS=127.0.0.1",
        f"RABBITMQ_NODENAME={data.name}@localhost",
        f"RABBITMQ_DIST_PORT={port + PEER_PORT_OFFSET}",
        f"RABBITMQ_CONFIG_FILE={data}.conf",
        f"RABBITMQ_ENABLED_PLUGINS_FILE={data}.plugins",
        f"RABBITMQ_MNESIA_BASE={data}",
        f"RABBITMQ_LOG_BASE={data}",
        "RABBITMQ_LOGS=-",
        f"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS={erlang_flags}",
        # By default, all three nodes would bind their busiest scheduler to the same core.
        "RABBITMQ_SCHEDULER_BIND_TYPE=u",
        # With this, the script replaces itself with the server, whose CPU time is measured.
        "RUNNING_UNDER_SYSTEMD=true",
    ]
