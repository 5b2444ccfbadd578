"""The order of a key when something happens in the middle of its run. test_taking_ahead.py has crashes and timeouts."""

import contextlib

import pytest
from programs import all_workers, rust_at_night, until


@rust_at_night
@pytest.mark.parametrize(
    "fault",
    [{"failures": 1}, *(pytest.param(each, marks=pytest.mark.slow) for each in [{"retry_after": "50ms"}, {"fatal": "no"}])],
    ids="".join,
)
def test_no_job_starts_behind_a_failed_one(backlog, fault):
    worker = backlog.worker(runs=True, concurrency=4)
    with backlog.intercept(worker, keys=1) as failing:
        backlog.amend(failing, **fault)
    backlog.finish(worker)
    dead, repeated = ([failing], []) if "fatal" in fault else ([], [failing])
    assert backlog.starts() == sorted(backlog.numbers() + repeated)
    assert (backlog.commits(), list(backlog.dead())) == (backlog.numbers(*dead), dead)
    assert backlog.retries() == ([failing] if "failures" in fault else [])


@rust_at_night
def test_no_job_commits_behind_a_write_of_the_wrong_type(backlog, db, queue):
    db("SET", "target", "a string")
    worker = backlog.worker(runs=True, backoff="1h")
    with backlog.intercept(worker, keys=1) as refused:
        backlog.amend(refused, writes=[backlog.write(refused), ["RPUSH", "target", "x"]])
    assert "WRONGTYPE" in until(lambda: queue.job(str(refused)).status().error)
    assert (backlog.commits(), queue.counts().running) == (list(range(refused)), 0)
    db("DEL", "target")
    assert queue.retry(str(refused))
    assert backlog.finish(worker)["failed"] == 1
    assert (backlog.commits(), backlog.retries()) == (backlog.numbers(), [refused])


@rust_at_night
def test_a_run_waits_behind_a_commit_that_gets_oom(backlog, full):
    worker = backlog.worker(runs=True)
    with contextlib.ExitStack() as stack:
        # Jobs without writes could finish on the full server.
        with backlog.intercept(worker, keys=1, writes=[]) as large:
            backlog.amend(large, writes=[backlog.write(large), ["SETRANGE", "result", 100_000, "x"]])
            stack.enter_context(full(16 << 20))
        until(lambda: "the server is full" in worker.log and backlog.unfinished() <= backlog.size - large)
        assert (backlog.unfinished(), backlog.commits()) == (backlog.size - large, [])
    assert backlog.finish(worker) == {"done": backlog.size}
    assert (backlog.starts(), backlog.commits()) == (backlog.numbers(), [large])


@rust_at_night
@pytest.mark.parametrize("sleep", [0, pytest.param(3600, marks=pytest.mark.slow)])
def test_a_cancelled_job_commits_nothing_and_its_key_goes_on(backlog, queue, sleep):
    worker = backlog.worker(runs=True)
    with backlog.intercept(worker, keys=1) as unwanted:
        backlog.amend(unwanted, sleep=sleep)
        assert queue.job(str(unwanted)).cancel() == "cancelling"
    assert "failed" not in backlog.finish(worker)
    assert queue.job(str(unwanted)).status().state == "cancelled"
    assert (backlog.commits(), backlog.retries()) == (backlog.numbers(unwanted), [])


@all_workers
def test_keys_stay_in_order_through_failures_and_a_kill(backlog):
    keys, options = 3, {"runs": True, "concurrency": 2}
    worker = backlog.worker(**options)
    with backlog.intercept(worker, keys=keys) as middle:
        for _ in range(5):
            backlog.add(1, keys, failures=1)
            backlog.add(30, keys)
    until(lambda: middle in backlog.starts())
    worker.process.kill()
    backlog.end_leases(worker)
    for _ in range(2):
        backlog.worker(**options)
    until(lambda: not backlog.unfinished())
    assert backlog.link.followers
    for key in range(keys):
        assert [number for number in backlog.commits() if number % keys == key] == backlog.numbers()[key::keys]
