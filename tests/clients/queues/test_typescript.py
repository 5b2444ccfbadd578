"""The TypeScript library's pipelining and encoding."""

import itertools

import pytest
import redis
from weir_queue import NewJob

pytestmark = pytest.mark.parametrize("language", ["typescript"])


def test_results_share_a_request_with_a_take_for_the_free_slots(app, queue, url):
    queue.add_many(NewJob({}) for _ in range(200))
    with redis.Redis.from_url(url, socket_timeout=60) as client, client.monitor() as monitor:
        assert app.drain(concurrency=4).summary() == {"done": 200}
        seen = itertools.takewhile(lambda call: "DELCONSUMER" not in call["command"], monitor.listen())
        calls = [call for call in seen if call["command"].startswith("XTAKE") or " DONE " in call["command"]]
    # Results go alone if the worker's tick falls between a take's reply and the next take, so not every round is shared.
    shared = [
        take["command"]
        for settle, take in itertools.pairwise(calls)
        if "DONE RECEIPTS 4" in settle["command"] and settle["client_port"] == take["client_port"]
    ]
    assert sum("COUNT 4" in take and "BLOCK" not in take for take in shared) >= 25


def test_a_large_job_arrives_unchanged(app):
    data = {"text": "é\r\n😀" * 300_000}
    app.producer().call("add", data)
    assert app.drain().events("start")[0]["data"] == data
