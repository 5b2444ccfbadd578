"""A document import whose flows are larger than memory.

Each document is a keyed flow: a job per page, and a `bind` job that waits for their results. The pages of all documents
are interleaved, so that nearly all results are awaited at once. Postponed jobs and jobs of an unknown task are ahead of them.
"""

import os
from collections.abc import Callable, Iterator
from typing import Any

from local_cluster import Node
from weir_queue import NewJob, Queue

from .plan import FLOW_QUEUE, MB, Check, megabytes
from .rig import Rig

PAGES, RESULT_BYTES, COVER_BYTES = 50, 10_000, 100_000
FAILING_EVERY, CUSTOMERS, POSTPONED = 10, 100, 30
# One job of an unknown task for this many pages.
PAGES_PER_UNKNOWN = 50


class Flows:
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.queue: Queue[Any] = Queue(rig.application.url, FLOW_QUEUE, timeout="2m")
        self.documents = -(-10 * rig.plan.maxmemory // (PAGES * RESULT_BYTES + COVER_BYTES))
        self.unknown = self.documents * PAGES // PAGES_PER_UNKNOWN
        self.failing = len(range(0, self.documents, FAILING_EVERY))
        self.index_bytes = self.disk_bytes = 0
        self.worker: Node | None = None

    def submit(self) -> None:
        self.queue.add_many(NewJob({"number": number}, name="report") for number in range(POSTPONED))
        self.queue.add_many(NewJob({"number": number}, name="export") for number in range(self.unknown))
        for page in range(PAGES):
            self.queue.submit_many(
                NewJob({"document": document, "page": page}, name="page", id=f"{document}.{page}", key=document % CUSTOMERS)
                for document in range(self.documents)
            )
            self.rig.observe()
        for document in range(self.documents):
            data = {"document": document, "cover": os.urandom(COVER_BYTES // 2).hex()}
            self.queue.submit(data, name="bind", key=document % CUSTOMERS, after=[f"{document}.{page}" for page in range(PAGES)])
        self.index_bytes = self.totals()[b"bytes"]

    def run_with_failures(self) -> None:
        """Each failing page takes its `bind` with it."""
        self.start_worker(healed=False)
        self.wait("the flows end", lambda totals: totals[b"queued"] + totals[b"blocked"] + totals[b"scheduled"] == 0)

    def repair(self) -> None:
        self.start_worker(healed=True)
        replay = self.rig.application.replay(self.rig.cluster.address(self.rig.leader), FLOW_QUEUE)
        self.rig.wait_for_exit(replay)
        self.wait("the queue drains", lambda _: self.rig.call("XLEN", FLOW_QUEUE) == 0 and self.queue.counts().retrying == 0)

    def results(self) -> Iterator[Check]:
        totals = self.totals()
        yield Check("flows: documents", self.documents, "flows")
        yield Check("flows: most results and contents on disk", megabytes(self.disk_bytes), "MiB")
        yield Check("flows: memory of the records", megabytes(self.index_bytes), "MiB", self.rig.plan.maxmemory / 2 / MB)
        yield Check("flows: unexpected deaths", abs(totals[b"total-dead"] - 2 * self.failing), "jobs", 0)
        yield Check("flows: bound with wrong inputs", self.rig.call("HLEN", f"{FLOW_QUEUE}:damaged"), "flows", 0)
        for name, expected in [("bound", self.documents), ("reported", POSTPONED), ("exported", self.unknown)]:
            commits = self.rig.call("HVALS", f"{FLOW_QUEUE}:{name}")
            yield Check(f"flows: not {name} exactly once", expected - commits.count(b"1"), "jobs", 0)

    def remove(self) -> None:
        self.stop_worker()
        self.rig.call("DEL", FLOW_QUEUE, *(f"{FLOW_QUEUE}:{name}" for name in ("dead", "bound", "reported", "exported")))

    def start_worker(self, healed: bool) -> None:
        self.stop_worker()
        sizes = {"pages": PAGES, "result_bytes": RESULT_BYTES, "cover_bytes": COVER_BYTES, "failing_every": FAILING_EVERY}
        self.worker = self.rig.application.document_worker(healed=healed, **sizes)

    def stop_worker(self) -> None:
        if self.worker:
            self.rig.application.stop(self.worker)
            self.worker = None

    def totals(self) -> dict[bytes, int]:
        totals: dict[bytes, int] = self.rig.call("XINFO", "JOBS", FLOW_QUEUE)
        return totals

    def wait(self, what: str, condition: Callable[[dict[bytes, int]], bool]) -> None:
        def is_met() -> bool:
            totals = self.totals()
            self.rig.other_progress = totals[b"total-done"] + totals[b"total-dead"]
            self.disk_bytes = max(self.disk_bytes, self.rig.call("MEMORY USAGE", FLOW_QUEUE, "DISK"))
            return condition(totals)

        self.rig.wait(what, is_met)
