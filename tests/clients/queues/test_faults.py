"""Both libraries and the Rust worker, through frozen and killed workers, leader kills, a slot move and a switchover.

Each language handles a queue that another one fills, one job at a time and without ids, while the faults happen.
"""

import contextlib
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lib.proxy import Proxy
from lib.regions import NODES, SENTINEL, Region
from local_cluster import PLAIN
from programs import Programs, until
from queue_drill import Drill

PRODUCERS = {"python": "typescript", "asyncio": "typescript", "typescript": "python", "rust": "asyncio"}
OPTIONS = {"concurrency": 16, "lease": "2s", "backoff": "10ms", "attempts": 100}
# Runs form only if a take has room for more jobs than there are keys.
KEYS, KEYS_WITH_RUNS = 50, 5


class Workload:
    """One queue with its producer, and a worker for each kind of URL."""

    def __init__(self, programs, language, urls, drill, runs):
        self.name, self.drill, self.added = programs.name, drill, 0
        self.keys = KEYS_WITH_RUNS if runs else KEYS
        programs.worker("--drain", options=OPTIONS, language=PRODUCERS[language], url=urls[0]).finish()
        self.producer = programs.producer(language=PRODUCERS[language], url=urls[0])
        if language == "rust":
            urls = [url for url in urls * 2 if "sentinel" not in url][:3]
        self.workers = [programs.worker(options={**OPTIONS, "runs": runs}, language=language, url=url) for url in urls]
        until(lambda: len(drill.call("XINFO", "CONSUMERS", self.name, "workers")) == len(urls))

    def add(self, **instructions):
        number, self.added = self.added, self.added + 1
        writes = [["RPUSH", f"{self.name}:{number % self.keys}", str(number)], ["INCR", f"{self.name}:count"]]
        data = {"writes": writes, "failures": int(number % 20 == 7), **instructions}
        self.producer.send("add", data, key=number % self.keys, priority=number % 3 + 1)

    def produce(self, jobs, is_over):
        """Adds at least that many jobs, and goes on until the fault is over."""
        end = self.added + jobs
        while self.added < end or not is_over.is_set():
            for _ in range(jobs // 20 + 1):
                self.add()
            self.producer.wait_for("reply", self.added)
        self.catch_up()

    def catch_up(self):
        assert not [reply for reply in self.producer.wait_for("reply", self.added) if "error" in reply]
        until(lambda: self.drill.call("XLEN", self.name) == 0)

    def interrupt_a_worker(self, number):
        """Signals a worker in the middle of a job, and continues it after another has finished that job."""

        def is_holder(worker):
            return any(event["data"].get("signal") == number for event in worker.events("start"))

        self.add(sleep=1, signal=number)
        victim = until(lambda: next(filter(is_holder, self.workers), None))
        victim.process.send_signal(number)
        self.catch_up()
        victim.process.send_signal(signal.SIGCONT)

    def check(self):
        assert self.drill.call("GET", f"{self.name}:count") == str(self.added)
        for key in range(self.keys):
            outputs = self.drill.call("LRANGE", f"{self.name}:{key}", 0, -1)
            assert list(map(int, outputs)) == list(range(key, self.added, self.keys))
        assert [worker.process.poll() for worker in self.workers].count(None) == len(self.workers) - 1
        starts = sum(len(worker.events("start")) for worker in self.workers)
        print(f"{self.name}: {self.added} jobs in {starts} attempts, each committed once and in order")


def test_counters_stay_exact_and_keys_in_order(weir, tmp_path, pytestconfig):
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        link = Proxy(20)
        east, west = (stack.enter_context(contextlib.closing(Region(weir, tmp_path / name, link))) for name in "ew")
        # The drill's faults aim at the slot of its stream `jobs`.
        drill = Drill.start(east, "")
        west.bootstrap(NODES, None)
        west.follow(east)
        ports = [node.port for region in (west, east) for node in region.running.values()]
        urls = [
            f"{scheme}://" + ",".join(f"127.0.0.1:{port + offset}" for port in ports)
            for scheme, offset in [("redis", 0), ("redis", PLAIN), ("redis+sentinel", SENTINEL)]
        ]
        rust_worker, workloads = Path(pytestconfig.getoption("--rust-worker")).resolve(), []
        for index, language in enumerate(PRODUCERS):
            programs = stack.enter_context(Programs(tmp_path, rust_worker, name=f"{{jobs}}:{language}"))
            workloads.append(Workload(programs, language, urls[index:] + urls[:index], drill, pytestconfig.getoption("--runs")))

        def switch_over():
            west.operate("standby", "promote")
            drill.cluster, drill.leader = west, west.running[1]

        list(pool.map(lambda workload: workload.interrupt_a_worker(signal.SIGSTOP), workloads))
        faults = [drill.kill_leader, lambda: drill.move_slot(interrupt=False), switch_over, drill.kill_leader]
        for fault in faults:
            is_over, jobs = threading.Event(), pytestconfig.getoption("--jobs") // len(faults)
            tasks = [pool.submit(workload.produce, jobs, is_over) for workload in workloads]
            fault()
            is_over.set()
            drill.cluster.wait_healthy()
            for task in tasks:
                task.result()
        list(pool.map(lambda workload: workload.interrupt_a_worker(signal.SIGKILL), workloads))
        for workload in workloads:
            workload.check()
