"""What happens when a Python handler is cancelled or fails: its cleanup, its memory, and its reports."""

import asyncio
import gc
import logging
import signal
import sys
import weakref

import pytest
from programs import until
from python_programs import dead_errors, has_ended, only_python, start, write
from weir_queue import Fatal, NewJob

pytestmark = only_python

CLEANS_UP = """
import subprocess
q.configure_tasks(attempts=1, concurrency=1)
if KIND == "plain":
    q.on_start(lambda: signal.signal(signal.SIGUSR1, signal.SIG_IGN) and None)

def plain():
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    asyncio.run(asyncio.sleep(0))
    try:
        emit("start", other=subprocess.Popen(["sleep", "600"]).pid)
        hang()
    except Exception:
        emit("caught")
    finally:
        emit("finally", cancelled=current_job().cancelled.is_set())

async def waits():
    try:
        emit("start", other=subprocess.Popen(["sleep", "600"]).pid)
        await asyncio.sleep(600)
    finally:
        emit("finally", cancelled=current_job().cancelled.is_set())

q.task(globals()[KIND])
"""


@pytest.mark.parametrize(
    ("name", "cause", "method"),
    [
        ("plain", "timeout", "fork"),
        ("plain", "cancel", "spawn"),
        ("plain", "deploy", "fork"),
        ("waits", "cancel", "fork"),
    ],
)
def test_a_cancelled_handler_in_a_child_cleans_up(app, queue, name, cause, method):
    job = queue.submit({}, name=name, timeout="2s" if cause == "timeout" else None)
    worker = start(app, f"KIND = {name!r}" + CLEANS_UP, "--processes=1", "--grace=0s", f"--start-method={method}")
    [started] = worker.wait_for("start")
    if cause == "cancel":
        job.cancel()
    elif cause == "deploy":
        worker.process.send_signal(signal.SIGTERM)
    state = {"timeout": "dead", "cancel": "cancelled", "deploy": "retrying"}[cause]
    until(lambda: job.status().state == state)
    assert [each["cancelled"] for each in worker.events("finally")] == [True] and not worker.events("caught")
    until(lambda: has_ended(started["pid"]) and has_ended(started["other"]))


def test_a_child_that_ignores_its_interruption_is_killed_before_its_key_continues(app, db, queue):
    source = """
    @q.worker(processes=2, attempts=1, lease="1s")
    def handle(job):
        emit("start")
        while job.data:
            try:
                hang()
            except JobInterrupted:
                emit("interrupted")
    """
    queue.add_many([NewJob(True, key="a", timeout="100ms"), NewJob(False, key="a")])
    worker = start(app, source)
    first, _ = worker.wait_for("start", 2)
    assert has_ended(first["pid"]) and len(worker.events("interrupted")) == 1


def test_a_shutdown_keeps_a_job_that_has_timed_out_until_its_child_has_cleaned_up(app, queue):
    source = """
    @q.worker(processes=1, timeout="200ms", backoff="1h")
    def handle(job):
        try:
            hang()
        finally:
            emit("cleanup")
            time.sleep(0.7)
            emit("held", running=q.counts().running)
    """
    queue.add(1)
    worker = start(app, source, "--grace=0s")
    worker.wait_for("cleanup")
    worker.process.send_signal(signal.SIGTERM)
    assert [each["running"] for each in worker.finish().events("held")] == [1]
    assert queue.counts().retrying == 1


@pytest.mark.parametrize(("guard", "status"), [('if __name__ == "__main__":', 0), ("if True:", 1)])
def test_a_program_can_spawn_its_own_children(app, queue, guard, status):
    source = f"""
    emit("import")
    q.worker(lambda job: emit("job"), processes=1, start_method="spawn")
    {guard}
        q.run(drain=True)
    """
    write(app, source)
    queue.add(1)
    worker = app.spawn([sys.executable, "program.py"]).finish(status)
    assert len(worker.events("import")) == 2
    assert "call run under" in worker.log if status else len(worker.events("job")) == 1
    assert "on_start" not in worker.log


@pytest.mark.parametrize("method", ["add", "submit"])
def test_a_spawned_child_warns_that_it_repeats_the_jobs_of_the_top_level(app, method: str) -> None:
    source = f"""
    other = Queue(URL, "other")
    q.on_start(lambda: other.{method}("meant for each process"))
    q.worker(lambda job: None, processes=1, start_method="spawn")
    q.{method}(1), q.{method}(2)
    """
    log = start(app, source, "--drain").finish().log
    assert log.count("repeats this add") == log.count(f"{app.name}: each spawned child") == 1


