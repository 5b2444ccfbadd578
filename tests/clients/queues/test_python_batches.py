"""Python's batch handlers: their return values, child processes, and what they do not support."""

import asyncio
import threading
from concurrent.futures import Future

import pytest
from programs import until
from python_programs import dead_errors, only_python, start
from weir_queue import Fatal, NewJob, Summary, current_job


def test_bad_data_and_bad_outcomes_fail_only_their_jobs(db, queue) -> None:
    @queue.batch_worker(size=4, wait="1h")
    async def handle(jobs):
        return "fine", Fatal, {"no JSON"}

    handles = queue.submit_many(map(NewJob, range(3)))
    db("XADD", queue.name, "*", "data", "{")
    assert queue.run(drain=True) == Summary(done=1, failed=3)
    assert handles[0].result() == "fine"


@pytest.mark.parametrize(
    ("handler", "error"), [(lambda jobs: "ok", "got str"), (lambda jobs: current_job(), "no single current job")]
)
def test_a_mistake_in_the_handler_is_explained(db, queue, handler, error: str) -> None:
    queue.batch_worker(handler, attempts=2, backoff="0s")
    queue.add_many(map(NewJob, range(2)))
    assert queue.run(drain=True) == Summary(failed=4)
    assert [error in each for each in dead_errors(db, queue)] == [True, True]


def test_the_outcomes_of_a_reordered_list_finish_no_job(queue, caplog) -> None:
    @queue.batch_worker(size=2, backoff="0s")
    def handle(jobs):
        jobs.reverse()
        return [Fatal(f"job {job.data}") if job.data else None for job in jobs]

    queue.add_many(map(NewJob, range(2)))
    assert queue.run(drain=True) == Summary(done=1, failed=7)
    assert "has changed its list" in caplog.text


def test_a_future_is_no_outcome(db, queue) -> None:
    queue.batch_worker(lambda jobs: [Future() for _ in jobs], attempts=2, backoff="0s")
    queue.add(1)
    assert queue.run(drain=True) == Summary(failed=2)
    assert "wait for it" in dead_errors(db, queue)[0]


@only_python
def test_a_crash_spares_the_last_attempts_that_found_no_slot(app, backlog, queue) -> None:
    source = """
    @q.batch_worker(size=5, wait="1h", attempts=2, backoff="0s", rate="1000/1s")
    def handle(jobs):
        if jobs[0].is_last_attempt:
            os._exit(3)
        q.stop()
        raise ValueError
    """
    backlog.add(5)
    assert start(app, source).summary() == {"failed": 5}
    app.config["url"] = backlog.url
    start(app, source).finish(3)
    assert queue.counts().running == 1


def test_a_timeout_cancels_an_async_batch(queue) -> None:
    sizes = []

    @queue.batch_worker(size=3, timeout="10ms", backoff="1h")
    async def handle(jobs):
        try:
            await asyncio.Event().wait()
        finally:
            sizes.append(sum(job.cancelled.is_set() for job in jobs))
            queue.stop()

    queue.add_many(map(NewJob, range(3)))
    assert (queue.run(), sizes) == (Summary(failed=3), [3])


def test_a_timeout_that_precedes_the_first_step_of_a_coroutine_cancels_it(queue) -> None:
    outcomes = []

    async def hang():
        try:
            await asyncio.Event().wait()
        finally:
            outcomes.append("cancelled")

    @queue.batch_worker(size=1, timeout="10ms", backoff="1h")
    def handle(jobs):
        until(lambda: queue.counts().retrying)
        return hang()

    queue.add(1)
    (runner := threading.Thread(target=queue.run, daemon=True)).start()
    until(lambda: outcomes)
    queue.stop()
    runner.join()


def test_a_batch_that_returns_at_its_timeout_finishes_no_job(queue) -> None:
    @queue.batch_worker(size=300, timeout="10ms", backoff="1h")
    def handle(jobs):
        jobs[0].cancelled.wait()
        queue.stop()

    queue.add_many(map(NewJob, range(300)))
    assert queue.run() == Summary(failed=300)


