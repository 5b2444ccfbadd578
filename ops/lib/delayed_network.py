"""Hosts in network namespaces whose IP packets all take the same time.

Each host has a TUN device, and one relay process passes packets between the devices after a delay. Unlike with a TCP
proxy, the handshakes, resets and retransmissions are the kernel's own. This needs no netem, and it is more precise than
vde's wirefilter, whose timer has whole milliseconds.
"""

import collections
import contextlib
import fcntl
import multiprocessing
import os
import select
import shutil
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Mapping

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
MTU = 1500
INSIDE = "WEIR_DELAYED_NETWORK"


def enter_sandbox() -> None:
    """Restarts this script in its own network and mount namespaces, which disappear with it."""
    if INSIDE in os.environ:
        # `ip netns` keeps its names in /run/netns.
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        ip("link", "set", "lo", "up")
        return
    unshare = ["unshare", "--net", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"])]
    usable = all(map(shutil.which, ("ip", "unshare"))) and os.access("/dev/net/tun", os.R_OK | os.W_OK)
    if not usable or subprocess.run([*unshare, "true"], check=False).returncode != 0:
        sys.exit("network namespaces or /dev/net/tun are not available: run `ops/setup`, then run this as root")
    os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], {**os.environ, INSIDE: "1"})


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True)


def relay(devices: Mapping[bytes, int], delay: float) -> None:
    """Delivers each IPv4 packet to the device with its destination address, `delay` seconds after it was sent."""
    in_flight: collections.deque[tuple[float, int, bytes]] = collections.deque()
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
            for source in select.select(list(devices.values()), [], [], timeout)[0]:
                packet = os.read(source, MTU)
                if packet[0] >> 4 == 4 and (destination := devices.get(packet[16:20])):
                    in_flight.append((time.monotonic() + delay, destination, packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, destination, packet = in_flight.popleft()
                # A device that is down refuses the packet.
                with contextlib.suppress(OSError):
                    os.write(destination, packet)


class Network:
    """The subnet 10.`subnet`.0.0/24. Hosts 1 to `hosts` have their own namespaces, and this script is one more host."""

    def __init__(self, subnet: int, hosts: int, round_trip_ms: float) -> None:
        self.subnet = subnet
        self.devices: dict[bytes, int] = {}
        for host in range(1, hosts + 2):
            name, device = self.name(host), os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN_NO_PI))
            self.devices[socket.inet_aton(self.address(host))] = device
            inside = ("-n", name) if host <= hosts else ()
            if inside:
                ip("netns", "add", name)
                ip("link", "set", name, "netns", name)
                ip(*inside, "link", "set", "lo", "up")
            ip(*inside, "address", "add", f"{self.address(host)}/24", "dev", name)
            ip(*inside, "link", "set", name, "mtu", str(MTU), "up")
        self.relay = multiprocessing.get_context("fork").Process(
            target=relay, args=(self.devices, round_trip_ms / 2000), daemon=True
        )
        self.relay.start()

    def close(self) -> None:
        self.relay.kill()
        self.relay.join()
        for device in self.devices.values():
            os.close(device)

    def name(self, host: int) -> str:
        return f"net{self.subnet}host{host}"

    def address(self, host: int) -> str:
        return f"10.{self.subnet}.0.{host}"

    def command(self, host: int) -> list[str]:
        """The prefix of a command that runs on the host."""
        return ["ip", "netns", "exec", self.name(host)]

    def set_connected(self, host: int, connected: bool) -> None:
        """A disconnected host is silent: its peers get neither resets nor ICMP errors."""
        ip("-n", self.name(host), "link", "set", self.name(host), "up" if connected else "down")
