"""Handlers, their failures, leases and shutdowns, in each library."""

import signal
import time

import pytest
from programs import entries, once_per_package, rust_at_night, until
from weir_queue import Counts, NewJob

HOUR = 3600


def test_failures_are_retried_recorded_and_dead_lettered(app, db, queue):
    count = [["INCR", f"{app.name}:count"]]
    queue.add({"failures": 1, "writes": count, "next": {"writes": count}}, key="k")
    queue.add({"failures": 9, "writes": count, "padding": "x" * 5000}, key="k")
    queue.add({"fatal": "no such user"}, key="k")
    queue.add({"retry_after": "100ms"}, key="k")
    queue.add({"writes": [*count, ["INCR", app.name]]}, key="k")
    db("XADD", app.name, "*", "data", "{not json", "key", "k")
    db("XADD", app.name, "*", "task", "plain", "key", "k")
    worker = app.drain(attempts=2, backoff="10ms", concurrency=4)

    assert worker.summary() == {"done": 4, "failed": 7, "returned": 1}
    assert worker.log.count(f"ERROR {app.name}/workers: giving up on") == 4
    starts = [event for event in worker.events("start") if event["key"]]
    assert [event["attempt"] for event in starts] == [1, 2, 1, 2, 1, 1, 1, 1, 2, 1]
    assert "Error: failure 1\n" in starts[1]["error"]
    assert starts[-1]["data"] == {"task": "plain", "key": "k"}
    errors = [letter["dead-error"] for letter in entries(db, f"{{{app.name}}}:dead")]
    for error, part in zip(errors, ["conclude", "Fatal: no such user\n", "WRONGTYPE", "not JSON"], strict=True):
        assert part in error
    assert (db("GET", f"{app.name}:count"), db("XLEN", app.name)) == ("2", 0)
    assert queue.counts() == Counts(0, 0, 0, 0, dead=4)
    assert db("XINFO", "CONSUMERS", app.name, "workers") == []


@rust_at_night
@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"concurrency": 1}, id="plain"),
        pytest.param({"concurrency": 1, "take_ahead": True}, id="ahead", marks=pytest.mark.slow),
        pytest.param({"concurrency": 1, "size": 5}, id="batches", marks=pytest.mark.slow),
        pytest.param({"processes": 1}, id="processes", marks=pytest.mark.slow),
    ],
)
def test_jobs_that_are_postponed_for_ever_do_not_starve_a_new_one(app, queue, options):
    """Thirty jobs take longer than their delay, so one of them is always due."""
    queue.add_many(NewJob({"n": number, "busy": 0.1, "postpone": "2s"}) for number in range(30))
    healthy = queue.submit({"n": 30})
    worker = app.worker(options=options)
    until(lambda: healthy.status().state == "done")
    worker.process.terminate()
    summary = worker.summary()
    assert (summary.keys(), summary["done"]) == ({"done", "returned"}, 1)


@pytest.mark.slow
def test_a_blocking_handler_keeps_its_lease(app, queue, language):
    queue.add({"block": 5} if language == "asyncio" else {"sleep": 5, "deaf": True})
    assert app.drain(lease="4s", concurrency=2).summary() == {"done": 1}


def test_a_handler_learns_that_its_lease_is_lost(app, db, queue):
    job = queue.add({"sleep": HOUR})
    worker = app.worker()
    worker.wait_for("start")
    db("XNACK", app.name, "workers", "FATAL", "IDS", 1, job)
    worker.wait_for("cancelled")
    worker.process.terminate()
    assert worker.summary() == {"lost": 1}


def test_a_timeout_fails_the_attempt_whether_the_handler_returns_or_hangs(app, db, queue):
    writes = [["INCR", f"{app.name}:count"]]
    queue.add_many(NewJob({"sleep": HOUR, "deaf": deaf, "writes": writes}) for deaf in (True, False))
    worker = app.drain(timeout="1s", attempts=1)
    assert worker.summary() == {"failed": 2}
    assert worker.events("cancelled")
    errors = [letter["dead-error"] for letter in entries(db, f"{{{app.name}}}:dead")]
    assert errors == ["Timeout: the handler took over 1s"] * 2
    assert db("GET", f"{app.name}:count") is None


