"""Jobs that arrive or become due while Python's `remove_all` runs."""

from datetime import UTC, datetime, timedelta

import pytest
from programs import until
from weir_queue import Counts, NewJob, Queue


@pytest.mark.parametrize(("count", "delay"), [(60, "1h"), pytest.param(1100, "3h", marks=pytest.mark.slow)])
def test_removing_all_scheduled_jobs_leaves_those_that_are_added_meanwhile(url, queue, monkeypatch, count, delay):
    queue.add_many([NewJob("old", delay="2h")] * count)
    inputs = queue.submit_many([NewJob("old", delay="2h")] * count)
    queue.submit_many(NewJob("old", after=[each]) for each in inputs)
    call, added = queue._stream.call, []

    def call_and_add(*commands):
        replies = call(*commands)
        with Queue(url, queue.name) as other:
            for each in (delay, "4h"):
                added.extend([other.add("new", delay=each), new := other.submit("new", delay=each)])
            added.append(other.submit("new", after=[new]))
        return replies

    with monkeypatch.context() as patch:
        patch.setattr(queue._stream, "call", call_and_add)
        assert queue.remove_all("scheduled") == 3 * count
    assert [job.data for job in queue.jobs("scheduled", limit=1000)] == ["new"] * len(added)


@pytest.mark.slow
def test_removing_all_scheduled_jobs_leaves_those_that_become_due_meanwhile(db, queue, monkeypatch):
    queue.add("timer", delay="1s", id="once")
    queue.submit("record", delay="1s")
    call = queue._stream.call
    with monkeypatch.context() as patch:
        patch.setattr(queue._stream, "call", lambda *each: (call(*each), until(lambda: db("XLEN", queue.name) == 2))[0])
        assert queue.remove_all("scheduled") == 0
    queue.add("timer", delay="1h", id="once")
    assert queue.counts() == Counts(2, 0, 0, 0, 0)


def test_removing_all_scheduled_jobs_finds_them_among_other_timers_of_their_millisecond(db, queue):
    due = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    for index in range(10):
        queue.add_many([NewJob(index, delay=due)] * 25)
        for token in (f"a{index}", f"z{index}"):
            db("XSCHEDULE", "ADD", queue.name, token, "AT", int(due.timestamp()) * 1000, "data", 1)
    assert queue.remove_all("scheduled") == 250
    assert len(db("XSCHEDULE", "LIST", queue.name, "COUNT", 100)) == 20
