"""A consumer group on the server, as one worker sees it."""

import os
import secrets
import socket
from typing import Any

from ._attempt import Attempt
from ._connection import Command, checked
from ._errors import ServerError
from ._options import Definition


class Group:
    def __init__(self, definition: Definition, policy: dict[str, Any]) -> None:
        self.title, self.send = definition.title, definition.stream.connection.send
        self.words: Command = [definition.stream.name, definition.group]
        self.consumer = f"{socket.gethostname()}-{os.getpid()}-{secrets.token_hex(4)}"
        self.lease: float = policy["ackwait"] / 1000
        self.update(policy)

    def update(self, policy: dict[str, Any]) -> None:
        self.attempts_max: int = policy["maxdeliver"]
        """0 means no limit."""

    def xsettle(self, action: Command, attempts: list[Attempt]) -> Command:
        return ["XSETTLE", *self.words, *action, "RECEIPTS", len(attempts), *(each.receipt for each in attempts)]


def is_removal(error: ServerError) -> bool:
    """Whether the group or its policy no longer exists."""
    return error.code == "NOGROUP" or "needs a group with ACKWAIT" in str(error)


def accepted(reply: Any, count: int) -> list[bool]:
    """Returns for each receipt of an XSETTLE whether it was valid."""
    if isinstance(reply, ServerError) and is_removal(reply):
        return [False] * count
    return [word != b"stale" for word in checked([reply])[0]]