def test_a_shutdown_finishes_running_jobs_and_returns_the_rest(app, queue):
    queue.add_many(NewJob({"sleep": seconds}) for seconds in (2, HOUR, HOUR, HOUR))
    worker = app.worker("--grace=1h", options={"concurrency": 2, "attempts": 1})
    worker.wait_for("start", 2)
    worker.process.terminate()
    until(lambda: queue.counts() == Counts(2, 1, 0, 0, 0))
    time.sleep(0.3)  # Signals in quick succession count as one.
    worker.process.send_signal(signal.SIGINT)
    assert worker.summary() == {"done": 1, "returned": 1}
    assert queue.counts() == Counts(2, 0, 1, 0, 0)


@once_per_package
def test_a_start_keeps_and_reports_an_operators_changes(app, db):
    def policy():
        return db("XINFO", "POLICY", app.name, "workers")

    assert "WARNING" not in app.drain(key_rate="10/1s", attempts=4).log
    db("XGROUP", "POLICY", app.name, "workers", "KEYRATE", 1, 1000, "ACKWAIT", "5m", "MAXDELIVER", 7)
    db("XGROUP", "PAUSE", app.name, "workers")
    edited = policy()
    log = app.drain(key_rate="10/1s", attempts=5).log
    assert policy() == {**edited, "maxdeliver": 5}
    assert db("XINFO", "FLOW", app.name, "workers")["paused"] == 1
    for part in ['keeping KEYRATE "1 1000"', "keeping ACKWAIT", 'changed MAXDELIVER from "7" to "5"', "is paused"]:
        assert part in log


@once_per_package
@pytest.mark.parametrize(
    ("options", "message"),
    [({"lease": 30}, "needs a number and a unit"), ({"rate": "10"}, '"10/1s"'), ({"names": ["a"]}, "its own group")],
)
def test_bad_options_change_nothing(app, db, options, message):
    assert message in app.worker(options=options).finish(status=1).log
    assert db("EXISTS", app.name) == 0


@once_per_package
def test_a_key_waits_for_a_handler_that_outlives_its_timeout(app, queue):
    queue.add_many([NewJob({"sleep": 1, "deaf": True}, key="k"), NewJob({}, key="k")])
    worker = app.drain(timeout="200ms", attempts=1)
    worker.events("start")
    assert [event.get("event") for event in worker.seen[:3]] == ["start", "end", "start"]


@pytest.mark.parametrize("language", ["typescript"])
@pytest.mark.parametrize("sleep", [0, 0.01])
@pytest.mark.slow
def test_handlers_that_each_block_briefly_finish_their_jobs(app, queue, sleep):
    queue.add_many(NewJob({"sleep": sleep, "block": 0.15}) for _ in range(20))
    assert app.drain(lease="2s", concurrency=20, attempts=2).summary()["done"] == 20


@once_per_package
def test_removing_names_removes_the_filter(app, queue):
    app.drain(group="g", names=["a"])
    assert "changed FILTER" in app.drain(group="g").log
    queue.add({}, name="b")
    assert app.drain(group="g").summary() == {"done": 1}


@once_per_package
@pytest.mark.slow
@pytest.mark.parametrize(("option", "value"), [("size", 0), ("size", 1001), ("wait", 50), ("attempts", 1)])
def test_bad_batch_options_change_nothing(app, db, option, value):
    assert option in app.worker(options={"size": 10, option: value}).finish(status=1).log
    assert db("EXISTS", app.name) == 0


@once_per_package
def test_runs_need_an_order(app):
    assert "runs needs key" in app.worker(options={"runs": True, "key_concurrency": 4}).finish(status=1).log
