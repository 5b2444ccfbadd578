"""Records the log and the state hashes of a released binary, for ../machine/frozen.rs.

    PYTHONPATH=tests/compat/differential python3 node/stream/tests/data/record.py WEIR PORT OUTPUT

The output is a postcard `Vec<(Vec<Bytes>, u64)>`: encoded batches, and the hash of the snapshot taken after them.
"""

import random
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import bad_input
import sizes
from commands import Commands, Id
from wire import Connection, encoded

Step = list[list[object]]
EXTRA = """XADD {d}r * f v|XCFGSET {d}r RETAIN-MAXLEN 2 RETAIN-DURATION 1|XADD {d}r * f v|XADD {d}r * f v
SET {d}e v PX 20|HSET {d}f a 1 b 2|HPEXPIRE {d}f 20 FIELDS 1 a|SADD {d}p a b c d e f g|SPOP {d}p 3
XGROUP CREATE {d}q g $ MKSTREAM|XREADGROUP GROUP g c BLOCK 1200 STREAMS {d}q >|GET {d}e|XLEN {d}r"""


def workload() -> Iterator[Step]:
    for line in EXTRA.splitlines():
        yield [[*command.split()] for command in line.split("|")]
    examples = bad_input.lines()
    for at in range(0, len(examples), 4):
        yield [["FLUSHALL"], *([*line.split()] for line in bad_input.SETUP), *examples[at : at + 4]]
    for family in sizes.FAMILIES[:-1]:
        yield [["FLUSHALL"]]
        yield from ([[*command]] for command in family(random.Random(1), [str(n) for n in range(600)]))
    for seed in range(3):
        yield [["FLUSHALL"]]
        commands = Commands(random.Random(seed), (8, 10), crosses=False, nests=True)
        for _ in range(40):
            yield [["1-1" if isinstance(arg, Id) else arg for arg in commands.next()] for _ in range(50)]


def snapshot_hash(directory: Path) -> tuple[int, int]:
    """The index of the newest snapshot, and its `Machine::state_hash`."""
    data = max(directory.glob("snapshot-*")).read_bytes()
    index, meta = struct.unpack_from("<QI", data, 24)
    at, state = 40 + meta, b""
    while length := struct.unpack_from("<I", data, at)[0]:
        state += data[at + 8 : at + 8 + length]
        at += 8 + length
    value = 0xCBF29CE484222325
    for (word,) in struct.iter_unpack("<Q", state + bytes(-len(state) % 8)):
        value = ((value << 23 | value >> 41) ^ word) * 0x9E3779B97F4A7C15 % 2**64
    return index, value ^ value >> 32


def batches(wal: Path) -> Iterator[tuple[int, bytes]]:
    """The shard's log entries. All fit in one segment, where purged entries remain."""
    data, at = min(wal.glob("wal-*")).read_bytes(), 64
    while data[at : at + 4] == b"WRB1":
        records, at = struct.unpack_from("<I", data, at + 44)[0], at + 48
        for _ in range(records):
            length, kind, group, index = struct.unpack_from("<4xIB3xI8xQ", data, at)
            if (kind, group, data[at + 32]) == (1, 1, 1):
                yield index, data[at + 33 : at + 32 + length]
            at += 32 + length
        at += -at % 8


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def record(steps: Iterator[Step], port: int, directory: Path) -> bytes:
    connection, hashes = Connection(port), {}
    for step in steps:
        connection.send([[encoded(arg) for arg in command] for command in step])
        for _ in step:
            connection.read()
        connection.call("EXEC")
        assert connection.call("SAVE") == ("+", "OK")
        time.sleep(0.05)
        index, value = snapshot_hash(directory / "groups" / "1")
        hashes[index] = value
    log, out, done = dict(batches(directory / "wal")), varint(len(hashes)), 0
    for index, value in hashes.items():
        part = [batch for at, batch in log.items() if done < at <= index]
        out += varint(len(part)) + b"".join(varint(len(batch)) + batch for batch in part) + varint(value)
        done = index
    return out


def main(steps_for_port: Callable[[int], Iterator[Step]], weir: str, port: str, output: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        arguments = [weir, "start", "--name", "n1", "--cluster", f"n1=127.0.0.1:{port}", "--shards", "1"]
        with subprocess.Popen([*arguments, "--port", port, "--dir", directory], stdout=subprocess.PIPE) as node:
            try:
                assert node.stdout and any(b"ready" in line for line in node.stdout)
                Path(output).write_bytes(record(steps_for_port(int(port)), int(port), Path(directory)))
            finally:
                node.kill()


if __name__ == "__main__":
    main(lambda _: workload(), *sys.argv[1:])
