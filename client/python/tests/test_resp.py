"""The library's encoder and parser for RESP2."""

import io

import pytest
import redis
from weir_queue._resp import encode_commands, read_replies
from weir_queue._socket import Parser

REPLY = b"*7\r\n+OK\r\n:-12\r\n$-1\r\n*-1\r\n*0\r\n*1\r\n$0\r\n\r\n$4\r\n\r\n\xff\n\r\n"


def read(data: bytes, count: int = 1) -> list[object]:
    return read_replies(io.BytesIO(data), count, Parser.parse_error)


def test_commands_are_encoded_as_by_redis_py() -> None:
    commands = [["SET", "schlüssel", b"\r\n\xff"], ["ZADD", "", 0.1, -7]]
    assert encode_commands(commands) == b"".join(redis.Connection().pack_commands(commands))


def test_replies_keep_their_bytes_and_errors_their_codes() -> None:
    reply, error = read(REPLY + b"-OOM full\r\n", 2)
    assert reply == [b"OK", -12, None, None, [], [b""], b"\r\n\xff\n"]
    assert isinstance(error, redis.ResponseError) and str(error) == "OOM full"
    with pytest.raises(redis.AuthenticationError):
        read(b"-NOAUTH Authentication required.\r\n")


def test_a_reply_that_is_cut_off_is_a_lost_connection() -> None:
    for length in range(len(REPLY)):
        with pytest.raises(redis.ConnectionError):
            read(REPLY[:length])


@pytest.mark.parametrize("data", [b"HTTP/1.1 400 Bad Request\r\n", b"$x\r\n", b"\r\n"])
def test_another_protocol_is_an_error(data: bytes) -> None:
    with pytest.raises(redis.InvalidResponse):
        read(data)
