"""Workers on nodes that are above maxmemory."""

import pytest
from programs import once_per_package, until
from weir_queue import Counts, NewJob

pytestmark = once_per_package
MB = 1 << 20
WITHIN_RESERVE, BEYOND_RESERVE = MB, 16 * MB
WARNING = "the server is full; keeping finished jobs"


def large_commit(app):
    return {"writes": [["INCR", f"{app.name}:count"], ["SETRANGE", f"{app.name}:result", 100_000, "x"]]}


def test_a_changed_program_can_drain_a_full_server(app, queue, full):
    app.drain()
    producer = app.producer()
    producer.call("schedule", "daily", {}, every="1d")
    queue.add({})
    with full(WITHIN_RESERVE):
        assert "OOM" in producer.reply("add", {}, delay="1d")["error"]
        producer.call("schedule", "daily", {}, every="1d")
        assert app.drain(rate="5/1s").summary() == {"done": 1}


def test_the_first_worker_starts_and_commits_on_a_full_server(app, db, queue, full):
    queue.add_many(NewJob({"writes": [["INCR", f"{app.name}:count"]]}, key=key) for key in range(20))
    with full(WITHIN_RESERVE):
        assert app.drain(concurrency=4).summary() == {"done": 20}
    assert db("GET", f"{app.name}:count") == "20"


def test_refused_commits_are_repeated_without_their_handlers_while_others_commit(app, db, queue, full):
    db("SET", f"{app.name}:old", 1)
    queue.add_many(map(NewJob, [large_commit(app), large_commit(app), {"writes": [["DEL", f"{app.name}:old"]]}]))
    with full(BEYOND_RESERVE):
        worker = app.worker("--drain", options={"concurrency": 3})
        until(lambda: WARNING in worker.log and not db("EXISTS", f"{app.name}:old"))
        assert (queue.counts(), db("GET", f"{app.name}:count")) == (Counts(0, 2, 0, 0, 0), None)
    assert worker.summary() == {"done": 3}
    assert (len(worker.events("start")), worker.log.count("OOM"), db("GET", f"{app.name}:count")) == (3, 1, "2")


@pytest.mark.parametrize("options", [{}, {"take_ahead": True}])
def test_refused_fan_outs_let_other_jobs_have_their_slots(app, db, queue, full, options):
    db("SET", f"{app.name}:old", 1)
    splits = [{"writes": [["XSUBMIT", f"{app.name}:pages", "g", f"{split}.{page}", "FIELDS", 1, "f", "v"] for page in "ab"]} for split in range(5)]
    queue.add_many(map(NewJob, [*splits, {"writes": [["DEL", f"{app.name}:old"]]}]))
    with full(BEYOND_RESERVE):
        worker = app.worker("--drain", options={"concurrency": 1, **options})
        until(lambda: not db("EXISTS", f"{app.name}:old"))
        assert queue.counts() == Counts(0, 5, 0, 0, 0)
    assert (worker.summary(), len(worker.events("start")), db("XLEN", f"{app.name}:pages")) == ({"done": 6}, 6, 10)


def test_a_refused_commit_ends_with_its_lease_or_a_shutdown(app, db, queue, full):
    lost, _ = queue.add_many([NewJob(large_commit(app))] * 2)
    with full(BEYOND_RESERVE):
        worker = app.worker("--grace=1s", options={"attempts": 1})
        until(lambda: WARNING in worker.log)
        db("XACK", app.name, "workers", lost)
        worker.wait_for("start", 2)
        worker.process.terminate()
        assert worker.summary() == {"lost": 1, "returned": 1}
    assert (queue.counts(), db("GET", f"{app.name}:count")) == (Counts(0, 0, 1, 0, 0), None)


def test_a_start_on_a_full_server_widens_its_group(app, queue, full) -> None:
    app.drain(group="g", names=["a"])
    with full(BEYOND_RESERVE):
        app.drain(group="g", names=["a", "b"])
    queue.add({}, name="b")
    assert queue.counts("g").waiting == 1


def test_jobs_can_be_managed_on_a_full_server(app, queue, full):
    queue.add({}, delay="0s", id="late")
    until(lambda: queue.counts().waiting)
    dead, retried = queue.add_many([NewJob({"fatal": "broken"})] * 2)
    app.drain()
    waiting, delayed = queue.add({}), queue.add({}, delay="1h")
    queue.schedule("daily", {}, every="1d")
    producer = app.producer()
    with full(WITHIN_RESERVE):
        assert producer.call("retry", retried)
    with full(BEYOND_RESERVE):
        producer.call("pause")
        producer.call("resume")
        assert len(producer.call("jobs", "dead")) == len(producer.call("schedules")) == 1
        assert [producer.call("remove", job) for job in (dead, retried, waiting, delayed)] == [True] * 4
        assert producer.call("unschedule", "daily") and not producer.call("cancel", "late")
    queue.add({}, delay="1h", id="late")
    assert queue.counts() == Counts(0, 0, 0, 0, 0)


def test_a_full_server_stores_an_awaited_result_and_refused_progress_does_not_wait(app, queue, full):
    progress = {"progress": ["x" * 60_000]}
    large, plain, unwanted = queue.submit_many(map(NewJob, [{"result_bytes": 500_000, **progress}, progress, {}]))
    queue.submit({}, after=[large], delay="1h")
    with full(BEYOND_RESERVE):
        assert app.producer().call("job.cancel", unwanted.id) == "cancelled"
        worker = app.worker("--drain", options={"concurrency": 2})
        until(lambda: plain.status().state == large.status().state == "done")
    assert (worker.summary(), len(worker.events("start")), len(large.result())) == ({"done": 2}, 2, 500_000)
