"""The fixtures that pytest finds through this package's entry point."""

import time
from collections.abc import Iterator

import pytest
import redis

from ._test_server import fault_flags, run_server

FLUSH_SECONDS = 60
RETRY_SECONDS = 10
TRANSIENT = (redis.ConnectionError, redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError)
FAULT_REPORT = pytest.StashKey[str]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("weir").addoption(
        "--weir-faults",
        action="store_true",
        default=None,
        help="inject faults into the server of the weir_url fixture; WEIR_FAULT_SEED sets their seed",
    )


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if report := config.stash.get(FAULT_REPORT, ""):
        terminalreporter.section("Weir's faults")
        terminalreporter.write_line(report)


@pytest.fixture(scope="session")
def weir_session_url(pytestconfig: pytest.Config) -> Iterator[str]:
    """The URL of a real Weir, which runs until the session ends."""
    faults = fault_flags(pytestconfig.getoption("weir_faults", None), seed=None)
    with run_server(faults, lambda report: pytestconfig.stash.setdefault(FAULT_REPORT, report)) as url:
        yield url


@pytest.fixture
def weir_url(weir_session_url: str) -> str:
    """The URL of a real Weir, emptied for this test. All tests of a process get the same URL."""
    deadline = time.monotonic() + RETRY_SECONDS
    with redis.Redis.from_url(weir_session_url, socket_timeout=FLUSH_SECONDS) as client:
        while True:
            try:
                client.flushall()
                return weir_session_url
            except redis.RedisError as error:
                # A failover that the last test has met may still be under way.
                is_transient = isinstance(error, TRANSIENT) or str(error).startswith("UNKNOWN")
                if not is_transient or time.monotonic() > deadline:
                    raise
                time.sleep(0.05)