def test_a_spawned_child_tells_queues_of_the_same_name_apart(app, queue):
    source = """
    Queue(URL.removesuffix("/1") + "/2", NAME).worker(lambda job: emit("other"))
    q.worker(lambda job: emit("own"), processes=1, start_method="spawn")
    if __name__ == "__main__":
        q.run(drain=True)
    """
    write(app, source)
    queue.add(1)
    worker = app.spawn([sys.executable, "program.py"]).finish()
    assert (len(worker.events("own")), worker.events("other")) == (1, [])


def test_a_cancelled_thread_that_keeps_computing_slows_the_timeouts_of_other_jobs(app, queue):
    source = """
    from weir_queue._runaways import Runaways

    count, rivals = Runaways.count, threading.Event()
    Runaways.count = lambda *each: (found := count(*each)) and (rivals.set() or 1000 * found)

    @q.worker(attempts=1)
    def handle(job):
        while job.data == "loop":
            pass
        rivals.wait() if job.data == "wait" else time.sleep(0.5)
    """
    queue.add_many([NewJob("loop", timeout="50ms"), NewJob("wait"), NewJob("slow", timeout="100ms")])
    worker = start(app, source, "--drain")
    assert worker.summary() == {"done": 2, "failed": 1} and "keeps computing" in worker.log


@pytest.mark.parametrize("timeout", ["'50ms'", None])
def test_an_endless_loop_slows_the_timeouts_of_other_queues_even_if_it_has_none(app, queue, timeout):
    source = f"""
    from weir_queue import _leases, _runaways

    _leases.LONG_SECONDS, count, rivals = 0.1, _runaways.Runaways.count, threading.Event()
    _runaways.Runaways.count = lambda *each: (found := count(*each)) and (rivals.set() or 1000 * found)

    @(other := Queue(URL, NAME + ":2")).worker(attempts=1, timeout={timeout})
    def loop(job):
        while True:
            pass

    @q.worker(attempts=1)
    def handle(job):
        rivals.wait(20) if job.data == "wait" else time.sleep(0.5)

    other.add(1)
    """
    queue.submit("wait", timeout="1m")
    job = queue.submit("slow", timeout="100ms")
    worker = start(app, source)
    job.result("60s")
    assert "keeps computing" in worker.log


@pytest.mark.parametrize(("timeout", "loops"), [("1m", 1), (None, 1), (None, 12)])
def test_endless_loops_spare_other_jobs_before_they_are_cancelled_or_count_as_long(app, queue, timeout, loops):
    source = """
    import atexit

    from weir_queue import _leases

    # Beside the loop, the queries would take 10 s at this interval.
    sys.setswitchinterval(0.02)
    _leases.LONG_SECONDS, is_looping, has_ended = 60, threading.Event(), threading.Event()

    atexit.register(lambda: emit("interval", seconds=sys.getswitchinterval()))

    @q.worker(attempts=1, concurrency=13)
    def handle(job):
        while job.data == "loop" and not has_ended.is_set():
            is_looping.set()
        is_looping.wait()
        for _ in range(500):
            if not job.cancelled.is_set():
                time.sleep(0.0001)
        has_ended.set()
    """
    queue.add_many([NewJob("queries", timeout="5s" if loops == 1 else "30s"), *[NewJob("loop", timeout=timeout)] * loops])
    worker = start(app, source, "--drain")
    assert worker.summary() == {"done": loops + 1} and "keeps computing" not in worker.log
    assert [event["seconds"] for event in worker.events("interval")] == [pytest.approx(0.02)]


def test_a_long_job_that_releases_the_gil_does_not_slow_timeouts(app, queue):
    source = """
    import hashlib
    from weir_queue import _leases

    # A busy machine delays a thread's wakeup by much less than this.
    sys.setswitchinterval(0.1)
    _leases.LONG_SECONDS, timed_out = 0.05, threading.Event()

    @q.worker(attempts=1, concurrency=2)
    def handle(job):
        while job.data == "hash" and not timed_out.is_set():
            hashlib.sha256(bytes(8 << 20))
        if job.data == "hang":
            job.cancelled.wait()
            timed_out.set()
    """
    queue.add_many([NewJob("hash"), NewJob("hang", timeout="800ms")])
    worker = start(app, source, "--drain")
    assert worker.summary() == {"done": 1, "failed": 1} and "keeps computing" not in worker.log


