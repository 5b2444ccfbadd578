"""A worker of receipt-drill: pipeline_worker.py STAGE METHOD RUN_LENGTH FAULT_CHANCE PORTS PORT CONSUMER

For each job, it appends to the next stage's stream and adds to one of the stage's counters. It injects its own
faults, so that they strike while it holds jobs, and writes one line for each event to stdout.
"""

import contextlib
import itertools
import os
import random
import re
import signal
import sys
import time
import uuid
from collections import Counter
from typing import NamedTuple

from text_client import NEXT, Command, Interrupted, Refused, TextClient

# Stage N reads stream N, and appends to the next one.
STREAMS = ["jobs", "{jobs}:second", "{jobs}:third", "{jobs}:results"]
COUNTERS = [f"{{jobs}}:counters:{stage}" for stage in range(len(STREAMS) - 1)]
GROUP = "workers"
# A job counts toward its key modulo this number.
COUNTERS_PER_STAGE = 10
BATCH = 100
# The longest rest after a short batch. Without it, idle workers would split the jobs into ever smaller batches.
REST_SECONDS = 0.5
READ_OPTIONS = ["COUNT", BATCH, "BLOCK", 1000]
AHEAD_OPTIONS = ["COUNT", BATCH // 10, "AHEAD", BATCH - BATCH // 10, "BLOCK", 1000]
# The guard comes last, so that a stale one has writes to roll back.
SCRIPT = f"""
local receipts, counts = {{}}, {{}}
for i = 1, #ARGV, 3 do
    receipts[#receipts + 1] = ARGV[i]
    redis.call('XADD', KEYS[2], '*', 'n', ARGV[i + 1], 'key', ARGV[i + 2])
    local counter = ARGV[i + 2] % {COUNTERS_PER_STAGE}
    counts[counter] = (counts[counter] or 0) + 1
end
for counter, count in pairs(counts) do redis.call('HINCRBY', KEYS[3], counter, count) end
return redis.call('XSETTLE', KEYS[1], '{GROUP}', 'GUARD', 'DONE', 'RECEIPTS', #receipts, unpack(receipts))"""
FIELDS = re.compile(rf"\nn{NEXT}(\d+){NEXT}key{NEXT}(\d+)")
RECEIPT = re.compile(rf"\nreceipt{NEXT}(\S+)")
ENTRY_ID = re.compile(r"\n(\d+-\d+)\r")


class Job(NamedTuple):
    handle: str
    """Its receipt, or its ID for XACK."""
    number: str
    key: str


def log(event: str) -> None:
    os.write(sys.stdout.fileno(), f"{event}\n".encode())


class Worker:
    def __init__(self, stage: int, method: str, run_length: int, fault_chance: float, ports: list[int], name: str) -> None:
        self.source, self.target, self.counters = STREAMS[stage], STREAMS[stage + 1], COUNTERS[stage]
        self.method, self.fault_chance, self.name = method, fault_chance, name
        self.take_options = [*AHEAD_OPTIONS, "RUN", run_length] if run_length > 1 else READ_OPTIONS
        self.client = TextClient(ports)

    def suffers(self, fault: str, jobs: list[Job]) -> bool:
        if is_hit := random.random() < self.fault_chance * len(jobs):
            log(fault)
        return is_hit

    def die(self, commands: list[Command]) -> None:
        """Dies just before or just after sending the last command."""
        with contextlib.suppress(OSError):
            self.client.send(random.choice([commands, commands[:-1]]))
        signal.raise_signal(signal.SIGKILL)

    def read(self, token: str) -> list[Job]:
        if self.method == "xack":
            pattern, command = ENTRY_ID, ["XREADGROUP", "GROUP", GROUP, self.name, *READ_OPTIONS, "STREAMS", self.source, ">"]
        else:
            pattern, command = RECEIPT, ["XTAKE", self.source, GROUP, self.name, *self.take_options, "TOKEN", token]
        reply = self.client.call([command])
        if "\nfollows\r" in reply:
            log("takes_with_runs")
        return [Job(handle, *fields) for handle, fields in zip(pattern.findall(reply), FIELDS.findall(reply), strict=True)]

    def take(self) -> list[Job]:
        token = uuid.uuid4().hex
        lost: list[Job] = []
        while True:
            try:
                jobs = self.read(token)
            except Interrupted:
                continue
            if jobs and not lost and self.suffers("lost_replies_to_a_take", jobs):
                lost = jobs
                self.client.close()
            elif jobs:
                if jobs == lost and self.method != "xack":
                    log("takes_recovered_by_token")
                return jobs

    def results(self, jobs: list[Job]) -> list[Command]:
        if self.method == "script":
            return [["EVAL", SCRIPT, 3, self.source, self.target, self.counters, *itertools.chain(*jobs)]]
        guard: Command = ["XSETTLE", self.source, GROUP, "GUARD", "DONE", "RECEIPTS", len(jobs)]
        finish = ["XACK", self.source, GROUP] if self.method == "xack" else guard
        counts = Counter(int(job.key) % COUNTERS_PER_STAGE for job in jobs)
        return [
            ["MULTI"],
            [*finish, *(job.handle for job in jobs)],
            *(["XADD", self.target, "*", "n", job.number, "key", job.key] for job in jobs),
            *(["HINCRBY", self.counters, counter, count] for counter, count in counts.items()),
            ["EXEC"],
        ]

    def commit(self, jobs: list[Job]) -> None:
        """Repeats a guarded commit until its outcome is known. With XACK that is unsafe, so ACKWAIT has to retry."""
        commands, has_committed = self.results(jobs), False
        if self.suffers("worker_kills", jobs):
            self.die(commands)
        for _ in range(1) if self.method == "xack" else itertools.count():
            try:
                self.client.call(commands)
            except Interrupted:
                continue
            except Refused as error:
                if error.code != "SETTLED" and (error.code != "STALE" or has_committed):
                    raise
                log(f"commits_refused_as_{error.code.lower()}")
                return
            if has_committed or not self.suffers("lost_replies_to_a_commit", jobs):
                return
            has_committed = True
            self.client.close()

    def run(self) -> None:
        while True:
            jobs = self.take()
            if self.suffers("worker_freezes", jobs):
                signal.raise_signal(signal.SIGSTOP)
            self.commit(jobs)
            time.sleep(REST_SECONDS * (1 - len(jobs) / BATCH))


def main() -> None:
    stage, method, run_length, fault_chance, ports, _, name = sys.argv[1:]
    Worker(int(stage), method, int(run_length), float(fault_chance), [int(port) for port in ports.split(",")], name).run()


if __name__ == "__main__":
    main()
