"""The retries after a crash, in all three languages. They run together, until one of them crashes the worker again."""

import signal

from programs import all_workers, until

pytestmark = all_workers


def start(backlog, concurrency):
    return backlog.worker(concurrency=concurrency, attempts=3)


def kill_when_running(backlog, worker, count):
    worker.wait_for("start", count)
    worker.process.kill()
    backlog.end_leases(worker)


def test_the_jobs_of_a_killed_worker_run_together_and_a_second_kill_spends_no_attempt(backlog, tmp_path):
    backlog.add(40, until_file="go")
    kill_when_running(backlog, start(backlog, 40), 40)
    # One at a time, the last of these would start after three minutes.
    kill_when_running(backlog, start(backlog, 40), 40)
    (tmp_path / "go").touch()
    start(backlog, 40)
    until(lambda: not backlog.unfinished())
    assert (sorted(backlog.commits()), backlog.starts(attempt_min=3)) == (backlog.numbers(), [])


def test_a_job_that_crashes_its_worker_costs_the_others_one_attempt(backlog, tmp_path):
    backlog.add(24, until_file="go")
    kill_when_running(backlog, start(backlog, 24), 24)
    (tmp_path / "go").touch()
    backlog.amend(7, kill=signal.SIGKILL)
    worker = start(backlog, 24)
    while until(lambda: worker.process.poll() or not backlog.unfinished()) and backlog.unfinished():  # noqa: B023
        backlog.end_leases(worker)
        worker = start(backlog, 24)
    assert (list(backlog.dead()), sorted(backlog.commits())) == ([7], backlog.numbers(7))
    assert set(backlog.starts(attempt_min=3)) == {7}
