"""A cluster that all scenarios without node failures share. Each test has its own queue."""

import contextlib
import uuid
from pathlib import Path

import pytest
import redis
from lib.testbed import Cluster
from local_cluster import PLAIN
from programs import LIBRARIES, ROOT, Programs
from weir_queue import Queue


def pytest_addoption(parser):
    parser.addoption("--weir", default=ROOT / "target/release/weir", help="the server to test")
    parser.addoption("--rust-worker", default=ROOT / "target/release/queue-worker", help="the Rust worker")
    parser.addoption("--jobs", type=int, default=1000, help="jobs per language in the scenario with faults")


@pytest.fixture(scope="session")
def weir(pytestconfig):
    return Path(pytestconfig.getoption("--weir")).resolve()


@pytest.fixture(scope="session")
def cluster(weir, tmp_path_factory):
    with contextlib.closing(Cluster(weir, tmp_path_factory.mktemp("cluster"), 3, plain_ports=True)) as nodes:
        nodes.bootstrap(3, None)
        yield nodes


@pytest.fixture
def url(cluster):
    return f"redis://127.0.0.1:{cluster.port(1) + PLAIN}/1"


@pytest.fixture
def db(url):
    """Returns the server's replies unchanged."""
    with redis.Redis.from_url(url, protocol=3, decode_responses=True, socket_timeout=60) as client:
        client.response_callbacks.clear()
        yield client.execute_command


@pytest.fixture
def queue(url):
    with Queue(url, uuid.uuid4().hex) as opened:
        yield opened


@pytest.fixture(params=LIBRARIES)
def language(request):
    return request.param


@pytest.fixture
def app(language, url, queue, tmp_path):
    with Programs(tmp_path, language=language, url=url, name=queue.name) as programs:
        yield programs
