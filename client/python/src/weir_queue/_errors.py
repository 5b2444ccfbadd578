"""The errors that the library raises, apart from ValueError and TypeError for bad arguments."""


class QueueError(Exception):
    """A request to Weir failed."""


class UnavailableError(QueueError):
    """No node completed the request in time. A write may or may not have been applied."""


class ServerError(QueueError):
    """The server refused the request."""

    @property
    def code(self) -> str:
        """The cause, such as `OOM` or `NOPERM`."""
        is_full = str(self).startswith("EXECABORT Transaction discarded because of: OOM")
        return "OOM" if is_full else str(self).partition(" ")[0]
