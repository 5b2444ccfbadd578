"""Runs the comparison in a numbered database of the plain port, as an application for one Redis would use it."""

from collections.abc import Callable
from random import Random

from commands import Commands
from wire import Connection

Args = list[str | int]

DATABASE = 1
# The slot whose owner stores the database.
HOME_SLOT = 10125
CALL = "return redis.call(unpack(ARGV))"
# Those that scripts cannot call, or that the runner itself interprets.
NOT_SCRIPTED = {"MULTI", "EXEC", "DISCARD", "WATCH", "UNWATCH", "CROSS", "COMMAND", "SELECT", "FLUSHALL", "EVAL", "XADD"}
PATTERNS = ["*", "{d}s*", "{d}?1", "{d}[hlz]*", "{d}w_*", "nothing"]
SCAN = """
local cursor, found = '0', {}
repeat
  local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', ARGV[2], unpack(ARGV, 3))
  cursor = page[1]
  for _, key in ipairs(page[2]) do found[key] = true end
until cursor == '0'
local keys = {}
for key in pairs(found) do keys[#keys + 1] = key end
"""
KEYS = "local keys = redis.call('KEYS', ARGV[1])\n"
USES = [
    "return keys",
    "for i, key in ipairs(keys) do keys[i] = {key, redis.call('TYPE', key)} end return keys",
    "return keys[1] and redis.call('DEL', keys[1], keys[#keys])",
    "return keys[2] and redis.call('RENAME', keys[1], keys[2])",
]


class Scripted(list[str | int]):
    """A command that is sent through `redis.call`, and whose reply is compared like the command's own."""


class DatabaseConnection(Connection):
    """Stays in the database, and removes the hash tag from the keys that it sends."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.select()

    def select(self) -> None:
        reply = self.call("SELECT", DATABASE)
        if reply != ("+", "OK"):
            raise ConnectionError(f"SELECT {DATABASE}: {reply}")

    def send(self, commands: list[tuple[bytes, ...]]) -> None:
        # The payload of RESTORE has a checksum.
        untagged = [
            tuple(arg if (args[0], at) == (b"RESTORE", 3) else arg.replace(b"{d}", b"d:") for at, arg in enumerate(args))
            for args in commands
        ]
        super().send(untagged)


def on_the_wire(args: Args) -> Args:
    return ["EVAL", CALL, 0, *args] if isinstance(args, Scripted) else args


def leader_port(connection: Connection) -> int:
    """Returns the client port of the database's leader, given a connection to any client port."""
    for _, (first, last, primary, *_) in connection.call("CLUSTER", "SLOTS")[1]:
        if first[1] <= HOME_SLOT <= last[1]:
            return primary[1][1][1]
    raise ConnectionError("the database has no leader")


class DatabaseCommands(Commands):
    """Adds what needs a whole database: scripts over undeclared keys, and keyless commands in transactions."""

    random: Random

    def general(self) -> list[tuple[int, tuple[int, int], Callable[[], Args]]]:
        return [*super().general(), (2, (7, 0), self.over_all_keys)]

    def table(self) -> list[tuple[int, tuple[int, int], Callable[[], Args]]]:
        return [*super().table(), (8, (7, 0), self.over_all_keys)]

    def next(self) -> Args:
        args = super().next()
        return Scripted(args) if args[0] not in NOT_SCRIPTED and self.random.random() < 0.1 else args

    def over_all_keys(self) -> Args:
        pattern = self.random.choice(PATTERNS)
        options = [self.one_of(1, 10, 1000), *self.maybe(0.3, "TYPE", self.one_of("string", "stream", "zset"))]
        use = "table.sort(keys) " + self.random.choice(USES)
        return self.one_of(
            ["EVAL", KEYS + use, 0, pattern],
            ["EVAL", SCAN + use, 0, pattern, *options],
            ["KEYS", pattern],
            ["SCAN", 0, "MATCH", pattern, "COUNT", 1000],
            ["RANDOMKEY"],
            ["FLUSHDB"] if self.random.random() < 0.05 else ["DBSIZE"],
        )

    def connection(self) -> Args:
        args = super().connection()
        return ["SELECT", DATABASE] if args[0] == "SELECT" else args

    def spoil(self, args: Args) -> None:
        if args[0] not in ("SELECT", "EVAL"):
            super().spoil(args)
