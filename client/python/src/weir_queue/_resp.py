"""Encodes commands and parses RESP2 replies. Without hiredis, redis-py takes longer for that than a short job runs."""

import io
from collections.abc import Callable, Sequence
from typing import Any

import redis

BULK, ARRAY, INTEGER, STATUS, ERROR = b"$*:+-"
CLOSED = "Connection closed by server."


def encode_commands(commands: Sequence[Sequence[object]]) -> bytes:
    parts = []
    for command in commands:
        parts.append(b"*%d\r\n" % len(command))
        for word in command:
            data = word if isinstance(word, bytes) else (word if isinstance(word, str) else repr(word)).encode()
            parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def read_replies(reader: io.BufferedIOBase, count: int, parse_error: Callable[[str], Exception]) -> list[Any]:
    """As in redis-py, errors are among the replies, unless they concern the connection."""
    replies: list[Any] = []
    try:
        for _ in range(count):
            if not (line := reader.readline()).endswith(b"\r\n"):
                raise redis.ConnectionError(CLOSED)
            kind = line[0]
            if kind == BULK:
                replies.append(None if (size := int(line[1:])) < 0 else reader.read(size))
                if size >= 0 and reader.read(2) != b"\r\n":
                    raise redis.ConnectionError(CLOSED)
            elif kind == INTEGER:
                replies.append(int(line[1:]))
            elif kind == ARRAY:
                replies.append(None if (size := int(line[1:])) < 0 else read_replies(reader, size, parse_error))
            elif kind == STATUS:
                replies.append(line[1:-2])
            elif kind != ERROR:
                raise ValueError(repr(line[:100]))
            elif isinstance(error := parse_error(line[1:-2].decode(errors="replace")), redis.ConnectionError):
                raise error
            else:
                replies.append(error)
    except ValueError as invalid:
        raise redis.InvalidResponse(f"Protocol Error: {invalid}") from None
    return replies
