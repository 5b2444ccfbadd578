"""The redis-py worker of ops/drills/retry-drill: plain_worker.py PORT CONSUMER

An ordinary XREADGROUP and XACK loop that knows nothing about retries. It logs each step, and exits on any error.
"""

import sys

from redis import RedisCluster

port, consumer = sys.argv[1:]
client = RedisCluster(host="127.0.0.1", port=int(port), decode_responses=True)
while True:
    for _, entries in client.xreadgroup("workers", consumer, {"jobs": ">"}, count=20, block=1000):
        print("delivered", *(entry_id for entry_id, _ in entries), flush=True)
        for entry_id, job in entries:
            if job["kind"] == "poison":
                continue
            print("xack", entry_id, flush=True)
            print("reply", entry_id, client.xack("jobs", "workers", entry_id), flush=True)
