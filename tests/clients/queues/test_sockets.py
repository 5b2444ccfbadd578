"""The sockets that queues share, and the URL parameters that configure them."""

import contextlib
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import trustme
from lib.testbed import Cluster
from local_cluster import PLAIN
from programs import ROOT, Program, Programs, once_per_package, until

pytestmark = once_per_package

# Each line of input is a request, which adds a job through a new queue for each URL. No queue is ever collected.
PYTHON_SERVICE = """
import json, sys
from weir_queue import Queue, QueueError

queues = []

def add(url, options):
    queues.append(Queue(url, "requests", **options))
    try:
        return queues[-1].add(1) and "added"
    except QueueError as error:
        return str(error)

for method, urls, options in map(json.loads, sys.stdin):
    result = [add(url, options) for url in urls] if method == "add" else [queue.close() for queue in queues]
    print(json.dumps({"event": "reply", "result": result}), flush=True)
"""
NODE_SERVICE = """
import { createInterface } from "node:readline";
const { Queue } = await import(process.argv[1]);

const queues = [];

function add(url, options) {
  queues.push(new Queue(url, "requests", options));
  return queues.at(-1).add(1).then(() => "added", String);
}

for await (const line of createInterface(process.stdin)) {
  const [method, urls, options] = JSON.parse(line);
  const results = method === "add" ? urls.map((url) => add(url, options)) : queues.map((queue) => queue.close());
  console.log(JSON.stringify({ event: "reply", result: await Promise.all(results) }));
}
"""


def start_service(app: Programs) -> Program:
    node = ["node", "--input-type=module", "--eval", NODE_SERVICE, ROOT / "client/typescript/dist/index.js"]
    return app.spawn([sys.executable, "-c", PYTHON_SERVICE] if app.config["language"] == "python" else node)


def test_an_unclosed_queue_per_request_leaks_no_socket(app: Programs, url: str, db: Callable[..., Any]) -> None:
    def sockets() -> list[str]:
        return [line.split()[0][3:] for line in db("CLIENT", "LIST").splitlines() if f" name={app.name} " in line]

    service, named = start_service(app), f"{url}?client_name={app.name}"
    for _ in range(10):
        assert service.call("add", named) == ["added"]
    [only] = sockets()
    db("CLIENT", "KILL", "ID", only)
    assert service.call("add", *[named] * 50) == ["added"] * 50
    until(lambda: len(sockets()) <= 8, seconds=30)
    service.call("close")
    until(lambda: not sockets(), seconds=30)


def test_queues_share_no_login_and_no_database(app: Programs, url: str, db: Callable[..., Any]) -> None:
    db("ACL", "SETUSER", app.name, "on", ">p@ss", "~*", "+@all")
    service, user = start_service(app), f"{url}?socket_timeout=0.001&decode_responses=True&username={app.name}"
    for each in (url, f"{url}?db=2", f"{user}&password=p@ss"):
        assert service.call("add", each) == ["added"]
    assert "WRONGPASS" in service.call("add", f"{user}&password=other")[0]
    assert db("XLEN", "requests") == 2


def test_tls_options_relax_only_what_they_name(app: Programs, weir: Path, tmp_path: Path) -> None:
    authority = trustme.CA()
    (trusted := tmp_path / "trusted").mkdir()
    authority.cert_pem.write_to_path(ca := trusted / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair := tmp_path / "pair.pem")
    key = tmp_path / "encrypted.pem"
    subprocess.run(["openssl", "rehash", trusted], check=True)
    subprocess.run(["openssl", "pkey", "-in", pair, "-out", key, "-aes128", "-passout", "pass:word"], check=True)
    with contextlib.closing(Cluster(weir, tmp_path, 1, plain_ports=True)) as nodes:
        files = [f"--tls-ca-cert-file={ca}", f"--tls-cert-file={pair}", f"--tls-key-file={pair}"]
        nodes.spawn(1, "--cluster", nodes.members(1), "--plain-port-tls", f"--wal-segment-bytes={8 << 20}", *files)
        until(nodes.running[1].ready)
        right = f"rediss://127.0.0.1:{nodes.port(1) + PLAIN}/1?ssl_certfile={pair}"
        wrong = right.replace("127.0.0.1", "localhost")
        service = start_service(app)
        for url in [
            f"{wrong}&ssl_cert_reqs=CERT_NONE",
            f"{wrong}&ssl_ca_certs={ca}&ssl_check_hostname=false",
            f"{right}&ssl_ca_path={trusted}&ssl_min_version=772",
            f"{right}&ssl_ca_data={quote(ca.read_text())}&ssl_keyfile={key}&ssl_password=word&ssl_ciphers=HIGH",
        ]:
            assert service.call("add", url) == ["added"], url
        for url in [f"{wrong}&ssl_ca_certs={ca}", f"{right}&ssl_check_hostname=no", f"{right}&ssl_cert_reqs=optional"]:
            assert "certificate" in service.call("add", url, timeout="1ms")[0], url
