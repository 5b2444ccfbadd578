"""The faults, and the warnings by which `weir status` may report each."""

import contextlib
import itertools
import random
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from lib.delayed_network import MTU
from lib.testbed import kill

from sick_node.cluster import HEALTHY_SYNC_MS, PEER_PORT, Cluster
from sick_node.network import CLIENTS, Packet, Rule

FLAP_DOWN_SECONDS = 4
FLAP_UP_SECONDS = 12
SLOW_SYNC_MS = 500
SLOW_LINK_SECONDS = 0.15
LOSS_RATE = 0.3
BLACK_HOLE_BYTES = 1400
JUMBO_BLACK_HOLE_BYTES = 8500
JUMBO_MTU = 9000
STARVED_STOP_SECONDS = 0.36
STARVED_RUN_SECONDS = 0.04
EVEN_SYNC_MS = 100
EVEN_LINK_SECONDS = 0.025
# By the sum of two different regions' numbers.
REGION_ROUND_TRIP_SECONDS = {1: 0.03, 2: 0.055, 3: 0.08}
STOP_SECONDS_MAX = 60


class Target(NamedTuple):
    cluster: Cluster
    sick: int
    partner: int
    """A node that exchanges a shard's log with the sick one."""
    seconds: float

    def peer_links(self) -> list[tuple[int, int]]:
        return [(self.sick, number) for number in self.cluster.numbers if number != self.sick]

    def all_links(self) -> list[tuple[int, int]]:
        return [*self.peer_links(), (self.sick, CLIENTS)]

    def signal(self, number: signal.Signals) -> None:
        self.cluster.running[self.sick].process.send_signal(number)


@contextlib.contextmanager
def diverted(target: Target, links: Iterable[tuple[int, int]], rule: Rule) -> Iterator[None]:
    target.cluster.network.divert(links, rule)
    yield
    target.cluster.network.restore()