def test_a_large_batch_that_hangs_counts_as_one_handler(queue) -> None:
    retried = threading.Event()

    @queue.batch_worker(size=101, timeout="10ms", backoff="0s")
    def handle(jobs):
        if len(jobs) == 1:
            queue.stop()
            retried.set()
        retried.wait()

    queue.add_many(map(NewJob, range(101)))
    assert queue.run().failed >= 101


def test_a_run_settles_in_order_whatever_its_jobs_store(db, queue) -> None:
    @queue.batch_worker(size=30, runs=True)
    def handle(jobs):
        for job in jobs[::2]:
            job.write("RPUSH", f"{queue.name}:out", job.data)
        for job in jobs[::5]:
            job.progress("half")
        return [job.data % 3 or None for job in jobs]

    handles = queue.submit_many(NewJob(number, key="a") for number in range(30))
    assert queue.run(drain=True) == Summary(done=30)
    assert [each.status().result for each in handles] == [None, 1, 2] * 10
    assert db("LRANGE", f"{queue.name}:out", 0, -1) == list(map(str, range(0, 30, 2)))


@only_python
def test_a_batch_that_crashes_its_child_is_retried_job_by_job(app, db, queue) -> None:
    source = """
    @q.batch_worker(size=5, attempts=2, backoff="0s")
    def handle(jobs):
        emit("batch", size=len(jobs))
        if any(job.data == 2 for job in jobs):
            os._exit(3)
    """
    queue.add_many(map(NewJob, range(5)))
    worker = start(app, source, "--drain", "--processes=1")
    assert worker.summary() == {"done": 4, "failed": 6}
    assert [event["size"] for event in worker.events("batch")] == [5, 1, 1, 1, 1, 1]


@only_python
def test_progress_cancellation_and_writes_stay_per_job_in_a_child(app, db, queue) -> None:
    source = """
    @q.batch_worker(size=3, processes=1)
    def handle(jobs):
        for job in jobs:
            job.write("RPUSH", NAME + ":out", job.data)
            job.progress(job.data)
        jobs[0].cancelled.wait()
        return [job.cancelled.is_set() for job in jobs]
    """
    handles = queue.submit_many(map(NewJob, range(3)))
    worker = start(app, source, "--drain")
    until(lambda: [each.status().progress for each in handles] == [0, 1, 2])
    handles[0].cancel()
    assert worker.summary() == {"done": 2, "returned": 1}
    assert (handles[2].result(), db("LRANGE", f"{queue.name}:out", 0, -1)) == (False, ["1", "2"])


@only_python
def test_a_batch_that_stops_for_a_cancelled_job_in_a_child_returns_the_others(backlog, queue) -> None:
    backlog.add(1, at_signal="nothing")
    backlog.add(3)
    worker = backlog.worker("--drain", size=4, processes=1)
    worker.wait_for("batch")
    queue.job("0").cancel()
    worker.finish()
    assert (sorted(backlog.commits()), backlog.retries()) == ([1, 2, 3], [])


def test_a_batch_that_has_found_no_signal_set_runs_once(queue) -> None:
    calls = []

    @queue.batch_worker(size=3, wait="1h")
    def handle(jobs):
        calls.append([job.data for job in jobs if not job.cancelled.is_set()])
        queue.job("0").cancel()
        until(jobs[0]._is_cancelled)
        queue.stop()

    for number in range(3):
        queue.submit(number, id=str(number))
    assert (queue.run().done, calls) == (2, [[0, 1, 2]])


def test_middleware_is_refused_even_if_it_is_added_later(queue) -> None:
    queue.batch_worker(print)
    queue.middleware(lambda job: (yield))
    with pytest.raises(ValueError, match="middleware wraps single jobs"):
        queue.run(drain=True)
