"""Records a workload with ordering keys from a released binary. See record.py for the arguments and the output."""

import random
import sys
import time
from collections.abc import Iterator
from typing import Any

import record
from wire import Connection

ROUNDS = 12
COMMANDS_PER_ROUND = 50
# Each policy is used for ROUNDS rounds, and takes over the entries that the one before it has left.
POLICIES = [
    "ACKWAIT 40 KEYFIELD k",
    "ACKWAIT 40 KEYFIELD k PERKEY 1000 MAXDELIVER 10",
    "ACKWAIT 60 KEYFIELD k PERKEY 3 KEYRATE 2 40 BACKOFF 0,15",
    "ACKWAIT 30 KEYFIELD k MAXDELIVER 2 DEADLETTER {s}dead ONDEAD PAUSE",
    "ACKWAIT 50 KEYFIELD other PERKEY 2 RATE 12 30 MAXPENDING 6",
    "ACKWAIT 50 RATE 12 30",
    "ACKWAIT 40 KEYFIELD k PERKEY 2 KEYRATE 3 60 MAXDELIVER 3 DEADLETTER {s}dead ONDEAD PAUSE",
]


class Workload:
    """Random producers, workers and an operator of the group `g` of the stream `s`."""

    def __init__(self, port: int) -> None:
        self.connection = Connection(port)
        self.random = random.Random(1)
        self.added: list[str] = []
        self.taken: list[str] = []

    def call(self, line: str) -> Any:
        kind, value = self.connection.call(*line.split())
        assert kind != "-" or "has no keys" in value, f"{line}: {value}"
        return None if kind == "null" else value

    def tenant(self) -> str:
        return self.random.choice("aaabbcde")

    def add(self) -> None:
        keys = [f"k {self.tenant()}", f"k new{len(self.added)}", "without 1"]
        fields = self.random.choices(keys, [7, 2, 1])[0]
        self.added.append(self.call(f"XADD s * {fields} other {len(self.added) % 3}").decode())

    def read(self, options: str = "") -> None:
        consumer, count = self.random.choice("xyz"), self.random.randint(1, 4)
        for _, (_, (_, entries)) in self.call(f"XREADGROUP GROUP g {consumer} COUNT {count} {options} STREAMS s >") or []:
            self.taken += [entry[0][1].decode() for _, entry in entries]

    def delivered(self) -> str:
        """Picks a recent delivery. Those that are never picked time out."""
        del self.taken[:-8]
        return self.taken.pop(self.random.randrange(len(self.taken))) if self.taken else "0-1"

    def recent(self) -> str:
        return self.random.choice(self.added[-40:])

    def act(self) -> None:
        actions = [
            (24, self.add),
            (22, self.read),
            (1, lambda: self.read("CLAIM 5")),
            (1, lambda: self.read("NOACK")),
            (18, lambda: self.call(f"XACK s g {self.delivered()} {self.delivered()}")),
            (12, lambda: self.call(f"XNACK s g FAIL IDS 1 {self.delivered()}")),
            (2, lambda: self.call(f"XNACK s g SILENT IDS 1 {self.delivered()}")),
            (1, lambda: self.call(f"XNACK s g SILENT IDS 1 {self.recent()} RETRYCOUNT 0 FORCE")),
            (1, lambda: self.call(f"XCLAIM s g x 10 {self.recent()} {self.delivered()}")),
            (1, lambda: self.call("XAUTOCLAIM s g y 10 0 COUNT 2")),
            (3, lambda: self.call(f"XGROUP PAUSE s g KEY {self.tenant()} FOR 80")),
            (2, lambda: self.call(f"XGROUP RESUME s g KEY {self.tenant()}")),
            (0.3, lambda: self.call("XGROUP PAUSE s g FOR 5")),
            (1, lambda: self.call(f"XDEL s {self.recent()}")),
            (0.5, lambda: self.call("XTRIM s MAXLEN 150")),
            (0.3, lambda: self.call(f"XGROUP SETID s g {self.recent()}")),
            (2, lambda: time.sleep(0.01)),
        ]
        self.random.choices([action for _, action in actions], [weight for weight, _ in actions])[0]()

    def steps(self) -> Iterator[record.Step]:
        """Sends the commands itself, because they depend on replies. Yields wherever a hash is to be recorded."""
        # The backlog spans several blocks, so the leader must log its admission.
        for _ in range(400):
            self.add()
        self.call("XGROUP CREATE s g 0")
        for number, policy in enumerate(POLICIES):
            self.call(f"XGROUP POLICY s g RESET {policy}")
            self.call(f"XCFGSET s RETAIN-UNACKED {'yes' if number >= 4 else 'no'}")
            for _ in range(ROUNDS):
                for _ in range(COMMANDS_PER_ROUND):
                    self.act()
                yield []
        for line in ["XGROUP SETID s g 0", "XTRIM s MAXLEN 5", "XGROUP SETID s g $"]:
            self.call(line)
            self.read()
            yield []


if __name__ == "__main__":
    record.main(lambda port: Workload(port).steps(), *sys.argv[1:])
