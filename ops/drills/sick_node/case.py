"""Runs one case, as the first process of its own namespaces. The kernel ends the nodes when this process exits.

The first line of the standard input describes the case, and the end of the input aborts it. The process prints one empty
line when its load has stopped, and then the result as JSON.
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import functools
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

from lib.delayed_network import MTU, enter_sandbox
from lib.driver import Failure

from sick_node import checks, clients, watchers
from sick_node.checks import Result
from sick_node.clients import Writer
from sick_node.cluster import Cluster, Status, name, number_of
from sick_node.faults import CONTROLS, FAULTS, Target
from sick_node.plan import ALL, FOLLOWER, Case
from sick_node.publisher import Publisher

WARM_UP_SECONDS = 2
SETTLE_SECONDS = 10
# The load goes on after the healing, to cover late requests and the return of the lead.
AFTERMATH_SECONDS_MIN = 3
AFTERMATH_SECONDS_MAX = 15
RECOVERY_SECONDS_MAX = 300
QUICK_EXTENSION_SECONDS_MAX = 45


def choose_target(case: Case, cluster: Cluster, status: Status) -> tuple[Target, Status]:
    """Also returns a shard of the sick node, by preference the one with database 1."""
    shards = sorted(status["shards"], key=lambda shard: 1 not in shard["databases"])
    leaders = {shard["leader"] for shard in shards}
    for shard in shards:
        followers = [replica["node"] for replica in shard["replicas"] if replica["node"] != shard["leader"]]
        if case.role != FOLLOWER:
            return Target(cluster, number_of(shard["leader"]), number_of(followers[0]), case.seconds), shard
        for follower in followers:
            if follower not in leaders:
                return Target(cluster, number_of(follower), number_of(shard["leader"]), case.seconds), shard
    raise Failure("every node with a replica leads a shard")


class Run:
    def __init__(self, case: Case, cluster: Cluster, result: Result) -> None:
        self.case = case
        self.cluster = cluster
        self.result = result
        if case.role == ALL:
            CONTROLS[case.fault](cluster)
        status = cluster.bootstrap(shards=case.nodes - 1 if case.role == FOLLOWER else case.nodes)
        self.keys = {shard["shard"]: clients.key_in(shard, "stream") for shard in status["shards"]}
        self.target, self.shard = choose_target(case, cluster, status)
        self.healthy = [number for number in cluster.numbers if case.role == ALL or number != self.target.sick]
        # To the other end of a cut link, the sick node is simply down.
        is_cut = case.fault == "cut-link"
        self.witnesses = [number for number in self.healthy if not (is_cut and number == self.target.partner)]
        self.new_writer = functools.partial(Writer, keys=self.keys, mtu=cluster.network.mtu)
        self.judged_writers = [self.new_writer("cluster", clients.cluster_client(self.witnesses[0]))]
        for number in self.healthy:
            self.judged_writers.append(self.new_writer(f"plain-{name(number)}", clients.plain_client(number)))
        self.writers = list(self.judged_writers)

    def begin_watching(self) -> None:
        self.readiness = {name(number): watchers.watch_readiness(number) for number in self.healthy}
        self.statuses = watchers.watch_status(self.cluster, self.witnesses)
        self.lag = watchers.watch_lag()
        self.began = time.monotonic()

    def end_load(self) -> None:
        ended = time.monotonic()
        for writer in self.writers:
            writer.is_stopped.set()
        checks.check_stalls(self.result, self.case, self.judged_writers, self.began, ended)
        checks.check_readiness(self.result, self.case, {node: own.stop() for node, own in self.readiness.items()})
        self.result.lag_ms = round(watchers.longest_lag(self.lag.stop()) * 1000)
        samples = self.statuses.stop()
        checks.check_elections(self.result, self.case, samples)
        if not self.case.is_quick:
            checks.check_blame(self.result, self.case, samples)
        self.write_timeline(ended)
        print(flush=True)

    def write_timeline(self, ended: float) -> None:
        events = []
        for writer in self.writers:
            for stall in writer.stalls(self.began, ended):
                events.append((stall.start, f"{writer.name} stalls for {stall.seconds:.2f} s on shard {stall.shard}"))
            events += [(ended, f"{writer.name} got {count} times: {error}") for error, count in writer.errors.copy().items()]
        for node, watcher in self.readiness.items():
            events += [(sample.start, f"{node} is not ready") for sample in watcher.samples if not sample.value]
        for _, end, status in self.statuses.samples:
            if status is None:
                events.append((end, "no status"))
                continue
            leaders = " ".join(f"{shard['leader']}@{shard['term']}" for shard in status["shards"])
            events.append((end, f"status at {status['reported_by']}: leaders {leaders}"))
            events += [(end, f"status warns {one['code']}: {one['message']}") for one in status["warnings"]]
        clock = time.strftime("%H:%M:%S", time.gmtime(time.time() - time.monotonic() + self.began))
        lines = [f"{moment - self.began:7.2f} {text}\n" for moment, text in sorted(events)]
        (self.cluster.directory / "timeline.txt").write_text(f"seconds after {clock} UTC\n{''.join(lines)}")

    def run_control(self) -> None:
        time.sleep(SETTLE_SECONDS)
        self.begin_watching()
        time.sleep(self.case.seconds)
        self.end_load()
        self.audit([], collections.Counter())

    def run_fault(self) -> None:
        fault = FAULTS[self.case.fault]
        self.result.sick = name(self.target.sick)
        fallback = clients.plain_client(self.witnesses[0])
        self.writers.append(self.new_writer("leaving", clients.impatient_client(self.target.sick), fallback=fallback))
        # A node that is thawed finds the requests that the command has meanwhile repeated elsewhere.
        seed = self.target.sick if self.case.fault == "frozen" else self.witnesses[0]
        publisher = Publisher(self.cluster, seed, self.shard)
        time.sleep(WARM_UP_SECONDS)
        with contextlib.ExitStack() as sickness:
            with publisher.paused_midway():
                self.begin_watching()
                sickness.enter_context(contextlib.contextmanager(fault.steps)(self.target))
                injected = time.monotonic()
            time.sleep(self.case.seconds)
            if self.case.is_quick:
                self.wait_until_named(fault.codes)
            samples = list(self.statuses.samples)
        checks.check_naming(self.result, self.case, samples, injected, fault.codes)
        self.recover()
        self.result.published_before_fault = publisher.entries_before_fault
        if status := publisher.finish():
            self.result.failures.append(f"publish: exit status {status}; see publish.log")
        self.audit([] if status else publisher.payloads, clients.count_payloads(publisher.client, publisher.key))

    def wait_until_named(self, codes: set[str]) -> None:
        """On a busy machine, a single status can take longer than a short fault."""
        deadline = time.monotonic() + QUICK_EXTENSION_SECONDS_MAX
        while time.monotonic() < deadline:
            if any(checks.codes_about(sample, name(self.target.sick)) & codes for sample in self.statuses.samples):
                return
            time.sleep(0.5)

    def recover(self) -> None:
        """Ends the load, and waits until the sick node is back in its role."""
        if self.case.is_quick:
            time.sleep(AFTERMATH_SECONDS_MIN)
            self.end_load()
            return
        with concurrent.futures.ThreadPoolExecutor() as pool:
            recovery = pool.submit(self.time_recovery)
            concurrent.futures.wait([recovery], AFTERMATH_SECONDS_MAX - AFTERMATH_SECONDS_MIN)
            time.sleep(AFTERMATH_SECONDS_MIN)
            self.end_load()
            self.result.recovery_seconds = recovery.result()
        if self.result.recovery_seconds is None:
            self.result.failures.append(f"recovery: not a {self.case.role} again after {RECOVERY_SECONDS_MAX} s")

    def time_recovery(self) -> float | None:
        healed = time.monotonic()
        status = self.cluster.wait_for(self.has_recovered, self.witnesses[0], RECOVERY_SECONDS_MAX)
        return round(time.monotonic() - healed, 1) if status else None

    def has_recovered(self, status: Status) -> bool:
        sick = self.result.sick
        replicas = [replica for shard in status["shards"] for replica in shard["replicas"] if replica["node"] == sick]
        has_caught_up = bool(replicas) and all(replica["voter"] and replica["caught_up"] for replica in replicas)
        leader = next(shard["leader"] for shard in status["shards"] if shard["shard"] == self.shard["shard"])
        return has_caught_up and (self.case.role == FOLLOWER or leader == sick)

    def audit(self, published: list[str], stored: collections.Counter[str]) -> None:
        acknowledged = published + [success.payload for writer in self.writers for success in list(writer.successes)]
        for key in self.keys.values():
            stored.update(clients.count_payloads(clients.plain_client(self.witnesses[0]), key))
        checks.check_entries(self.result, acknowledged, stored)
        self.cluster.check_running()


def exit_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main() -> None:
    order = json.loads(sys.stdin.readline())
    threading.Thread(target=exit_with_parent, daemon=True).start()
    enter_sandbox()
    case = Case(**order["case"])
    result = Result()
    try:
        mtu = MTU if case.role == ALL else FAULTS[case.fault].mtu
        cluster = Cluster(Path(order["weir"]), Path(order["preload"]), Path(order["directory"]), case.nodes, mtu)
        run = Run(case, cluster, result)
        if case.role == ALL:
            run.run_control()
        else:
            run.run_fault()
    except (Failure, OSError, subprocess.SubprocessError, *clients.ERRORS) as error:
        result.failures.append(f"error: {error}")
    print(json.dumps(dataclasses.asdict(result)), flush=True)


if __name__ == "__main__":
    main()
