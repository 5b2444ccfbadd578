"""The redis-py worker of ops/drills/queue_drill.py: plain_worker.py PORT CONSUMER

An ordinary XREADGROUP and XACK loop that knows nothing about retries or keys. It logs each step, and exits on any error.
"""

import os
import sys

from redis import RedisCluster

port, consumer = sys.argv[1:]


def log(*words: str) -> None:
    os.write(sys.stdout.fileno(), f"\n{consumer} {' '.join(words)};".encode())


client = RedisCluster(host="127.0.0.1", port=int(port), decode_responses=True)
while True:
    log("read")
    for _, entries in client.xreadgroup("workers", consumer, {"jobs": ">"}, count=20, block=1000):
        log("delivered", *(entry_id for entry_id, _ in entries))
        for entry_id, job in entries:
            if job["kind"] == "poison":
                continue
            log("xack", entry_id)
            log("reply", entry_id, str(client.xack("jobs", "workers", entry_id)))
