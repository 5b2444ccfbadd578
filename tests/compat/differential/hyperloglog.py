"""Random HyperLogLog commands. `table` returns weights, the Redis version that is needed, and generators."""

from collections.abc import Callable

from bits import Args, Source

KEYS = [f"{{d}}pf{n}" for n in range(4)]


def keys(c: Source, least: int) -> Args:
    return [c.random.choice(KEYS) for _ in range(c.random.randrange(least, 4))]


def add(c: Source) -> Args:
    count = c.random.choice([0, 1, 3, 20, 400])
    elements = ["e" * c.random.randrange(20) + str(c.random.randrange(count * 50)) for _ in range(count)]
    return ["PFADD", c.random.choice(KEYS), *elements]


def read(c: Source) -> Args:
    key = c.random.choice(KEYS)
    # With one key, PFCOUNT is a write in Redis.
    choices: list[Args] = [["PFCOUNT", *keys(c, 2)], ["PFCOUNT", key, key], ["PFCOUNT", key, c.key()], ["GET", key]]
    return c.random.choice(choices)


def table(c: Source) -> list[tuple[int, tuple[int, int], Callable[[], Args]]]:
    return [
        (4, (7, 0), lambda: add(c)),
        (4, (7, 0), lambda: read(c)),
        (1, (7, 0), lambda: ["PFMERGE", *keys(c, 1)]),
        (1, (7, 0), lambda: ["DEL", *keys(c, 1)]),
    ]
