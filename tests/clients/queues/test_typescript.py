"""The TypeScript library's pipelining and encoding."""

import itertools

import pytest
import redis
from weir_queue import NewJob

pytestmark = pytest.mark.parametrize("language", ["typescript"])


def test_results_share_a_request_with_a_take_for_the_free_slots(app, queue, url):
    queue.add_many(NewJob({}) for _ in range(12))
    with redis.Redis.from_url(url, socket_timeout=60) as client, client.monitor() as monitor:
        assert app.drain(concurrency=4).summary() == {"done": 12}
        seen = itertools.takewhile(lambda call: "DELCONSUMER" not in call["command"], monitor.listen())
        calls = [call for call in seen if call["command"].startswith("XTAKE") or " DONE " in call["command"]]
    for settle, take in (calls[1:3], calls[3:5], calls[5:7]):
        assert "DONE RECEIPTS 4" in settle["command"]
        assert settle["client_port"] == take["client_port"]
        assert "COUNT 4" in take["command"] and "BLOCK" not in take["command"]


def test_a_large_job_arrives_unchanged(app):
    data = {"text": "é\r\n😀" * 300_000}
    app.producer().call("add", data)
    assert app.drain().events("start")[0]["data"] == data
