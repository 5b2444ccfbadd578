"""Handlers that get a list of jobs."""

import signal

import pytest
from programs import rust_at_night, until

pytestmark = rust_at_night


def batches(worker):
    return [event["numbers"] for event in worker.events("batch")]


def test_a_batch_waits_until_it_is_full_and_a_shutdown_returns_it(backlog, queue):
    backlog.add(3)
    worker = backlog.worker(size=4, wait="1h")
    until(lambda: backlog.link.takes)
    backlog.add(3)
    until(lambda: backlog.unfinished() == queue.counts().running == 2)
    worker.process.terminate()
    assert (worker.summary(), batches(worker), queue.counts().running) == ({"done": 4}, [[0, 1, 2, 3]], 0)

    impatient = backlog.worker(size=4, wait="10ms")
    assert (backlog.finish(impatient), batches(impatient), backlog.retries()) == ({"done": 2}, [[4, 5]], [])


def test_each_job_has_its_own_outcome(app, backlog, queue):
    backlog.add(7)
    backlog.amend(0, result="first", progress=[1])
    backlog.amend(1, failures=1)
    backlog.amend(2, fatal="no such user")
    backlog.amend(3, retry_after="10ms")
    backlog.amend(4, writes=[backlog.write(4), ["INCR", app.name]])
    backlog.amend(6, result="last")
    worker = backlog.worker("--drain", size=10, wait="1h", attempts=2)
    assert worker.summary() == {"done": 5, "failed": 4, "returned": 1}
    assert sorted(batches(worker)) == [backlog.numbers(), [1], [3], [4]]
    assert (sorted(backlog.commits()), sorted(backlog.retries())) == (backlog.numbers(2, 4), [1, 4])
    assert "no such user" in backlog.dead()[2] and "WRONGTYPE" in backlog.dead()[4]
    statuses = [queue.job(number).status() for number in "056"]
    assert [(each.result, each.progress) for each in statuses] == [("first", 1), (None, None), ("last", None)]


