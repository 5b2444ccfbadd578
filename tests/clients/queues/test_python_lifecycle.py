"""Python workers in programs that have their own setup, signal handlers and threads."""

import sys

import pytest
from programs import PYTHON_COMMAND, until
from python_programs import only_python, start, write
from weir_queue import Counts

pytestmark = only_python


def test_an_exit_from_the_programs_signal_handler_shuts_the_workers_down(app, queue) -> None:
    source = """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())

    @q.worker
    async def handle(job):
        asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGTERM)
        await asyncio.sleep(3600)

    q.run(signals=False)
    """
    queue.add(1)
    start(app, source, command=[sys.executable]).finish()
    assert queue.counts().running == 0


@pytest.mark.parametrize(("seconds", "status"), [(0, 0), pytest.param(3600, 7, marks=pytest.mark.slow)])
def test_a_signal_handler_that_exits_lets_the_code_after_run_go_first(app, queue, seconds: int, status: int) -> None:
    source = f"""
    signal.signal(signal.SIGTERM, lambda number, frame: frame.f_lineno and sys.exit(7))
    q = AsyncQueue(URL, NAME)
    q.worker(lambda job: os.kill(os.getpid(), signal.SIGTERM) or time.sleep(0.1))

    async def main():
        await q.run()
        await asyncio.sleep({min(seconds, 4)})
        emit("cleanup")

    async def both():
        await asyncio.gather(main(), asyncio.sleep({seconds}))

    asyncio.run(both())
    """
    queue.add(1)
    assert start(app, source, command=[sys.executable]).finish(status).events("cleanup")


@pytest.mark.slow
def test_a_program_that_outlives_a_signal_is_warned(app, queue) -> None:
    source = """
    q = AsyncQueue(URL, NAME)
    q.worker(lambda job: os.kill(os.getpid(), signal.SIGTERM))

    async def main():
        await asyncio.gather(q.run(), asyncio.sleep(3600))

    asyncio.run(main())
    """
    queue.add(1)
    program = start(app, source, command=[sys.executable])
    until(lambda: "SIGTERM has stopped the workers" in program.log)


@pytest.mark.slow
def test_after_a_drain_the_command_waits_for_the_programs_threads(app, queue) -> None:
    source = """
    from concurrent.futures import ThreadPoolExecutor
    uploads = ThreadPoolExecutor()
    q.worker(lambda job: uploads.submit(lambda: time.sleep(4) or emit("uploaded")))
    """
    queue.add(1)
    assert start(app, source, "--drain", "--grace=0s").finish().events("uploaded")


@pytest.mark.slow
def test_an_earlier_timeout_leaves_the_programs_threads_their_grace(app, queue) -> None:
    source = """
    from concurrent.futures import ThreadPoolExecutor
    uploads = ThreadPoolExecutor()

    @q.worker(timeout="1s", backoff="0s")
    async def handle(job):
        if job.attempt == 1:
            await asyncio.sleep(3600)
        uploads.submit(lambda: time.sleep(4) or emit("uploaded"))
    """
    queue.add(1)
    assert start(app, source, "--drain").finish().events("uploaded")


@pytest.mark.slow
def test_a_worker_goes_on_after_its_whole_process_has_stalled(app, queue) -> None:
    source = """
    import ctypes

    @q.worker(lease="1s", backoff="0s")
    async def handle(job):
        if job.attempt == 1:
            ctypes.PyDLL(None).sleep(6)  # This holds the GIL.
            time.sleep(0.2)
    """
    queue.add(1)
    assert start(app, source, "--drain").summary()["done"] == 1


@pytest.mark.parametrize("setup", ["import django; django.setup()", "import django.contrib.contenttypes.models", ""])
def test_a_module_prepares_the_environment_before_django_reads_its_settings(app, queue, setup: str) -> None:
    source = f"""
    os.environ["STAGE"] = "live"
    {setup}

    @q.worker(attempts=1)
    def handle(job):
        import django.contrib.contenttypes.models
        assert django.conf.settings.STAGE == "live"
    """
    write(app, source)
    write(app, "INSTALLED_APPS = ['django.contrib.contenttypes']; STAGE = os.getenv('STAGE', 'test')", "conf.py")
    queue.add(1)
    worker = app.spawn([*PYTHON_COMMAND, "program.py", "--drain", "--json"], DJANGO_SETTINGS_MODULE="conf")
    assert worker.summary() == {"done": 1}


