"""A consumer group on the server, as one worker sees it."""

import os
import secrets
import socket
from collections.abc import Iterable
from typing import Any

from ._attempt import Attempt
from ._connection import SOCKET_SECONDS, Command, as_map, checked
from ._errors import QueueError, ServerError
from ._options import Definition


class Group:
    def __init__(self, definition: Definition, policy: dict[str, Any]) -> None:
        self.title, self.send = definition.title, definition.stream.connection.send
        self.words: Command = [definition.stream.name, definition.group]
        self.consumer = f"{socket.gethostname()}-{os.getpid()}-{secrets.token_hex(4)}"
        self.lease: float = policy["ackwait"] / 1000
        self.commit_seconds = 0.0
        """The recent round trip of a settlement."""
        self.allows_ahead = True
        self.update(policy)

    def update(self, policy: dict[str, Any]) -> None:
        self.attempts_max: int = policy["maxdeliver"]
        """0 means no limit."""
        self.has_retries: bool = policy.get("waiting") != 0
        """Without any, there are no suspects either."""
        self.has_rate = any(policy.get(name) and policy[name][0] for name in ("rate", "keyrate"))

    def record_commit(self, seconds: float) -> None:
        self.commit_seconds += (seconds - self.commit_seconds) / (4 if self.commit_seconds else 1)

    def xsettle(self, action: Command, attempts: list[Attempt]) -> Command:
        return ["XSETTLE", *self.words, *action, "RECEIPTS", len(attempts), *(each.receipt for each in attempts)]

    def cancelled(self, attempts: Iterable[Attempt], seconds: float = SOCKET_SECONDS) -> set[Attempt]:
        """Returns the attempts whose jobs are known to be cancelled. Only logs and counts may depend on this."""
        if not (ids := {each: each.job._reply["job"] for each in attempts if each.job.record_id}):
            return set()
        try:
            [records] = checked(self.send([["XJOB", self.words[0], "IDS", len(ids), *ids.values()]], seconds))
        except QueueError:
            return set()
        states = (record and as_map(record)["state"] for record in records)
        return {each for each, state in zip(ids, states, strict=True) if state in (b"cancelling", b"cancelled")}


def is_removal(error: ServerError) -> bool:
    """Whether the group or its policy no longer exists."""
    return error.code == "NOGROUP" or "needs a group with ACKWAIT" in str(error)


def accepted(reply: Any, count: int) -> list[bool]:
    """Returns for each receipt of an XSETTLE whether it was valid."""
    if isinstance(reply, ServerError) and is_removal(reply):
        return [False] * count
    return [word != b"stale" for word in checked([reply])[0]]