def test_a_child_gets_none_of_the_parents_thread_local_state_and_finalizes_none(app, queue):
    source = """
    class Session:
        def __del__(self):
            emit("closed")

    local = threading.local()
    local.session = Session()

    @q.worker(processes=1, attempts=1)
    def handle(job):
        assert not hasattr(local, "session") and threading.current_thread() is threading.main_thread()
        try:
            loop = asyncio.get_event_loop()
        except RuntimeError:
            loop = asyncio.new_event_loop()
        loop.run_until_complete(asyncio.sleep(0))
    """
    queue.add(1)
    worker = start(app, source, "--drain")
    assert worker.summary() == {"done": 1}
    assert {each["pid"] for each in worker.events("closed")} <= {worker.process.pid}


class Large:
    pass


@pytest.mark.parametrize(
    "kind", ["plain", "async", "hidden async", "middleware", "async middleware", "batch", "outcomes"]
)
def test_a_failed_attempt_is_freed_without_a_collection(app, queue, kind):
    alive = weakref.WeakSet()

    def fail(_job):
        alive.add(large := Large())
        try:
            raise KeyError(id(large))
        except KeyError as error:
            raise ValueError("no") from error

    async def fail_async(job):
        await asyncio.sleep(0)
        fail(job)

    def outcome(job):
        try:
            fail(job)
        except ValueError as error:
            return error

    def layer(_job):
        yield

    async def async_layer(_job):
        yield

    if "middleware" in kind:
        queue.middleware(async_layer if "async" in kind else layer)
    if kind in ("batch", "outcomes"):
        queue.batch_worker(fail if kind == "batch" else lambda jobs: list(map(outcome, jobs)), attempts=2, backoff="0s")
    else:
        handlers = {"async": fail_async, "hidden async": lambda job: fail_async(job)}
        queue.worker(handlers.get(kind, fail), attempts=2, backoff="0s")
    queue.add_many([NewJob(None)] * 5)
    # pytest keeps the log records, and with them the exceptions.
    logging.disable()
    gc.disable()
    try:
        assert queue.run(drain=True).failed >= 10
        assert len(alive) == 0
    finally:
        gc.enable()
        logging.disable(logging.NOTSET)


@pytest.mark.parametrize("flags", [[], ["--processes=1"]])
def test_each_dead_job_logs_one_error_with_its_exception(app, db, queue, flags):
    source = """
    import logging

    class Tracker(logging.Handler):
        def emit(self, record):
            emit("error", type=record.exc_info and record.exc_info[0].__name__)

    logging.getLogger().addHandler(Tracker(logging.ERROR))

    @q.worker(attempts=2, backoff="0s")
    def handle(job):
        if job.data == "hang":
            hang()
        raise (Fatal if job.data == "fatal" else KeyError)("no")
    """
    queue.add_many([NewJob("fatal"), NewJob("fail"), NewJob("hang", timeout="50ms")])
    worker = start(app, source, "--drain", *flags).finish()
    assert len(dead_errors(db, queue)) == 3
    assert sorted(str(each["type"]) for each in worker.events("error")) == ["Fatal", "KeyError", "None"]


def test_the_callback_for_dead_jobs_follows_the_workers_group_and_gets_the_record(app, queue):
    dead = []
    queue.on_dead_job(dead.append)

    @queue.worker(group="mail")
    def handle(job):
        raise Fatal("no")

    job = queue.submit(1)
    queue.run(drain=True)
    assert ([each.record_id for each in dead], job.status().state) == ([job.id], "dead")


def test_a_job_that_is_added_inside_a_transaction_causes_one_warning_unless_on_commit_is_set(app, queue):
    source = """
    import django
    from django.conf import settings
    from django.db import transaction

    sqlite = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    settings.configure(DATABASES={"default": sqlite, "other": sqlite})
    django.setup()
    q.add(1)
    with transaction.atomic():
        Queue(URL, NAME, on_commit=False).add(2)
        print("first", file=sys.stderr)
        q.add(3), q.submit(4)
        with transaction.atomic("other"):
            Queue(URL, NAME, on_commit=True).add(6)
        q.add(5)
        deferring = Queue(URL, NAME, on_commit=True)
        deferring.cancel(deferring.add(7, delay="1h"))
        deferring.submit(8).cancel()
        ids = [deferring.add(9), deferring.add(10, id="ten")]
    for change in (q.remove, q.retry, q.cancel):
        for each in ids:
            try:
                change(each)
            except ValueError as error:
                emit("refused", text=str(error))
    """
    write(app, source)
    program = app.spawn([sys.executable, "program.py"]).finish()
    before, _, after = program.log.partition("first")
    assert ["use submit" in each["text"] for each in program.events("refused")] == [True] * 6
    assert (before, after.count("set on_commit=True")) == ("", 1)
    assert [job.data for job in queue.jobs("waiting")] == [1, 2, 3, 4, 5, 6, 9, 10] and not queue.counts().scheduled
