"""The errors that the library raises, apart from ValueError and TypeError for bad arguments."""


class QueueError(Exception):
    """A request to Weir failed."""


class UnavailableError(QueueError):
    """No node completed the request in time. A write may or may not have been applied."""


class ServerError(QueueError):
    """The server refused the request."""

    @property
    def code(self) -> str:
        """The first word of the reply, such as `OOM` or `NOPERM`."""
        return str(self).partition(" ")[0]
