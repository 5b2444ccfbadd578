"""What only the Python library has: forks, and an application's own event loop."""

import asyncio
import multiprocessing
import os
import pickle
import signal
from datetime import timedelta

import pytest
from weir_queue import AsyncQueue, Counts, Queue, RetryAfter, Summary, run


@pytest.mark.filterwarnings("ignore:.*fork")
def test_forked_processes_share_a_queue(queue):
    first = queue.add(0, id="first")

    def add():
        for number in range(30):
            assert queue.add(number) != first == queue.add(0, id="first")

    children = [multiprocessing.get_context("fork").Process(target=add) for _ in range(2)]
    for child in children:
        child.start()
    add()
    for child in children:
        child.join()
    assert ([child.exitcode for child in children], queue.counts().waiting) == ([0, 0], 91)


def test_cancelling_run_lets_the_handler_finish(url, queue):
    async def main():
        async with AsyncQueue(url, queue.name) as jobs:
            started = asyncio.Event()

            async def handle():
                started.set()
                await asyncio.sleep(0.3)

            jobs.worker(lambda job: handle(), lease=timedelta(minutes=1))
            await jobs.add(None)
            task = asyncio.create_task(jobs.run(signals=False))
            await started.wait()
            task.cancel()
            await asyncio.wait([task])

    asyncio.run(main())
    assert queue.counts() == Counts(0, 0, 0, 0, 0)


def test_draining_follows_jobs_from_queue_to_queue(url, queue):
    with Queue(url, f"{queue.name}:other") as other:
        queue.worker(lambda job: job.add(other, job.data - 1))
        other.worker(lambda job: job.data and job.add(queue, job.data))
        queue.add(50)
        assert run(queue, other, drain=True) == Summary(done=100)


def test_a_stream_that_has_other_readers_keeps_its_history(db, queue, caplog):
    db("XGROUP", "CREATE", queue.name, "old", 0, "MKSTREAM")
    db("XADD", queue.name, "*", "a", 1)
    db("XREADGROUP", "GROUP", "old", "c", "NOACK", "STREAMS", queue.name, ">")
    queue.add(1)
    assert db("XLEN", queue.name) == 2
    assert "finished jobs are kept" in caplog.text


def test_a_signal_stops_all_runs_and_forked_children_do_not_inherit_that(url, queue):
    async def main():
        async with AsyncQueue(url, queue.name) as first, AsyncQueue(url, f"{queue.name}:2") as second:
            both = asyncio.Barrier(2)

            async def handle(job):
                await both.wait()
                if (child := os.fork()) == 0:
                    os._exit(signal.getsignal(signal.SIGTERM) != signal.SIG_DFL)
                status = os.waitpid(child, 0)[1]  # noqa: ASYNC222
                if job.data == first.name:
                    signal.raise_signal(signal.SIGTERM)
                assert status == 0

            for each in (first, second):
                each.worker(handle)
                await each.add(each.name)
            return await asyncio.wait_for(asyncio.gather(first.run(), second.run()), 60)

    assert asyncio.run(main()) == [Summary(done=1)] * 2


def test_retry_after_survives_pickling_and_exception_groups(queue):
    @queue.worker(attempts=1)
    def handle(job):
        if not job.last_error:
            raise ExceptionGroup("tasks", [pickle.loads(pickle.dumps(RetryAfter("1ms", "busy")))])

    queue.add(1)
    assert queue.run(drain=True) == Summary(done=1, returned=1)


def test_a_group_that_an_operator_creates_or_recreates_gets_the_defaults(db, queue):
    queue.worker(print)
    for _ in range(2):
        db("XGROUP", "CREATE", queue.name, "workers", 0, "MKSTREAM")
        db("XGROUP", "POLICY", queue.name, "workers", "ACKWAIT", "1m")
        queue.add(1)
        queue.run(drain=True)
        policy = db("XINFO", "POLICY", queue.name, "workers")
        assert (policy["ackwait"], policy["keyfield"], db("XLEN", queue.name)) == (60_000, "key", 0)
        db("XGROUP", "DESTROY", queue.name, "workers")
