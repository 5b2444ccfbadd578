"""Runs redis-py through Sentinel for ops/drills/sentinels. ops/lib/library_programs.py describes the protocol."""

import json
import sys
import time
from collections.abc import Callable

from redis import RedisError
from redis.sentinel import Sentinel

POLL_SECONDS = 0.05
TARGET = json.loads(sys.argv[1])
(LIBRARY,) = TARGET["libraries"]


def until(condition: Callable[[], object]) -> None:
    """Like an application, repeats a call that fails."""
    while True:
        try:
            if condition():
                return
        except RedisError as error:
            print(repr(error), file=sys.stderr)
        time.sleep(POLL_SECONDS)


class Steps:
    def connect(self, channel: str) -> None:
        addresses = [address.split(":") for address in TARGET["sentinels"]]
        sentinel = Sentinel([(host, int(port)) for host, port in addresses])
        self.writer = sentinel.master_for(TARGET["masterName"], db=TARGET["database"])
        reader_for = sentinel.slave_for if LIBRARY == "redis-py-replica" else sentinel.master_for
        self.reader = reader_for(TARGET["masterName"], db=TARGET["database"])
        self.channel, self.subscriber = channel, self.writer.pubsub(ignore_subscribe_messages=True)
        self.subscriber.subscribe(channel)

    def write(self, key: str) -> None:
        self.writer.set(f"{key}:before", 1)

    def verify(self, key: str) -> None:
        until(lambda: self.writer.set(f"{key}:after", 1))
        until(lambda: self.reader.exists(f"{key}:before", f"{key}:after") == 2)

    def check(self, text: str) -> None:
        def is_delivered() -> bool:
            self.writer.publish(self.channel, text)
            message = self.subscriber.get_message(timeout=POLL_SECONDS)
            return message is not None and message["data"] == text.encode()

        until(is_delivered)


steps = Steps()
for line in sys.stdin:
    step, phase = line.split()
    failure = ""
    try:
        getattr(steps, step)(f"{LIBRARY}:{phase}")
    except RedisError as error:
        failure = repr(error)
    print(json.dumps({"library": LIBRARY, "mode": "sentinel", "scenario": step, "failure": failure}))
    print("done", flush=True)
