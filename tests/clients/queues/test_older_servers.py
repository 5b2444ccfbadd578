"""A worker gives up only those options of XTAKE that its server rejects."""

import re

import pytest
import released
from programs import asyncio_at_night
from weir_queue import NewJob

pytestmark = asyncio_at_night
REJECTION = re.compile(rb"-ERR [^\r]*(syntax error|needs format level)[^\r]*")
OLDER_RELEASE = b"-ERR syntax error, use XTAKE key group consumer"
NOT_SWITCHED = b"-TRYAGAIN the shard has not switched to format level 10 yet"


@pytest.fixture
def cluster(weir, tmp_path_factory, release):
    with released.upgraded_node(weir, tmp_path_factory.mktemp("node"), release) as node:
        yield node


def record_takes(backlog, rejection: bytes | None) -> list[list[bytes]]:
    """Returns a growing list with the words of each take. `rejection` replaces the server's own."""
    takes = []

    async def request(data: bytes) -> bytes:
        takes.extend(command.split() for command in data.split(b"\r\n*") if b"\nXTAKE\r" in command)
        return data

    async def reply(data: bytes) -> bytes:
        return REJECTION.sub(rejection, data) if rejection else data

    backlog.link.request, backlog.link.reply = request, reply
    return takes


@pytest.mark.parametrize("release", ["0.1.4"])
@pytest.mark.parametrize("rejection", [None, OLDER_RELEASE, NOT_SWITCHED], ids=["level", "release", "switch"])
def test_level_9_keeps_suspects_and_runs(backlog, rejection):
    takes = record_takes(backlog, rejection)
    backlog.add(4, keys=1)
    worker = backlog.worker("--drain", size=4, runs=True)
    assert worker.summary() == {"done": 4}
    assert "WARN" not in worker.log
    rejected, repeated = takes[:2]
    assert [take for take in takes if b"RETRIES" in take] == [rejected]
    assert all(b"SUSPECTS" in take for take in takes)
    assert b"RUN" in repeated
    assert rejected[rejected.index(b"TOKEN") + 2] in repeated


@pytest.mark.parametrize("release", ["0.1.4"])
def test_level_9_retries_a_failed_batch_one_by_one(backlog):
    backlog.add(3, failures=1, fails_batch=True)
    worker = backlog.worker("--drain", size=3)
    assert worker.summary() == {"done": 3, "failed": 3}
    assert [len(event["numbers"]) for event in worker.events("batch")] == [3, 1, 1, 1]


@pytest.mark.parametrize("release", ["0.1.3"])
@pytest.mark.parametrize("rejection", [None, OLDER_RELEASE], ids=["level", "release"])
def test_level_8_takes_without_options(backlog, queue, rejection):
    takes = record_takes(backlog, rejection)
    queue.add_many(NewJob({"n": number}) for number in range(4))
    assert backlog.worker("--drain", size=4, runs=True).summary() == {"done": 4}
    assert not {b"RETRIES", b"SUSPECTS", b"AHEAD", b"RUN"} & set(takes[-1])


@pytest.mark.parametrize("release", ["0.1.3"])
def test_an_error_that_no_fallback_avoids_stops_the_worker(backlog):
    takes = record_takes(backlog, None)
    record = backlog.link.request

    async def spoil(data: bytes) -> bytes:
        return await record(data.replace(b"\r\nTOKEN\r\n", b"\r\nWRONG\r\n"))

    backlog.link.request = spoil
    assert "syntax error" in backlog.worker().finish(status=1).log
    assert len(takes) < 10
