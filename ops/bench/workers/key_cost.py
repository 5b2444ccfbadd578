"""The servers' CPU time per entry with ordering keys, under the load `jobs` of `just bench keys`.

This uses plain sockets, because redis-py would take more CPU time than the servers and so shrink their batches.
"""

import random
import re
import socket
from concurrent.futures import ThreadPoolExecutor

from lib.driver import Failure

from workers.measurements import STALL_SECONDS, Samples, Subject
from workers.resp_stores import WeirStore
from workers.store import DATA

CONNECTIONS, COUNT, KEYS = 10, 100, 10_000
BATCHES_PER_SECOND = 40
ENTRY_ID = re.compile(r"\n(\d+-\d+)\r")


def encode(command: str) -> bytes:
    words = command.split()
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def exchange(connection: socket.socket, commands: bytes) -> str:
    connection.sendall(commands + encode("PING"))
    replies = b""
    while not replies.endswith(b"+PONG\r\n"):
        if not (received := connection.recv(1 << 16)):
            raise Failure("the server closed a connection")
        replies += received
    if error := re.search(rb"\n-(.*)\r", b"\n" + replies):
        raise Failure(error[1].decode())
    return replies.decode()


def cpu_seconds(store: WeirStore, policy: str, appends: list[bytes], batches: int) -> float:
    def work(number: int) -> None:
        with socket.create_connection(("127.0.0.1", store.port), STALL_SECONDS) as connection:
            exchange(connection, encode("SELECT 1"))
            for _ in range(batches):
                exchange(connection, b"".join(random.choices(appends, k=COUNT)))
                left, ack = COUNT, b""
                # A read is short if the keys of the remaining entries are in flight.
                while left:
                    read = encode(f"XREADGROUP GROUP workers c{number} COUNT {left} BLOCK 0 STREAMS load >")
                    ids = ENTRY_ID.findall(exchange(connection, ack + read))
                    left, ack = left - len(ids), encode(f"XACK load workers {' '.join(ids)}")
                exchange(connection, ack)

    store.call("XGROUP CREATE load workers 0 MKSTREAM")
    store.call(f"XGROUP POLICY load workers ACKWAIT 1h {policy}")
    before = store.cluster.cpu_seconds()
    with ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(work, range(CONNECTIONS)))
    used = store.cluster.cpu_seconds() - before
    store.clear()
    return used


def key_cost(subject: Subject) -> Samples:
    """The CPU time with KEYFIELD, divided by that without."""
    appends = [encode(f"XADD load * k tenant-{key:09} p {key % 5 + 1} data {DATA}") for key in range(KEYS)]
    policies = ["KEYFIELD k", ""]
    while True:
        used = {each: cpu_seconds(subject.weir, each, appends, BATCHES_PER_SECOND * subject.seconds) for each in policies}
        policies.reverse()
        yield used["KEYFIELD k"] / used[""]
