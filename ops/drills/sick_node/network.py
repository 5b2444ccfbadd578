"""Hosts in network namespaces, joined by a router that can drop or delay the packets between any two.

The kernel forwards packets between healthy hosts. The router diverts the others into a TUN device, where a thread applies
a rule to each. This needs neither netem nor nftables, and a sender never learns that its packet was dropped.
"""

import fcntl
import heapq
import itertools
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from lib.delayed_network import IFF_TUN_NO_PI, TUNSETIFF

# The host of the drill itself, with all clients.
CLIENTS = 100
ROUTER = 254
ROUTER_NAMESPACE = "router"
DIVERTED_TABLE = 100
ROUTER_SETTINGS = """
cd /proc/sys/net/ipv4 && echo 1 >ip_forward &&
for file in conf/*/rp_filter conf/*/send_redirects; do echo 0 >"$file"; done
"""


class Packet(NamedTuple):
    source: int
    target: int
    source_port: int
    target_port: int
    size: int


Rule = Callable[[Packet], float | None]
"""Returns the delay of a packet in seconds, or None to drop it."""


def address(host: int) -> str:
    return f"10.0.0.{host}"


def namespace(host: int) -> str:
    return f"host{host}"


def launcher(host: int) -> list[str]:
    """The prefix of a command that runs on the host, in a mount namespace of its own."""
    return ["ip", "netns", "exec", namespace(host)]


def configure(name: str | None, commands: Iterable[str]) -> None:
    """Runs `ip` commands in the named namespace, or in that of the drill."""
    inside = ["-n", name] if name else []
    subprocess.run(["ip", *inside, "-batch", "-"], input="\n".join([*commands, ""]), text=True, check=True)


def parse(data: bytes) -> Packet | None:
    """Returns None for anything but TCP over IPv4."""
    if data[0] >> 4 != 4 or data[9] != socket.IPPROTO_TCP:
        return None
    source_port, target_port = struct.unpack_from("!HH", data, 4 * (data[0] & 15))
    return Packet(source=data[15], target=data[19], source_port=source_port, target_port=target_port, size=len(data))


class Network:
    """Lasts as long as the namespaces of this process."""

    def __init__(self, nodes: Sequence[int], mtu: int) -> None:
        self.mtu = mtu
        self.rule: Rule = lambda _: 0
        self.diversions: list[str] = []
        self.device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH", b"relay", IFF_TUN_NO_PI))
        configure(None, [f"netns add {name}" for name in (ROUTER_NAMESPACE, *map(namespace, nodes))])
        configure(None, [f"link set relay netns {ROUTER_NAMESPACE}"])
        configure(ROUTER_NAMESPACE, [
            f"link set relay mtu {mtu} up",
            f"route add default dev relay table {DIVERTED_TABLE}",
        ])
        for host in (*nodes, CLIENTS):
            self.connect(host)
        subprocess.run(["ip", "netns", "exec", ROUTER_NAMESPACE, "sh", "-ec", ROUTER_SETTINGS], check=True)
        threading.Thread(target=self.relay, daemon=True).start()

    def connect(self, host: int) -> None:
        name = None if host == CLIENTS else namespace(host)
        configure(name, [
            f"link add eth0 type veth peer name to{host} netns {ROUTER_NAMESPACE}",
            f"address add {address(host)} peer {address(ROUTER)} dev eth0",
            "link set lo up",
            f"link set eth0 mtu {self.mtu} up",
            f"route add {address(0)}/24 via {address(ROUTER)}",
        ])
        configure(ROUTER_NAMESPACE, [
            f"address add {address(ROUTER)} peer {address(host)} dev to{host}",
            f"link set to{host} mtu {self.mtu} up",
        ])

    def divert(self, pairs: Iterable[tuple[int, int]], rule: Rule) -> None:
        """Applies the rule to the packets between each pair of hosts, in both directions."""
        assert not self.diversions
        self.rule = rule
        self.diversions = [
            f"iif to{source} to {address(target)} lookup {DIVERTED_TABLE}"
            for pair in pairs
            for source, target in itertools.permutations(pair)
        ]
        configure(ROUTER_NAMESPACE, [f"rule add {diversion}" for diversion in self.diversions])

    def restore(self) -> None:
        configure(ROUTER_NAMESPACE, [f"rule delete {diversion}" for diversion in self.diversions])
        self.diversions = []

    def relay(self) -> None:
        in_flight: list[tuple[float, bytes]] = []
        while True:
            timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
            if select.select([self.device], [], [], timeout)[0]:
                data = os.read(self.device, self.mtu)
                packet = parse(data)
                delay = self.rule(packet) if packet else None
                if delay is not None:
                    heapq.heappush(in_flight, (time.monotonic() + delay, data))
            while in_flight and in_flight[0][0] <= time.monotonic():
                os.write(self.device, heapq.heappop(in_flight)[1])
