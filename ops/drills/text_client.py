"""A client that returns replies as raw RESP2 text, for callers that pick out values with a regular expression.

Parsing millions of entries with redis-py would take the CPU from the servers. Values must be ASCII without line breaks.
"""

import itertools
import random
import re
import socket
import time
from collections.abc import Sequence

TRANSIENT_CODES = {"UNKNOWN", "MOVED", "CLUSTERDOWN", "TRYAGAIN", "UNBLOCKED", "BUSY", "READONLY"}
RETRY_SECONDS = 60
ERROR = re.compile(r"\n-(.*)\r")
# Matches what lies between two consecutive bulk strings.
NEXT = r"\r\n\$\d+\r\n"

Command = Sequence[object]


class Interrupted(Exception):
    """A call failed in a way that calls for another node. It may have been applied."""


class Refused(Exception):
    """Any other error reply."""

    @property
    def code(self) -> str:
        return str(self).split()[0]


def encode(command: Command) -> str:
    return f"*{len(command)}\r\n" + "".join([f"${len(word)}\r\n{word}\r\n" for word in map(str, command)])


class TextClient:
    """Moves on to the next of its local ports after each interruption."""

    def __init__(self, ports: list[int]) -> None:
        self.ports = itertools.cycle(random.sample(ports, len(ports)))
        self.socket: socket.socket | None = None

    def close(self) -> None:
        if self.socket:
            self.socket.close()
        self.socket = None

    def send(self, commands: list[Command]) -> socket.socket:
        self.socket = self.socket or socket.create_connection(("127.0.0.1", next(self.ports)), timeout=20)
        self.socket.sendall("".join(map(encode, commands)).encode())
        return self.socket

    def exchange(self, commands: list[Command]) -> str:
        """The reply to a trailing PING marks the end."""
        connection, replies = self.send([*commands, ["PING"]]), bytearray(b"\n")
        while not replies.endswith(b"+PONG\r\n"):
            if not (chunk := connection.recv(1 << 16)):
                raise ConnectionResetError
            replies += chunk
        return replies.decode()

    def call(self, commands: list[Command]) -> str:
        try:
            replies = self.exchange(commands)
        except OSError as error:
            reason = str(error)
        else:
            if not (found := ERROR.search(replies)):
                return replies
            reason = found[1]
            # The code can also be the cause within an EXECABORT.
            if TRANSIENT_CODES.isdisjoint(reason.split()):
                raise Refused(reason)
        self.close()
        time.sleep(0.1)
        raise Interrupted(reason)

    def call_until_replied(self, commands: list[Command]) -> str:
        """For commands that are safe to repeat."""
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                return self.call(commands)
            except Interrupted as error:
                if time.monotonic() > deadline:
                    raise TimeoutError(f"{commands[0][0]} keeps failing: {error}") from error
