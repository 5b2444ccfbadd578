"""The drills of `just drill` and the benchmarks of `just bench`.

A drill injects faults under a real workload and fails if a promise is broken. A benchmark measures.
"""

from typing import NamedTuple


class Task(NamedTuple):
    name: str
    purpose: str
    command: str
    """Split at spaces. BIN/ stands for the directory of the built programs, and the user's arguments follow."""
    setup: str | None = None
    """The argument of ops/setup that installs what the task needs."""


WEIR = "--weir BIN/weir"
WRITERS = f"{WEIR} --writers BIN/writers"
WITH_CLUSTER = f"ops/cluster run {WEIR} --quiet --"
# The scenarios mostly wait, so four processes also suit two cores.
SCENARIOS = "tests/clients/queues -n4 --dist=loadgroup --weir=BIN/weir --rust-worker=BIN/queue-worker"

DRILLS = [
    Task("processes", "kill and freeze three nodes, and check the clients' history", "BIN/process-test"),
    Task("exactly-once", "a million exactly-once appends through twenty failovers", "BIN/exactly-once"),
    Task("soak", "steady load with restarts on 1 GiB volumes (as root)", "BIN/soak", "soak"),
    Task("retries", "retries and dead letters through kills and slot moves", f"ops/drills/retry-drill {WEIR}"),
    Task("keys", "order per key under 50 workers, through kills and slot moves", f"ops/drills/key-drill {WEIR}", "libraries"),
    Task("receipts", "exactly-once processing through late workers and a switchover", f"ops/drills/receipt-drill {WEIR}"),
    Task("records", "flows of jobs with records through cancels, kills and a switchover", f"ops/drills/record-drill {WEIR}", "workers"),
    Task("workers", "the Python, TypeScript and Rust workers, with and without faults", f".venv/bin/pytest {SCENARIOS}", "workers"),
    Task("workers-oldest", "the same with the oldest supported redis-py and ioredis",
         f".venv/bin/python ops/oldest-clients {SCENARIOS}", "workers"),
    Task("apps", "Django, FastAPI and Express through hangs, crashes and a rollback", f"ops/drills/apps {WEIR}", "apps"),
    Task("bad-day", "a queue recovers from a backlog, failing handlers and a stuck customer", f"ops/drills/bad-day {WEIR}", "workers"),
    Task("sick-node", "a node that half works costs no more than a dead one (as root)", f"ops/drills/sick-node {WEIR}"),
    Task("membership", "replace all disks, then grow and shrink a cluster", f"ops/drills/membership-load {WRITERS}"),
    Task("reshard", "go from 3 to 6 to 2 shards under three client libraries", f"ops/drills/reshard-load {WRITERS}"),
    Task("grow", "go from 3 to 9 to 5 nodes under maxmemory, with automatic repair", f"ops/drills/grow {WRITERS}"),
    Task("standby", "a standby 80 ms away: lag, switchovers, faults and traffic", f"ops/drills/standby-drill {WEIR}", "soak"),
    Task("backup", "archive to S3 under load, destroy the cluster and restore it", f"ops/drills/backup-drill {WEIR}"),
    Task("cutover", "move BullMQ and a consumer group from Redis, and time the pause", f"ops/drills/cutover {WEIR}", "soak"),
    Task("monitoring", "the alerts through a dead node and a full disk (as root)", f"ops/drills/monitoring-drill {WEIR}"),
    Task("replica-reads", "the topology and replica reads of cluster clients", f"ops/drills/replica-reads {WEIR}", "lives"),
    Task("libraries", "Java and Go libraries through a leader's failure and return", f"ops/drills/libraries {WEIR}", "libraries"),
    Task("sentinels", "Sentinel clients with a dead, a frozen and an isolated node", f"ops/drills/sentinels {WEIR}", "libraries"),
    Task("frameworks", "BullMQ, Celery, Sidekiq and others through a kill -9", f"ops/drills/frameworks {WEIR}", "frameworks"),
    Task("bullmq-drain", "BullMQ's drain() on 8,500 and 85,000 jobs", f"{WITH_CLUSTER} node tests/clients/node/bullmq_drain.mjs", "soak"),
]

BENCHMARKS = [
    Task("queues", "a job queue, compared with RabbitMQ, JetStream and Kafka", f"ops/bench/queue-bench {WEIR}", "queues"),
    Task("backlog", "streams that are larger than memory", "BIN/weir-bench backlog", "bench"),
    Task("small-streams", "a stream per conversation, compared with Redis", f"ops/bench/small-streams {WEIR}"),
    Task("instructions", "instructions per append and job, counted by callgrind", f"ops/bench/instructions {WEIR}", "callgrind"),
    Task("retries", "timers and group policies", "BIN/weir-bench retries", "bench"),
    Task("keys", "ordering keys, fairness and rates", f"BIN/weir-bench keys {WEIR}"),
    Task("receipts", "the CPU cost of receipts and guards", f"BIN/weir-bench receipts {WEIR}"),
    Task("records", "the CPU cost of job records", f"ops/bench/record-bench {WEIR}", "workers"),
    Task("record-bytes", "the memory of job records, counted by the allocator",
         "/usr/bin/env cargo test --workspace --test record_footprint -- --ignored --nocapture"),
    Task("workers", "the workers, compared with Graphile, River, BullMQ and Celery", f"ops/bench/worker-bench {WEIR}", "frameworks"),
    Task("replace", "replacing a node, compared with the full sync of a Redis replica", f"ops/bench/replace-bench {WRITERS}"),
    Task("migrate", "a slot migration, compared with that of Redis", f"ops/bench/migrate-bench {WRITERS}"),
    Task("transfer", "time and memory of import, export, backup and restore", f"ops/bench/transfer-bench {WEIR}"),
    Task("listing", "WEIR STREAMS over many streams", f"ops/bench/stream-listing {WEIR}"),
    Task("scrape", "the cost of /metrics with many streams", f"ops/bench/scrape-bench {WEIR}"),
    Task("console", "the throughput that an open console costs", f"{WITH_CLUSTER} node tests/clients/node/console/cost.mjs"),
    Task("idle", "the idle cost of up to 30 real nodes", f"ops/bench/idle-cost {WEIR}"),
    Task("scale", "growing clusters in the simulator", "BIN/weir-sim scale"),
    Task("calibrate", "the simulator's predictions, compared with real nodes", f"ops/bench/calibrate {WEIR} --weir-sim BIN/weir-sim"),
]
