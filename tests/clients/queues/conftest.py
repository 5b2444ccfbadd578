"""Each pytest process has one server, which its tests use in turn. Each test has its own queue and an empty database."""

import contextlib
import shutil
import uuid
from pathlib import Path

import pytest
import redis
from backlog import Backlog
from lib.testbed import Cluster
from local_cluster import PLAIN
from programs import LIBRARIES, ROOT, Programs, until
from weir_queue import Queue

MB = 1 << 20


def pytest_addoption(parser):
    parser.addoption("--weir", default=ROOT / "target/release/weir", help="the server to test")
    parser.addoption("--rust-worker", default=ROOT / "target/release/queue-worker", help="the Rust worker")
    parser.addoption("--jobs", type=int, default=1000, help="jobs per language in the scenario with faults")
    parser.addoption("--runs", action="store_true", help="take ahead and in runs in the scenario with faults")
    parser.addoption("--nodes", type=int, default=1, help="the size of the cluster that most scenarios use")


@pytest.fixture(scope="session", autouse=True)
def delete_data_directories(tmp_path_factory):
    """pytest keeps the files of a failed run. The logs are useful, but the nodes' data is large."""
    yield
    for identity in list(tmp_path_factory.getbasetemp().rglob("node.json")):
        if (identity.parent / "wal").exists():
            shutil.rmtree(identity.parent)


@contextlib.contextmanager
def small_cluster(weir, directory, size):
    with contextlib.closing(Cluster(weir, directory, size, plain_ports=True)) as nodes:
        nodes.bootstrap(size, None, f"--wal-segment-bytes={8 << 20}")
        yield nodes


@pytest.fixture(scope="session")
def weir(pytestconfig):
    return Path(pytestconfig.getoption("--weir")).resolve()


@pytest.fixture(scope="session")
def cluster(weir, tmp_path_factory, pytestconfig):
    with small_cluster(weir, tmp_path_factory.mktemp("cluster"), pytestconfig.getoption("--nodes")) as nodes:
        yield nodes


@pytest.fixture
def three_nodes(weir, tmp_path):
    """A separate cluster, for a test that needs redirects or failovers."""
    with small_cluster(weir, tmp_path, 3) as nodes:
        yield nodes


@pytest.fixture
def url(cluster):
    address = f"redis://127.0.0.1:{cluster.port(1) + PLAIN}/1"
    with redis.Redis.from_url(address, socket_timeout=60) as client:
        client.flushall()
    return address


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
def app(language, url, queue, tmp_path, pytestconfig):
    rust_worker = Path(pytestconfig.getoption("--rust-worker")).resolve()
    with Programs(tmp_path, rust_worker, language=language, url=url, name=queue.name) as programs:
        yield programs


@pytest.fixture
def backlog(app, cluster, db, queue):
    with contextlib.closing(Backlog(app, cluster.port(1) + PLAIN, db, queue)) as jobs:
        yield jobs


@pytest.fixture
def full(cluster, db):
    """Keeps the nodes about `excess` bytes above maxmemory."""
    nodes = [redis.Redis(port=node.port) for node in cluster.running.values()]
    limit = nodes[0].config_get("maxmemory")["maxmemory"]

    def is_full():
        try:
            return not db("SET", "probe", 1)
        except redis.OutOfMemoryError:
            return True

    @contextlib.contextmanager
    def fill(excess):
        db("SETRANGE", "ballast", MB + excess, "x")
        try:
            for node in nodes:
                node.config_set("maxmemory", MB)
            until(is_full)
            yield
        finally:
            db("DEL", "ballast")
            for node in nodes:
                node.config_set("maxmemory", limit)
            until(lambda: not is_full())

    return fill