@pytest.mark.parametrize("keys", [0, pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "fault",
    [
        pytest.param({"fatal": "no", "fails_batch": True}, id="raise"),
        pytest.param({"kill": signal.SIGKILL}, id="crash"),
        pytest.param({"omits_outcome": True}, id="length", marks=pytest.mark.slow),
        pytest.param({"sleep": 3600, "failures": 2}, id="hang", marks=pytest.mark.slow),
    ],
)
def test_a_job_that_spoils_its_batch_dies_alone(backlog, fault, keys):
    backlog.add(4, keys)
    backlog.amend(1, **fault)
    options = {"size": 4, "attempts": 2, "runs": bool(keys), "timeout": "2s" if "sleep" in fault else "1h"}
    worker = backlog.worker("--drain", **options)
    backlog.supervise(worker, **options)
    assert batches(worker)[0] == backlog.numbers()
    assert (list(backlog.dead()), backlog.commits() if keys else sorted(backlog.commits())) == ([1], [0, 2, 3])


def test_a_batch_that_fails_during_an_outage_is_retried_whole(backlog, tmp_path):
    backlog.add(20, needs_file="database", fails_batch=True)
    worker = backlog.worker(size=20, wait="1h", backoff="1h")
    for _ in range(2):
        until(lambda: backlog.queue.counts().retrying == 20)
        is_back = len(batches(worker)) == 2
        if is_back:
            (tmp_path / "database").touch()
        for job in backlog.queue.jobs("retrying"):
            backlog.queue.retry(job)
        worker.wait_for("batch", 3 if is_back else 2)
    backlog.finish(worker)
    assert (batches(worker), backlog.starts(attempt_min=3)) == ([backlog.numbers()] * 3, [])


@pytest.mark.slow
def test_batches_grow_again_after_an_outage_that_has_split_them(backlog, queue, tmp_path):
    backlog.add(200, fails_until="database", fails_batch=True)
    worker = backlog.worker(size=20, attempts=1000)
    until(lambda: len({batch[0] for batch in batches(worker) if len(batch) == 1}) == 200)
    queue.pause()
    until(lambda: queue.counts().running == 0)
    (tmp_path / "database").touch()
    before = len(batches(worker))
    queue.resume()
    backlog.finish(worker)
    assert sorted(backlog.commits()) == backlog.numbers()
    assert len(batches(worker)) - before < 100


@pytest.mark.parametrize("fault", [{"fatal": "no"}, {"postpone": "10ms", "busy": 0}], ids=["raise", "postpone"])
def test_a_batch_is_split_until_the_job_that_fails_it_is_alone(backlog, fault):
    backlog.add(32)
    backlog.amend(20, fails_batch=True, **fault)
    worker = backlog.worker(size=32, attempts=3)
    until(lambda: len(backlog.commits()) == 31 and [20] in batches(worker))
    assert (sorted(backlog.commits()), backlog.starts(attempt_min=3)) == (backlog.numbers(20), [])
    assert "postpone" in fault or len(batches(worker)) < 32


def test_an_incomplete_batch_does_not_wait_behind_a_long_retry(app, backlog, db, tmp_path):
    backlog.worker("--drain", size=4).finish()
    backlog.add(3)
    backlog.amend(0, wait_for_file="go")
    [job] = db("XTAKE", app.name, "workers", "other")
    worker = backlog.worker(size=4, wait="1h")
    until(lambda: backlog.link.takes)
    db("XSETTLE", app.name, "workers", "FAIL", "RECEIPTS", 1, job["receipt"])
    worker.wait_for("batch")
    backlog.worker(size=4)
    until(lambda: backlog.unfinished() == 1)
    (tmp_path / "go").touch()
    assert (backlog.finish(worker), backlog.retries()) == ({"done": 1}, [0])


def test_a_cancellation_spares_the_rest_of_the_batch(backlog, queue, tmp_path):
    backlog.add(3, wait_for_file="go")
    worker = backlog.worker("--drain", size=3)
    worker.wait_for("batch")
    queue.job("1").cancel()
    (tmp_path / "go").touch()
    assert batches(worker.finish()) == [[0, 1, 2]]
    assert (sorted(backlog.commits()), queue.job("1").status().state) == ([0, 2], "cancelled")


@pytest.mark.parametrize("ending", ["nothing", "raise", pytest.param("too few", marks=pytest.mark.slow)])
def test_a_batch_that_stops_for_a_cancelled_job_returns_the_others(backlog, queue, language, ending):
    backlog.add(1, at_signal=ending)
    backlog.add(3)
    worker = backlog.worker("--drain", size=4)
    worker.wait_for("batch")
    queue.job("0").cancel()
    # The Rust worker counts each error of a handler, even if it returns the job.
    assert worker.summary() == {"done": 3, **({"failed": 3} if language == "rust" else {"returned": 4})}
    assert (sorted(backlog.commits()), backlog.retries()) == ([1, 2, 3], [])
    assert queue.job("0").status().state == "cancelled"
    assert ending == "nothing" or language == "rust" or "a batch failed after a job's signal" in worker.log


def test_a_batch_that_ignores_a_lost_lease_finishes_the_others(app, backlog, db, tmp_path):
    backlog.add(3, ignores_signal=True, wait_for_file="go")
    worker = backlog.worker("--drain", size=3, lease="3s")
    worker.wait_for("batch")
    [[entry_id, _]] = db("XRANGE", app.name, "-", "+", "COUNT", 1)
    db("XACK", app.name, "workers", entry_id)
    until(lambda: "LeaseLost" in worker.log or "lost the lease" in worker.log)
    (tmp_path / "go").touch()
    assert (batches(worker.finish()), sorted(backlog.commits())) == ([[0, 1, 2]], [1, 2])


def test_a_batch_that_stops_for_a_lost_lease_returns_the_others(app, backlog, db):
    backlog.add(1, at_signal="nothing")
    backlog.add(3)
    worker = backlog.worker("--drain", size=4)
    worker.wait_for("batch")
    [[entry_id, _]] = db("XRANGE", app.name, "-", "+", "COUNT", 1)
    db("XNACK", app.name, "workers", "FAIL", "IDS", 1, entry_id)
    worker.finish()
    assert (sorted(backlog.commits()), backlog.retries()) == ([0, 1, 2, 3], [0])


@pytest.mark.parametrize("instructions", [{"at_signal": "outcomes"}, {"ignores_signal": True, "wait_for_file": "go"}])
def test_a_batch_that_continues_after_a_cancellation_runs_once(backlog, queue, language, tmp_path, instructions):
    backlog.add(3, **instructions)
    worker = backlog.worker("--drain", size=3)
    worker.wait_for("batch")
    queue.job("0").cancel()
    # The Rust worker neither logs nor counts a cancellation.
    until(lambda: language == "rust" or "was cancelled" in worker.log)
    (tmp_path / "go").touch()
    returned = {} if language == "rust" else {"returned": 1}
    assert (worker.summary(), batches(worker)) == ({"done": 2, **returned}, [[0, 1, 2]])


def test_a_failure_returns_the_later_jobs_of_its_key(backlog):
    backlog.add(8, keys=2)
    backlog.amend(2, failures=1)
    worker = backlog.worker("--drain", size=8, runs=True).finish()
    assert (batches(worker)[:2], backlog.starts()[8:]) == ([backlog.numbers(), [2]], [2, 4, 6])
    assert sorted(backlog.commits(), key=lambda number: number % 2) == [0, 2, 4, 6, 1, 3, 5, 7]
    assert backlog.retries() == [2]
