"""Python handlers that hang, crash or leave state behind, in the worker's process and in children."""

import os
import signal
import threading

import pytest
from programs import PATIENCE_SECONDS, PYTHON_COMMAND, crash_twice, until
from python_programs import dead_errors, has_ended, only_python, start, write
from weir_queue import Counts, NewJob, Queue, QueueError, Summary

pytestmark = only_python


def test_later_jobs_run_while_hung_handlers_keep_their_keys(app, queue) -> None:
    queue.add_many([*(NewJob("hang", key=key) for key in range(3)), NewJob("ok")])
    start(
        app, 'q.worker(lambda job: hang() if job.data == "hang" else emit("ok"), timeout="50ms", lease="1h")'
    ).wait_for("ok")


def test_a_worker_with_too_many_hung_handlers_ends_with_an_error(app, queue) -> None:
    release = threading.Event()
    queue.worker(lambda job: release.wait(), timeout="1ms", concurrency=50, backoff="1h", lease="1s")
    queue.add_many([NewJob(None)] * 200)
    with pytest.raises(QueueError, match="have not returned"):
        queue.run()
    release.set()
    assert queue.counts().running == 0


@pytest.mark.slow
def test_the_command_outlives_hung_thread_pools_and_still_exits(app, queue) -> None:
    source = """
    import atexit
    atexit.register(emit, "exit")

    @q.worker(timeout="1s", attempts=1, concurrency=40)
    async def handle(job):
        while job.data == "stubborn":
            try:
                await asyncio.sleep(3600)
            except asyncio.CancelledError:
                pass
        await asyncio.to_thread(hang if job.data == "hang" else int)
    """
    queue.add_many(map(NewJob, ["stubborn", *["hang"] * 39, "ok"]))
    worker = start(app, source, "--drain", "--grace=1h")
    assert worker.summary() == {"done": 1, "failed": 40}
    assert len(worker.events("exit")) == 1


@pytest.mark.slow
def test_hung_calls_do_not_use_up_the_thread_pool_of_uvloop(app, queue) -> None:
    source = """
    import uvloop
    asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())

    @q.worker(timeout="2s", attempts=2, backoff="0s", concurrency=40)
    async def handle(job):
        if job.data == "hang" and job.attempt > 1:
            raise Fatal("enough")
        await asyncio.to_thread(hang if job.data == "hang" else int)
    """
    queue.add_many(map(NewJob, [*["hang"] * 40, "ok"]))
    assert start(app, source, "--drain", "--grace=0s").summary().get("done") == 1


@pytest.mark.slow
def test_a_handler_that_blocks_the_loop_ends_the_worker_and_spares_its_neighbour(app, queue) -> None:
    source = """
    @q.worker(timeout="1s", attempts=1, concurrency=2, lease="5s")
    async def handle(job):
        hang() if job.data else await asyncio.sleep(0.1)
    """
    queue.add_many(map(NewJob, [False, True]))
    assert "blocks the event loop" in start(app, source).finish(status=1).log
    assert queue.counts() == Counts(0, 0, 1, 0, dead=1)


@pytest.mark.slow
def test_of_the_suspects_in_two_queues_only_the_culprit_dies(app, db, url, queue) -> None:
    source = """
    together = threading.Barrier(8)

    def handle(job):
        if job.attempt == 1:
            together.wait()
        if job.data:
            os._exit(9)
        hang() if job.attempt == 1 else time.sleep(0.1)

    for each in (q, Queue(URL, NAME + ":2")):
        each.worker(handle, concurrency=8, attempts=2, lease="2s", backoff="0s")
    """
    with Queue(url, f"{queue.name}:2") as other:
        queue.add_many(map(NewJob, [False, True, False, False]))
        other.add_many([NewJob(False)] * 4)
        for status in (9, 9, 9, 0):
            start(app, source, "--drain").finish(status)
        assert [error.partition(":")[0] for error in dead_errors(db, queue) + dead_errors(db, other)] == [
            "LeaseExpired"
        ]


@pytest.mark.parametrize("count", [100, pytest.param(500, marks=pytest.mark.slow)])
def test_suspects_run_one_at_a_time_beside_a_long_job(app, db, queue, count: int) -> None:
    finished, alone, all_done = [], threading.Lock(), threading.Event()

    @queue.worker(concurrency=8, backoff="0s")
    def handle(job) -> None:
        if job.data == "long":
            assert all_done.wait(PATIENCE_SECONDS)
            return
        assert alone.acquire(blocking=False)
        job.cancelled.wait(0.001)
        finished.append(job.id)
        alone.release()
        if len(finished) == count:
            all_done.set()

    queue.run(drain=True)
    queue.add_many(map(NewJob, [*range(count), "long"]))
    crash_twice(db, queue.name, count)
    assert queue.run(drain=True) == Summary(done=count + 1)


