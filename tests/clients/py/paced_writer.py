"""The redis-py writer of ops/drills/membership-load: paced_writer.py PORT INTERVAL_MS KEY...

Prints `KEY NUMBER ID UNIX_SECONDS WAIT_MS` for each acknowledgement, until standard input closes.
"""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from redis import RedisCluster
from redis.exceptions import RedisClusterException, RedisError

RETRY_SECONDS = 30
OUTPUT = threading.Lock()


def append(client: RedisCluster, key: str, number: int) -> str:
    deadline = time.monotonic() + RETRY_SECONDS
    while True:
        try:
            return str(client.xadd(key, {"n": number}, idmp=("writer", b"%d" % number)))
        except (RedisError, RedisClusterException) as error:
            if time.monotonic() > deadline:
                raise
            print(time.time(), key, repr(error), file=sys.stderr)
            time.sleep(0.01)


def write(client: RedisCluster, key: str, interval: float, stopping: threading.Event) -> None:
    number = 0
    while not stopping.is_set():
        started = time.monotonic()
        entry_id = append(client, key, number)
        wait = time.monotonic() - started
        with OUTPUT:
            print(key, number, entry_id, time.time(), wait * 1000, flush=True)
        number += 1
        time.sleep(max(0, interval - wait))


def main() -> None:
    port, interval_ms, *keys = sys.argv[1:]
    client = RedisCluster(host="127.0.0.1", port=int(port), decode_responses=True)
    stopping = threading.Event()
    with ThreadPoolExecutor(len(keys)) as pool:
        writers = [pool.submit(write, client, key, int(interval_ms) / 1000, stopping) for key in keys]
        try:
            sys.stdin.read()
        finally:
            stopping.set()
        for writer in writers:
            writer.result()


if __name__ == "__main__":
    main()
