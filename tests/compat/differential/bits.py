"""Random bit commands. `table` returns weights, the Redis version that is needed, and generators."""

from collections.abc import Callable
from random import Random
from typing import Protocol

Args = list[str | int]

KEYS = [f"{{d}}b{n}" for n in range(4)]
VALUES = ["", "\0", "\xff", "\xff" * 20, "\0" * 17 + "\x10", "12", "foobar", "\xff\xf0\0", "x" * 1500]
NUMBERS = [0, 1, -1, 7, -8, 127, 255, 256, -129, 2**31, -(2**31), 2**62, -(2**62), 2**63 - 1]


class Source(Protocol):
    """The part of `Commands` that is used here."""

    random: Random
    since: tuple[int, int]

    def key(self) -> str:
        """Returns a key of any type."""


def key(c: Source) -> str:
    return c.random.choice(KEYS) if c.random.random() < 0.9 else c.key()


def offset(c: Source) -> int:
    return c.random.randrange(c.random.choice([16, 200, 200, 20_000]))


def span(c: Source) -> Args:
    def position() -> int:
        return c.random.choice([0, -1, c.random.randrange(-30, 30), c.random.randrange(-300, 300)])

    return [position(), position(), c.random.choice(["BIT", "BYTE", "bit"])]


def write(c: Source) -> Args:
    if c.random.random() < 0.2:
        return ["SET", c.random.choice(KEYS), c.random.choice(VALUES)]
    return ["SETBIT", key(c), offset(c), c.random.choice([0, 1, 1])]


def read(c: Source) -> Args:
    choices: list[Args] = [
        ["GET", c.random.choice(KEYS)],
        ["GETBIT", key(c), c.random.choice([offset(c), offset(c), 2**32 - 1, 2**32, -1])],
        ["BITCOUNT", key(c), *span(c)[: c.random.choice([0, 2, 3, 3])]],
        ["BITPOS", key(c), c.random.randrange(2), *span(c)[: c.random.randrange(4)]],
    ]
    return c.random.choice(choices)


def combine(c: Source) -> Args:
    operations = ["AND", "OR", "XOR", "NOT"] + (["DIFF", "DIFF1", "ANDOR", "one"] if c.since >= (8, 2) else [])
    return ["BITOP", c.random.choice(operations), *[key(c) for _ in range(c.random.choice([2, 2, 3, 3, 4, 9]))]]


def fields(c: Source) -> Args:
    name = c.random.choice(["BITFIELD", "BITFIELD", "BITFIELD", "BITFIELD_RO"])
    args: Args = [name, key(c)]
    for _ in range(c.random.randrange(5)):
        if c.random.random() < 0.4:
            args += ["OVERFLOW", c.random.choice(["WRAP", "SAT", "FAIL"])]
        action = "GET" if name == "BITFIELD_RO" else c.random.choice(["GET", "SET", "INCRBY"])
        kind = c.random.choice("iu") + str(c.random.choice([1, 8, 16, 63, 64, c.random.randrange(1, 64)]))
        args += [action, kind, c.random.choice([str(offset(c)), f"#{c.random.randrange(4)}"])]
        if action != "GET":
            args.append(c.random.choice(NUMBERS))
    return args


def table(c: Source) -> list[tuple[int, tuple[int, int], Callable[[], Args]]]:
    return [
        (5, (7, 0), lambda: write(c)),
        (8, (7, 0), lambda: read(c)),
        (3, (7, 0), lambda: combine(c)),
        (5, (7, 0), lambda: fields(c)),
    ]
