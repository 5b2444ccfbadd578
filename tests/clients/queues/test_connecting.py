"""URLs, credentials, TLS and lost replies, in each package."""

import asyncio
import contextlib

import pytest
import trustme
from lib.proxy import Filter, Proxy
from lib.testbed import Cluster
from local_cluster import PLAIN, TLS
from programs import once_per_package, until

pytestmark = once_per_package


@contextlib.contextmanager
def lossy_proxy(port, markers, delivery_seconds=0):
    """Closes the connection instead of replying to the first request with each marker, and removes the marker.

    Replies with jobs are delayed by `delivery_seconds`.
    """

    class LoseReplies(Filter):
        is_losing, lost = False, b""

        async def request(self, data: bytes) -> bytes:
            if self.is_losing:
                return b""
            if marker := next((one for one in markers if one in data), None):
                markers.remove(marker)
                self.is_losing = True
                # This reply comes after all those that are to be lost.
                return data + b"ECHO barrier\r\n"
            return data

        async def reply(self, data: bytes) -> bytes:
            if not self.is_losing:
                await asyncio.sleep(delivery_seconds if b"\nreceipt\r" in data else 0)
                return data
            self.lost += data
            if b"barrier" in self.lost:
                raise ConnectionAbortedError
            return b""

    with contextlib.closing(Proxy()) as proxy:
        yield f"redis://127.0.0.1:{proxy.expose(port, LoseReplies)}/1"


def test_lost_replies_cost_no_attempt_and_repeat_no_write(app, cluster, db):
    markers = [b"\nXADD\r", b"\nXSCHEDULE\r", b"\nXTAKE\r", b"\nGUARD\r"]
    with lossy_proxy(cluster.port(1) + PLAIN, markers) as url:
        producer = app.producer(url=url)
        producer.call("add", {"writes": [["INCR", f"{app.name}:count"]]})
        producer.call("add", {}, delay="1h")
        assert app.worker("--drain", url=url, options={"attempts": 1}).summary() == {"done": 1}
    assert not markers
    assert (db("GET", f"{app.name}:count"), db("XSCHEDULE", "LEN", app.name)) == ("1", 1)


def test_a_lost_reply_to_a_result_costs_the_next_job_no_attempt(app, cluster, queue):
    for number in range(3):
        queue.add({"number": number})
    markers = [b"\nDONE\r"]
    with lossy_proxy(cluster.port(1) + PLAIN, markers) as url:
        worker = app.worker("--drain", url=url, options={"attempts": 1})
        assert worker.summary() == {"done": 3}
    assert not markers
    assert [event["data"]["number"] for event in worker.events("start")] == [0, 1, 2]


@pytest.mark.slow
def test_a_job_that_arrives_late_runs_if_it_is_still_ours(app, cluster, queue):
    queue.add({})
    with lossy_proxy(cluster.port(1) + PLAIN, [], delivery_seconds=1.5) as url:
        assert app.worker("--drain", url=url, options={"lease": "2s"}).summary()["done"] == 1


def test_a_write_to_another_slot_fails_only_its_job(app, three_nodes, language):
    app.config.update(url=f"redis://{three_nodes.address(2)}", name=language)
    keys = ["a", "b", "c", f"{{{language}}}:count"]
    app.producer().call("add_many", [{"data": {"writes": [["INCR", key]]}} for key in keys])
    worker = app.drain(attempts=1, concurrency=4)
    assert worker.summary() == {"done": 1, "failed": 3}
    assert worker.log.count("CROSSSLOT") == 3


def test_refusals_name_their_cause_and_not_the_password(app, cluster, db, url):
    def error_at(url):
        return app.producer(url=url).reply("add", {})["error"]

    db("ACL", "SETUSER", app.name, "on", ">p@ss/word", "~*", "+@all", "-multi")
    assert "NOPERM" in error_at(url.replace("//", f"//{app.name}:p%40ss%2Fword@"))
    assert "WRONGPASS" in error_at(url.replace("//", f"//{app.name}:secret@"))
    assert "SELECT is not allowed" in error_at(f"redis://{cluster.address(1)}/1")
    log = app.producer(url="redis://:secret@127.0.0.1:port").finish(status=1).log
    assert "HOST:PORT" in log and "secret" not in log
    assert db("XLEN", app.name) == 0


@pytest.fixture
def tls_node(weir, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca := tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair := tmp_path / "pair.pem")
    with contextlib.closing(Cluster(weir, tmp_path, 1, plain_ports=True)) as nodes:
        port = nodes.port(1)
        files = [f"--tls-ca-cert-file={ca}", f"--tls-cert-file={pair}", f"--tls-key-file={pair}"]
        ports = [f"--sentinel-port={port + TLS}", "--plain-port-tls", "--tls-auth-clients=yes"]
        nodes.spawn(1, "--cluster", nodes.members(1), *files, *ports)
        until(nodes.running[1].ready)
        yield port, f"?ssl_ca_certs={ca}&ssl_certfile={pair}&ssl_keyfile={pair}"


def test_tls_directly_and_through_a_sentinel(app, tls_node):
    port, files = tls_node
    direct = f"rediss://127.0.0.1:{port + PLAIN}/2"
    assert "certificate" in app.producer(url=direct, queue={"timeout": "1ms"}).reply("add", {})["error"]
    app.producer(url=direct + files).call("add", {})
    sentinel = f"rediss+sentinel://127.0.0.1:{port + TLS}/mymaster/2{files}"
    assert app.worker("--drain", url=sentinel).summary() == {"done": 1}


def test_a_change_whose_reply_is_lost_reports_its_first_result(app, cluster, queue):
    dead = queue.add({"fatal": "broken"})
    app.drain()
    [letter] = app.producer().call("jobs", "dead")
    waiting, delayed, markers = queue.add({}), queue.add({}, delay="1h"), []
    with lossy_proxy(cluster.port(1) + PLAIN, markers) as url:
        producer = app.producer(url=url)
        for method, job, job_id in [("retry", letter, dead), ("remove", waiting, waiting), ("cancel", delayed, delayed)]:
            markers.append(job_id.encode())
            assert producer.call(method, job) and not markers
    assert vars(queue.counts()) == {"waiting": 0, "running": 0, "retrying": 1, "scheduled": 0, "dead": 0}