@contextlib.contextmanager
def repeated(step: Callable[[threading.Event], object]) -> Iterator[None]:
    """Repeats the step in a thread. The step gets an event that is set when the fault is over."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            step(is_over)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    yield
    is_over.set()
    thread.join()


def drop_calls(is_caller: Callable[[int], bool]) -> Rule:
    """Drops both directions of the peer connections that these hosts have opened."""

    def rule(packet: Packet) -> float | None:
        caller = packet.source if packet.target_port == PEER_PORT else packet.target
        is_peer_traffic = PEER_PORT in (packet.source_port, packet.target_port)
        return None if is_peer_traffic and is_caller(caller) else 0

    return rule


def killed(target: Target) -> Iterator[None]:
    node = target.cluster.running[target.sick]
    kill(node)
    yield
    node.start()


def no_dns(target: Target) -> Iterator[None]:
    node = target.cluster.running[target.sick]
    node.process.terminate()
    node.process.wait(STOP_SECONDS_MAX)
    target.cluster.set_name_service(target.sick, works=False)
    node.start()
    yield
    target.cluster.set_name_service(target.sick, works=True)


def no_outgoing(target: Target) -> Iterator[None]:
    with diverted(target, target.peer_links(), drop_calls(lambda caller: caller == target.sick)):
        yield


def no_incoming(target: Target) -> Iterator[None]:
    with diverted(target, target.peer_links(), drop_calls(lambda caller: caller != target.sick)):
        yield


def flapping(target: Target) -> Iterator[None]:
    def flap(is_over: threading.Event) -> None:
        with diverted(target, target.all_links(), lambda _: None):
            is_over.wait(FLAP_DOWN_SECONDS)
        is_over.wait(FLAP_UP_SECONDS)

    with repeated(flap):
        yield


def frozen(target: Target) -> Iterator[None]:
    target.signal(signal.SIGSTOP)
    yield
    target.signal(signal.SIGCONT)


def data_removed(target: Target) -> Iterator[None]:
    directory = target.cluster.data_directory(target.sick)
    # The node may create a file meanwhile.
    while directory.exists():
        shutil.rmtree(directory, ignore_errors=True)
    yield
    target.cluster.check_running()
    target.cluster.replace(target.sick, seed=target.partner)


def cut_link(target: Target) -> Iterator[None]:
    with diverted(target, [(target.sick, target.partner)], lambda _: None):
        yield


def slow_disk(target: Target) -> Iterator[None]:
    target.cluster.set_sync_ms(target.sick, SLOW_SYNC_MS)
    yield
    target.cluster.set_sync_ms(target.sick, HEALTHY_SYNC_MS)


def hung_disk(target: Target) -> Iterator[None]:
    end = time.monotonic() + target.seconds

    # A sync reads its delay only once, so each gets the time that is left of the fault.
    def hang(is_over: threading.Event) -> None:
        target.cluster.set_sync_ms(target.sick, max(HEALTHY_SYNC_MS, round((end - time.monotonic()) * 1000)))
        is_over.wait(0.25)

    with repeated(hang):
        yield
    target.cluster.set_sync_ms(target.sick, HEALTHY_SYNC_MS)


def packet_loss(target: Target) -> Iterator[None]:
    with diverted(target, target.all_links(), lambda _: None if random.random() < LOSS_RATE else 0):
        yield


def slow_link(target: Target) -> Iterator[None]:
    with diverted(target, target.all_links(), lambda _: SLOW_LINK_SECONDS):
        yield


def mtu_black_hole(target: Target) -> Iterator[None]:
    with diverted(target, target.peer_links(), lambda packet: None if packet.size > BLACK_HOLE_BYTES else 0):
        yield


def jumbo_black_hole(target: Target) -> Iterator[None]:
    with diverted(target, target.peer_links(), lambda packet: None if packet.size > JUMBO_BLACK_HOLE_BYTES else 0):
        yield


def cpu_starved(target: Target) -> Iterator[None]:
    def starve(is_over: threading.Event) -> None:
        target.signal(signal.SIGSTOP)
        is_over.wait(STARVED_STOP_SECONDS)
        target.signal(signal.SIGCONT)
        is_over.wait(STARVED_RUN_SECONDS)

    with repeated(starve):
        yield


def evenly_slow(cluster: Cluster) -> None:
    for number in cluster.numbers:
        cluster.set_sync_ms(number, EVEN_SYNC_MS)
    cluster.network.divert(itertools.combinations(cluster.numbers, 2), lambda _: EVEN_LINK_SECONDS)


def regions(cluster: Cluster) -> None:
    """Node N is in region N mod 3."""
    links = [(one, other) for one, other in itertools.combinations(cluster.numbers, 2) if one % 3 != other % 3]
    cluster.network.divert(links, lambda packet: REGION_ROUND_TRIP_SECONDS[packet.source % 3 + packet.target % 3] / 2)


class Fault(NamedTuple):
    steps: Callable[[Target], Iterator[None]]
    """Injects the fault, yields once, and heals it."""
    codes: set[str]
    """Status must name the sick node in a warning with one of these codes."""
    mtu: int = MTU


# Faults that are likely to end in a long probation come first, so that the wait overlaps with other cases.
FAULTS = {
    "flapping": Fault(flapping, {"unstable-node", "node-down"}),
    "cpu-starved": Fault(cpu_starved, {"slow-node", "unstable-node"}),
    "packet-loss": Fault(
        packet_loss, {"slow-node", "unstable-node", "node-down", "replica-behind", "one-way-link", "broken-link"}
    ),
    "mtu-black-hole": Fault(
        mtu_black_hole, {"slow-node", "unstable-node", "node-down", "replica-behind", "one-way-link"}
    ),
    "jumbo-black-hole": Fault(
        jumbo_black_hole, {"slow-node", "unstable-node", "node-down", "replica-behind", "one-way-link"}, JUMBO_MTU
    ),
    "no-dns": Fault(no_dns, {"one-way-link"}),
    "no-outgoing": Fault(no_outgoing, {"one-way-link"}),
    "no-incoming": Fault(no_incoming, {"one-way-link"}),
    "cut-link": Fault(cut_link, {"broken-link"}),
    "slow-link": Fault(slow_link, {"slow-node"}),
    "slow-disk": Fault(slow_disk, {"slow-node"}),
    "hung-disk": Fault(hung_disk, {"slow-node"}),
    "data-removed": Fault(data_removed, {"data-lost"}),
    "frozen": Fault(frozen, {"node-down"}),
    "kill": Fault(killed, {"node-down"}),
}
# These apply to all nodes, from before their first start.
CONTROLS = {"evenly-slow": evenly_slow, "regions": regions}
# A warning with one of these codes must not blame a healthy node.
BLAMING_CODES = {"one-way-link", "broken-link", "slow-node", "unstable-node", "data-lost"}