def test_a_child_inherits_no_lock_from_a_run_that_starts_at_the_same_time(app, queue) -> None:
    source = """
    q, other = AsyncQueue(URL, NAME), AsyncQueue(URL, NAME + ":2")

    @other.task
    def follow(number: "time.sleep(0.3) or int"):
        pass

    q.worker(lambda job: follow.add_in(job, 1), processes=1, timeout="10s", attempts=1)

    async def main():
        await asyncio.gather(q.run(drain=True), other.run(drain=True))

    asyncio.run(main())
    """
    queue.add(1)
    start(app, source, command=[sys.executable]).finish()
    assert queue.counts().dead == 0


@pytest.mark.slow
def test_a_program_outlives_a_blocked_loop_and_holds_no_job_meanwhile(app, queue) -> None:
    source = """
    @q.worker(timeout="1s", attempts=1, concurrency=2, lease="5s")
    async def handle(job):
        while job.data and not os.path.exists("released"):
            time.sleep(0.05)

    q.run(drain=True)
    """
    for blocks in (True, False, False, False):
        queue.add(blocks)
    program = start(app, source, command=[sys.executable])
    until(lambda: "blocks the event loop" in program.log and not queue.counts().running)
    (app.directory / "released").touch()
    assert program.finish().log.count("blocks the event loop") == 1
    assert queue.counts() == Counts(0, 0, 0, 0, dead=1)


def test_run_waits_for_the_calls_that_handlers_leave_in_the_loops_executor(app, queue) -> None:
    source = """
    uploaded = threading.Event()

    @q.worker(lease="1s")
    async def handle(job):
        asyncio.get_running_loop().run_in_executor(None, lambda: time.sleep(1) or uploaded.set())

    q.run(drain=True)
    assert uploaded.is_set()
    """
    queue.add(1)
    start(app, source, command=[sys.executable]).finish()


def test_a_signal_also_stops_a_run_that_was_still_starting(app, queue) -> None:
    source = """
    q, other, signalled = AsyncQueue(URL, NAME), AsyncQueue(URL, NAME + ":2"), asyncio.Event()
    other.on_start(signalled.wait)
    other.worker(print)

    async def main():
        late = asyncio.create_task(other.run())

        @q.worker
        async def handle(job):
            signal.raise_signal(signal.SIGTERM)
            signalled.set()
            await late

        await q.run(grace="1h")

    asyncio.run(main())
    """
    queue.add(1)
    start(app, source, command=[sys.executable]).finish()


def test_a_crash_is_noticed_although_another_thread_forked_while_the_child_started(app, queue) -> None:
    source = """
    parent, (reader, writer) = os.getpid(), os.pipe()

    def fork_and_stay(*_):
        if not os.fork():
            os.close(writer)
            os._exit(len(os.read(reader, 1)))

    def before_fork():
        if os.getppid() == parent:
            os.kill(parent, signal.SIGUSR1)
            time.sleep(0.3)

    signal.signal(signal.SIGUSR1, fork_and_stay)
    os.register_at_fork(before=before_fork)
    q.worker(lambda job: os._exit(3), processes=1, attempts=1)
    """
    queue.add(1)
    assert start(app, source, "--drain").summary() == {"failed": 1}


def test_children_start_although_a_thread_was_printing_during_the_fork(app, queue) -> None:
    source = """
    import io
    parent, writing, forked = os.getpid(), threading.Event(), threading.Event()

    class Slow(io.FileIO):
        def write(self, data):
            writing.set()
            forked.wait()
            return len(data)

    def before_fork():
        if os.getpid() == parent:
            threading.Thread(target=lambda: print(flush=True)).start()
            writing.wait()

    sys.stdout = io.TextIOWrapper(io.BufferedWriter(Slow(os.devnull, "w")))
    os.register_at_fork(before=before_fork, after_in_parent=forked.set)
    q.worker(lambda job: emit("job"), processes=1)
    """
    queue.add(1)
    assert start(app, source, "--drain").finish().events("job")


@pytest.mark.parametrize("processes", [None, 1])
def test_django_needs_no_unused_driver_or_health_check_and_keeps_no_connection(app, queue, processes) -> None:
    source = f"""
    from django.conf import settings
    from django.db import connections
    from django.db.backends.sqlite3.base import DatabaseWrapper

    del DatabaseWrapper.is_usable
    default = dict(ENGINE="django.db.backends.sqlite3", NAME="db", CONN_MAX_AGE=None)
    settings.configure(DATABASES=dict(default=default, legacy=dict(ENGINE="django.db.backends.oracle")))
    used = []
    q.worker(lambda job: used.append(connections["default"].cursor().db), attempts=1, processes={processes})
    assert q.run(drain=True).done == 2
    while any(each.connection for each in used):
        time.sleep(0.01)
    """
    queue.add(1)
    queue.add(2)
    start(app, source, command=[sys.executable]).finish()
