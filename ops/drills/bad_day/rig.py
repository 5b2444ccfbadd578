"""Starts the cluster and everything around it, and observes them while the drill waits."""

import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lib.driver import Failure, progress
from lib.prometheus import Prometheus
from lib.testbed import ADMIN_PORT_OFFSET, Cluster, kill
from lib.volumes import volume
from local_cluster import Node
from redis import Redis
from redis.backoff import NoBackoff
from redis.exceptions import RedisError
from redis.retry import Retry
from weir_queue import Queue

from .alerts import Alerts, shortened_rules
from .application import Application
from .healthy import HealthyQueue
from .plan import (
    MB,
    QUEUE,
    Plan,
)

NODES = (1, 2, 3)
NO_RETRY = Retry(NoBackoff(), 0)
POLL_SECONDS, REPORT_SECONDS, STALL_SECONDS = 0.5, 10, 120


class Rig:
    def __init__(self, plan: Plan, directory: Path, stack: contextlib.ExitStack) -> None:
        self.plan = plan
        if plan.volume_mb:
            for number in NODES:
                stack.enter_context(volume(directory / f"n{number}", plan.volume_mb))
        self.cluster = cluster = stack.enter_context(contextlib.closing(Cluster(plan.weir, directory)))
        for number in NODES:
            cluster.spawn(number, "--cluster", cluster.members(len(NODES)), "--maxmemory", str(plan.maxmemory))
        targets = [f"127.0.0.1:{cluster.port(number) + ADMIN_PORT_OFFSET}" for number in NODES]
        self.prometheus = Prometheus(plan.prometheus, directory, targets, "1s", shortened_rules(directory))
        stack.callback(kill, self.prometheus.node)
        cluster.wait_healthy()
        self.clients = {number: Redis("127.0.0.1", cluster.port(number), socket_timeout=60, retry=NO_RETRY) for number in NODES}
        self.leader = NODES[0]
        url = "redis://" + ",".join(map(cluster.address, NODES))
        self.application = stack.enter_context(contextlib.closing(Application(plan, url, directory)))
        self.queue: Queue[object] = Queue(url, QUEUE, timeout="2m")
        self.counts = self.queue.counts()
        self.healthy, self.alerts = HealthyQueue(url, plan.runs), Alerts(self.prometheus, plan)
        self.pinned_max = self.rss_max = self.dead_max = 0
        self.other_progress = 0
        """A number that changes while another queue makes progress."""
        self.memory: dict[str, int] = {}

    def expect(self, *names: str) -> None:
        self.alerts.allowed.update(names)
        self.wait(f"these alerts have fired: {', '.join(names)}", lambda: self.alerts.first_fired.keys() >= set(names))

    def wait_for_exit(self, program: Node) -> None:
        self.wait(f"{program.name} exits", lambda: program.process.poll() == 0)

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        if not self.poll(condition):
            raise Failure(f"nothing moved for {STALL_SECONDS} s while waiting until {what}: {self.status()}")

    def poll(self, condition: Callable[[], bool], stall_seconds: int = STALL_SECONDS) -> bool:
        """Observes until the condition holds, or returns false if the queue stops making progress."""
        moved_at = reported_at = time.monotonic()
        seen = set()
        while True:
            self.observe()
            if condition():
                return True
            now = time.monotonic()
            if (state := (self.unfinished(), self.counts.dead, self.other_progress)) not in seen:
                seen.add(state)
                moved_at = now
            if now > moved_at + stall_seconds:
                return False
            if now > reported_at + REPORT_SECONDS:
                progress(f"  {self.status()}")
                reported_at = now
            time.sleep(POLL_SECONDS)

    def observe(self) -> None:
        self.application.check()
        self.healthy.check()
        self.alerts.poll()
        infos: list[Any] = []
        for number, node in self.cluster.running.items():
            if node.process.poll() is not None:
                raise Failure(f"{node.name} exited with {node.process.returncode}\n{node.tail()}")
            with contextlib.suppress(RedisError):  # The node is restarting.
                infos.append(self.clients[number].info("memory"))
        fields = ["used_memory_pinned", "used_memory_rss", "used_disk_block_files"]
        self.memory = {field: max(info[field] for info in infos) for field in fields}
        self.counts = self.queue.counts()
        self.pinned_max = max(self.pinned_max, self.memory["used_memory_pinned"])
        self.rss_max = max(self.rss_max, self.memory["used_memory_rss"])
        self.dead_max = max(self.dead_max, self.counts.dead)

    def unfinished(self) -> int:
        return self.counts.waiting + self.counts.running + self.counts.retrying

    def status(self) -> str:
        jobs = ", ".join(f"{getattr(self.counts, state):,} {state}" for state in ("waiting", "running", "retrying", "dead"))
        pinned, files = self.memory["used_memory_pinned"] / MB, self.memory["used_disk_block_files"] / MB
        return f"{jobs}; {pinned:.1f} MiB pinned, {files:,.0f} MiB of block files"

    def call(self, *words: str | int) -> Any:
        """Tries the nodes in turn until the queue's leader has run the command, which must be safe to repeat."""
        deadline = time.monotonic() + STALL_SECONDS
        while True:
            try:
                return self.clients[self.leader].execute_command(*words)  # type: ignore[no-untyped-call]
            except RedisError as error:
                if time.monotonic() > deadline or error.status_code == "OOM":
                    raise Failure(f"{words[0]} {words[1]} failed: {error}") from error
                self.leader = self.leader % len(NODES) + 1
                time.sleep(0.02)
