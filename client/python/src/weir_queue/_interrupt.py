"""Lets a shutdown end the waits for blocked requests."""

import contextlib
import selectors
import socket

# Unlike the default, these need no file descriptor of their own.
Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Interrupted(Exception):
    """The caller has stopped waiting for a reply, so the request's outcome is unknown."""


class Interrupt:
    def __init__(self) -> None:
        self.reader, self.writer = socket.socketpair()
        self.is_set = False

    def set(self) -> None:
        self.is_set = True
        self.writer.send(b".")

    def await_reply(self, connection: socket.socket, seconds: float) -> None:
        with Selector() as selector:
            selector.register(connection, selectors.EVENT_READ)
            with contextlib.suppress(ValueError):  # The run is over, and has closed it.
                selector.register(self.reader, selectors.EVENT_READ)
            if not self.is_set and not selector.select(seconds):
                raise TimeoutError("timed out")
        if self.is_set:
            raise Interrupted

    def close(self) -> None:
        self.reader.close()
        self.writer.close()
