"""Workers that hold more jobs than they have slots. With `runs`, all jobs of these tests share one key."""

import signal

import pytest
from programs import rust_at_night, until

pytestmark = rust_at_night
also_in_runs = pytest.mark.parametrize("runs", [False, True], ids=["ahead", "runs"])


def commits(backlog, runs):
    return backlog.commits() if runs else sorted(backlog.commits())


@pytest.mark.parametrize(
    ("options", "sleep"),
    [
        pytest.param({"runs": False}, 0, id="off"),
        pytest.param({"rate": "1000/1s"}, 0, id="rate"),
        pytest.param({"key_rate": "1000/1s"}, 0, id="key_rate", marks=pytest.mark.slow),
        pytest.param({"attempts": 1}, 0, id="last_attempts", marks=pytest.mark.slow),
        pytest.param({}, 0.06, id="slow_handler", marks=pytest.mark.slow),
    ],
)
def test_a_worker_takes_only_for_its_slot(backlog, options, sleep):
    backlog.add(20, keys=4, sleep=sleep)
    assert backlog.worker("--drain", **{"runs": True, **options}).summary() == {"done": 20}
    assert max(map(len, backlog.link.takes)) == 1


def test_a_long_job_leaves_the_jobs_behind_it_to_other_workers(backlog, tmp_path):
    worker = backlog.worker(take_ahead=True)
    with backlog.intercept(worker) as long:
        backlog.amend(long, wait_for_file="go")
    until(lambda: long in backlog.starts())
    backlog.worker(take_ahead=True)
    until(lambda: backlog.unfinished() == 1)
    (tmp_path / "go").touch()
    assert list(backlog.finish(worker)) == ["done"]
    assert sorted(backlog.starts()) == sorted(backlog.commits()) == backlog.numbers()
    assert not backlog.retries() and "WARNING" not in worker.log


def test_a_pause_holds_the_returned_jobs_and_an_urgent_job_passes_them(backlog, queue, tmp_path):
    worker = backlog.worker(take_ahead=True)
    with backlog.intercept(worker) as long:
        backlog.amend(long, wait_for_file="go")
    until(lambda: long in backlog.starts())
    queue.pause()
    until(lambda: queue.counts().running == 1)
    backlog.add(1, priority=1)
    (tmp_path / "go").touch()
    until(lambda: queue.counts().running == 0)
    before = backlog.starts()
    queue.resume()
    backlog.finish(worker)
    assert (before[-1], backlog.starts()[len(before)]) == (long, backlog.size - 1)


@also_in_runs
def test_jobs_behind_a_blocking_handler_are_taken_again_before_they_start(backlog, language, runs):
    worker = backlog.worker(take_ahead=True, runs=runs)
    with backlog.intercept(worker, keys=int(runs)) as blocking:
        backlog.amend(blocking, **{"sleep" if language == "python" else "block": 0.2})
        last = backlog.link.held[-1]
    backlog.finish(worker)
    assert sum(last in take for take in backlog.link.takes) > 1
    assert sorted(backlog.starts()) == commits(backlog, runs) == backlog.numbers()
    assert not backlog.retries()


@also_in_runs
def test_a_shutdown_commits_the_finished_jobs_and_returns_the_others(backlog, queue, runs):
    worker = backlog.worker(take_ahead=True, runs=runs)
    with backlog.intercept(worker, keys=int(runs)) as last:
        backlog.amend(last, kill=signal.SIGTERM, sleep=0.01)
    summary = worker.summary()
    # The signal can arrive just after the next job has left the buffer.
    assert summary.pop("returned", 0) <= 1
    assert summary == {"done": len(backlog.starts())}
    assert queue.counts().running == 0
    backlog.worker("--drain", runs=True).finish()
    assert sorted(backlog.starts()) == commits(backlog, runs) == backlog.numbers()
    assert not backlog.retries()


@also_in_runs
def test_only_the_job_that_crashes_its_worker_dies(backlog, runs):
    options = {"take_ahead": True, "runs": runs, "attempts": 2}
    worker = backlog.worker(**options)
    with backlog.intercept(worker, keys=int(runs)) as culprit:
        backlog.amend(culprit, kill=signal.SIGKILL)
    backlog.supervise(worker, **options)
    assert (list(backlog.dead()), commits(backlog, runs)) == ([culprit], backlog.numbers(culprit))


@also_in_runs
@pytest.mark.slow
def test_only_the_job_that_hangs_spends_an_attempt(backlog, runs):
    worker = backlog.worker(take_ahead=True, runs=runs, timeout="2s")
    with backlog.intercept(worker, keys=int(runs)) as culprit:
        backlog.amend(culprit, sleep=3600)
    assert backlog.finish(worker) == {"done": backlog.size, "failed": 1}
    assert (backlog.retries(), commits(backlog, runs)) == ([culprit], backlog.numbers())


@also_in_runs
def test_lost_replies_cost_no_attempt_and_repeat_no_handler(backlog, runs):
    worker = backlog.worker(take_ahead=True, runs=runs)
    with backlog.intercept(worker, keys=int(runs)):
        backlog.link.markers += [b"\nreceipt\r", b"+ok\r", b"\nreceipt\r", b"+ok\r"]
    while backlog.link.markers:
        backlog.add(30, keys=int(runs))
        until(lambda: not backlog.unfinished())
    assert backlog.finish(worker) == {"done": backlog.size}
    assert sorted(backlog.starts()) == commits(backlog, runs) == backlog.numbers()
    assert not backlog.retries()