def test_a_crash_or_timeout_in_a_child_fails_only_its_job(app, db, queue) -> None:
    source = """
    q.configure_tasks(attempts=1)
    q.task(lambda: os._exit(3), name="exit")
    q.task(lambda: signal.raise_signal(signal.SIGKILL) if os.fork() else hang(), name="kill")
    q.task(lambda: sum(range(10**15)), name="compute", timeout="100ms")
    q.on_dead_job(lambda dead: emit("dead", name=dead.name))

    @q.task
    async def count():
        assert current_job().is_last_attempt
        current_job().write("INCR", NAME + ":count")
    """
    queue.add_many(NewJob({}, name=name) for bad in ("exit", "kill", "compute") for name in (bad, "count"))
    worker = start(app, source, "--drain", "--processes=2").finish()
    assert sorted(dead_errors(db, queue)) == [
        "Crashed: the child process exited with status 3",
        "Crashed: the child process was killed by SIGKILL",
        "Timeout: the handler took over 0.1s",
    ]
    assert {event["name"] for event in worker.events("dead")} == {"exit", "kill", "compute"}
    assert db("GET", f"{queue.name}:count") == "3"


@pytest.mark.parametrize(("limit", "children"), [("max_jobs_per_child=2", 2), ("max_memory_per_child='1mb'", 3)])
def test_children_are_replaced_and_each_runs_the_hooks(app, queue, limit: str, children: int) -> None:
    source = f"""
    emit("import")
    q.on_start(lambda: emit("start"))
    q.on_stop(lambda: emit("stop"))
    q.worker(lambda job: emit("job") or job.data == 2 and q.stop(), processes=1, {limit})
    """
    queue.add_many(map(NewJob, range(3)))
    worker = start(app, source)
    assert worker.summary() == {"done": 3}
    started, used, stopped = ({event["pid"] for event in worker.events(kind)} for kind in ("start", "job", "stop"))
    assert started == used == stopped
    assert (len(used), len(worker.events("import"))) == (children, 1)


def test_a_child_that_cannot_start_stops_the_worker_and_costs_no_attempt(app, queue) -> None:
    queue.add(1)
    assert "check on_start: ZeroDivisionError" in start(app, "q.on_start(lambda: 1 / 0); q.worker(print, processes=2)").finish(1).log
    assert queue.counts().waiting == 1


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_children_and_their_subprocesses_end_with_the_parent(app, queue, number: int) -> None:
    source = """
    import subprocess

    @q.worker(processes=1)
    def handle(job):
        emit("job", others=[os.getppid(), subprocess.Popen(["sleep", "600"]).pid])
        hang()
    """
    queue.add(1)
    worker = start(app, source, "--grace=100ms")
    [event] = worker.wait_for("job")
    os.kill(event["pid"], signal.SIGTERM)  # systemd signals all processes of a service.
    worker.process.send_signal(number)
    until(lambda: all(map(has_ended, [event["pid"], *event["others"]])))
    assert number == signal.SIGKILL or worker.summary() == {"returned": 1}


@pytest.mark.parametrize("flags", [[], ["--processes=1"]])
def test_no_django_job_gets_the_connection_that_another_has_spoiled(app, queue, flags: list[str]) -> None:
    source = """
    from asgiref.sync import sync_to_async
    from django.contrib.contenttypes.models import ContentType
    from django.db import connection, transaction

    q.configure_tasks(attempts=1)

    @q.task
    def spoil(how: str):
        connection.cursor().execute("select 1")
        assert transaction.get_autocommit() and not connection.in_atomic_block
        transaction.atomic().__enter__() if how == "atomic" else transaction.set_autocommit(False)

    @q.task
    async def spoil_async(how: str):
        await sync_to_async(spoil)(how)
    """
    (app.directory / "shop").mkdir()
    write(app, source, "shop/tasks.py")
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "CONN_MAX_AGE": None}
    write(
        app,
        f"INSTALLED_APPS = ['shop', 'django.contrib.contenttypes']; DATABASES = dict(default={database})",
        "conf.py",
    )
    queue.add_many(
        NewJob({"how": how}, name=name) for name in ("spoil", "spoil_async") for how in ["atomic", "manual"] * 2
    )
    assert app.spawn([*PYTHON_COMMAND, "--django=conf", "--drain", "--json", *flags]).summary() == {"done": 8}


@pytest.mark.slow
@pytest.mark.parametrize("waiting", ["last", "unknown"])
def test_a_suspect_passes_others_that_cannot_start(app, db, queue, waiting: str) -> None:
    source = """
    q.configure_tasks(concurrency=8)
    q.task(hang, name="long")
    q.task(lambda: os._exit(1), name="last", attempts=2)
    q.task(lambda: emit("ran"), name="short")
    """
    app.drain(backoff="0s")
    queue.add_many(NewJob({}, name=name) for name in ["long", *[waiting] * 100, "short"])
    crash_twice(db, app.name, 102)
    db("XGROUP", "POLICY", app.name, "workers", "RATE", 20, "1h")
    start(app, source).wait_for("ran")


def test_children_that_die_before_their_first_job_end_the_worker_and_cost_no_attempt(app, queue) -> None:
    source = """
    from multiprocessing.connection import Connection

    @q.on_start
    def die_when_a_job_arrives():
        Connection.recv = lambda pipe: pipe.poll(None) and os._exit(3)

    q.worker(print, processes=1, attempts=1)
    """
    queue.add(1)
    assert "a child process failed to start" in start(app, source, "--drain", "--grace=1h").finish(1).log
    assert queue.counts() == Counts(0, 0, 1, 0, dead=0)


def test_children_run_their_jobs_at_the_same_time(app, queue) -> None:
    queue.add_many([NewJob(1)] * 2)
    worker = start(app, 'q.worker(lambda job: emit("job") or hang())', "--processes=2")
    assert len({event["pid"] for event in worker.wait_for("job", 2)}) == 2
