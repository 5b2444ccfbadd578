"""The fixtures that pytest finds through this package's entry point."""

from collections.abc import Iterator

import pytest
import redis

from ._test_server import start_weir


@pytest.fixture(scope="session")
def weir_session_url() -> Iterator[str]:
    """The URL of a real one-node Weir, which runs until the session ends."""
    with start_weir() as url:
        yield url


@pytest.fixture
def weir_url(weir_session_url: str) -> str:
    """The URL of a real one-node Weir, emptied for this test. All tests of a process get the same URL."""
    with redis.Redis.from_url(weir_session_url, socket_timeout=60) as client:
        client.flushall()
    return weir_session_url
