"""Sends commands to the node that serves one queue, through redirects, failovers and switchovers.

A queue lives in one slot, so it needs no slot map. redis-py's cluster and Sentinel clients are not used, because the
first cannot follow a switchover to another cluster, and the second waits for a frozen sentinel.
"""

import logging
import random
import ssl
import time
from collections.abc import Sequence
from typing import Any, TypeAlias

import redis
from redis.crc import key_slot

from ._errors import ServerError, UnavailableError
from ._interrupt import Interrupt
from ._socket import Endpoint, Socket, pool
from ._unanswered import current_caller, unanswered
from ._url import Address, Url

Argument: TypeAlias = str | bytes | int | float
Command: TypeAlias = Sequence[Argument]

log = logging.getLogger("weir_queue")

SOCKET_SECONDS = 5
WARN_EVERY_SECONDS = 10
REDIRECTS_MAX = 3
TRANSIENT = {"UNKNOWN", "TRYAGAIN", "CLUSTERDOWN", "BUSY", "READONLY", "LOADING", "UNBLOCKED", "NOSESSION"}


class Connection:
    """Threads and forked processes can share it. Every command must be safe to repeat."""

    def __init__(self, url: Url, key: str) -> None:
        self.url, self.slot = url, key_slot(key.encode())
        self.place = (tuple(url.seeds), url.database, self.slot)
        """Equal for all connections to this slot, since a program may have several objects for one queue."""
        self.discovered: list[Address] = []
        self.target: Address | None = None
        self.turn = 0
        self.identity = object()
        """Marks the idle sockets that this connection used last, without keeping it alive."""

    def call(self, commands: Sequence[Command], seconds: float) -> list[Any]:
        """Runs the commands atomically, and retries for about `seconds`. Raises the first error reply."""
        is_transaction = len(commands) > 1
        deadline, backoff = time.monotonic() + seconds, Backoff()
        while True:
            try:
                replies = checked(self.send([["MULTI"], *commands, ["EXEC"]] if is_transaction else commands))
                return checked(replies[-1]) if is_transaction else replies
            except UnavailableError as error:
                if time.monotonic() >= deadline:
                    raise
                backoff.wait(error)

    def send(
        self, commands: Sequence[Command], seconds: float = SOCKET_SECONDS, interrupt: Interrupt | None = None
    ) -> list[Any]:
        """Tries a pipeline once, and follows redirects. Permanent errors are returned among the replies."""
        turn, candidates = self.turn, [*self.url.seeds, *self.discovered]
        address = candidates[turn % len(candidates)]
        try:
            address = self.target or self._locate(address, seconds)
            for _ in range(REDIRECTS_MAX):
                replies = self._request(address, commands, seconds, interrupt)
                if not (moved := self._redirect(replies)):
                    self.target = address
                    return replies
                address = (moved[0] or address[0], moved[1])
                self._discover(address, seconds)
            raise UnavailableError("the leader keeps changing")
        except (redis.AuthenticationError, redis.ResponseError) as error:
            raise ServerError(str(error)) from None
        except (redis.RedisError, OSError, UnavailableError) as error:
            if self.turn == turn:
                is_next = candidates[(turn + 1) % len(candidates)] == address
                self.turn, self.target = turn + (2 if is_next and len(candidates) > 2 else 1), None
                pool.close(lambda socket: socket.endpoint.address == address)
            hint = " Check the URL's ssl_ parameters." if isinstance(error.__context__, ssl.SSLError) else ""
            raise UnavailableError(f"Weir is unavailable at {address[0]}:{address[1]}: {error}{hint}") from None

    def close(self) -> None:
        pool.close(lambda socket: socket.last_user is self.identity)

    def _redirect(self, replies: list[Any]) -> Address | None:
        """Returns the address in a MOVED reply, and raises for other transient errors."""
        for index, reply in enumerate(replies):
            # A standby refuses a script only when it writes, so that error is inside the reply to EXEC.
            if isinstance(reply, list) and reply and isinstance(reply[0], redis.RedisError):
                reply = ServerError(str(reply[0]))
            if isinstance(reply, ServerError) and reply.code in TRANSIENT:
                raise UnavailableError(str(reply))
            if isinstance(reply, ServerError) and reply.code == "MOVED":
                _, slot, address = str(reply).split()
                host, _, port = address.rpartition(":")
                if int(slot) == self.slot:
                    return host.strip("[]"), int(port)
                replies[index] = ServerError("CROSSSLOT a key is not in the queue's slot; use a common hash tag")
        return None

    def _locate(self, seed: Address, seconds: float) -> Address:
        if self.url.master is None:
            self._discover(seed, seconds)
            return seed
        question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.url.master]
        [master] = self._exchange(seed, [question], seconds, is_sentinel=True)
        if not isinstance(master, list):
            raise UnavailableError(f"the sentinel reports no master named {self.url.master!r}: {master}")
        return text(master[0]), int(master[1])

    def _discover(self, address: Address, seconds: float) -> None:
        """Learns the other nodes, so that one seed is enough. A plain port does not list them."""
        [ranges] = self._exchange(address, [["CLUSTER", "SLOTS"]], seconds)
        if isinstance(ranges, list):
            nodes = {(text(node[0] or b"") or address[0], node[1]) for each in ranges for node in each[2:]}
            self.discovered = sorted(nodes - set(self.url.seeds))

    def _request(
        self, address: Address, commands: Sequence[Command], seconds: float, interrupt: Interrupt | None
    ) -> list[Any]:
        """Sends the commands within a session. That is renewed if a change of the leader has ended it."""
        socket = pool.take(Endpoint(address, self.url, False), self.identity)
        for _ in range(2):
            if unanswered:
                self._revoke_unanswered(socket, seconds)
            session = socket.open_session(seconds)
            is_answered = False
            if caller := current_caller.get():
                caller.begin((self.place, session))
            try:
                replies = socket.exchange(commands, seconds, interrupt)
                codes = error_codes(replies)
                is_answered = "UNKNOWN" not in codes
            finally:
                if session and not is_answered:
                    unanswered.add((self.place, session))
            if "NOSESSION" not in codes:
                break
            socket.session = None
        pool.put(socket, self.identity)
        return replies

    def _revoke_unanswered(self, socket: Socket, seconds: float) -> None:
        for place, session in unanswered.copy():
            if place != self.place:
                continue
            [reply] = socket.exchange([["CLIENT", "REVOKE", session, self.slot]], seconds)
            # A standby serves reads, and refuses the request itself if that writes.
            if "READONLY" in error_codes([reply]):
                return
            # A permanent error comes from a cluster that has no sessions yet.
            if isinstance(reply, ServerError) and reply.code in TRANSIENT:
                socket.redis.disconnect()
                raise UnavailableError(str(reply))
            unanswered.discard((place, session))
            if socket.session == session:
                socket.session = None

    def _exchange(
        self, address: Address, commands: Sequence[Command], seconds: float, is_sentinel: bool = False
    ) -> list[Any]:
        socket = pool.take(Endpoint(address, self.url, is_sentinel), self.identity)
        replies = socket.exchange(commands, seconds)
        pool.put(socket, self.identity)
        return replies


class Backoff:
    """The pauses between retries. It logs only an outage that outlasts an ordinary failover."""

    def __init__(self) -> None:
        self.seconds = 0.01
        self.warn_at: float | None = None

    def wait(self, error: Exception) -> None:
        now = time.monotonic()
        self.warn_at = self.warn_at or now + 2
        if now >= self.warn_at:
            log.warning("retrying: %s", error)
            self.warn_at = now + WARN_EVERY_SECONDS
        time.sleep(random.uniform(self.seconds / 2, self.seconds))
        self.seconds = min(2 * self.seconds, 0.25)


def checked(replies: list[Any]) -> list[Any]:
    for reply in replies:
        if isinstance(reply, Exception):
            raise ServerError(str(reply)) if isinstance(reply, redis.RedisError) else reply
    return replies


def error_codes(replies: list[Any]) -> list[str]:
    return [reply.code for reply in replies if isinstance(reply, ServerError)]


def text(value: bytes) -> str:
    return value.decode("utf-8", "replace")


def as_map(pairs: list[Any]) -> dict[str, Any]:
    words = iter(pairs)
    return {name.decode("utf-8", "replace"): next(words) for name in words}
