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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("await asyncio.gather(q.run(), server.serve_forever())", 143),
        ("task = asyncio.create_task(clean_after(q.run())); await tick()", 143),
        ("await clean_after(q.run())", 0),
        ("await clean_after(asyncio.gather(q.run()))", 0),
        ("asyncio.create_task(q.run()).add_done_callback(lambda _: ended.set()); await clean_after(ended.wait())", 0),
        ("await q.run(); task = asyncio.create_task(clean_after(asyncio.sleep(0))); await server.serve_forever()", 143),
        ("async with asyncio.TaskGroup() as group: group.create_task(server.serve_forever()); await q.run()", 143),
    ],
    ids=["server", "server after cleanup", "cleanup", "after gather", "after an event", "in a task", "task group"],
)
def test_a_signal_ends_an_asyncio_server_but_not_the_code_after_run(app, queue, body: str, status: int) -> None:
    source = f"""
    q, ended = AsyncQueue(URL, NAME), asyncio.Event()
    q.worker(lambda job: os.kill(os.getpid(), signal.SIGTERM))

    async def tick():
        while True:
            await asyncio.sleep(0.2)
            await asyncio.sleep(0.3)

    async def clean_after(run):
        await run
        await asyncio.sleep(4)
        emit("cleanup")

    async def main():
        server = await asyncio.start_server(print, "127.0.0.1", 0)
        try:
            {body}
        finally:
            emit("finally")

    asyncio.run(main())
    """
    queue.add(1)
    program = start(app, source, command=[sys.executable]).finish(status)
    assert program.events("finally")
    assert bool(program.events("cleanup")) == ("clean_after" in body)
    assert queue.counts() == Counts(0, 0, 0, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "run", "status"),
    [
        ("terminate() or pool.submit(hang).result()", "q.run(grace='0s'); sys.exit(7)", 7),
        ("terminate() or ProcessPoolExecutor(1).submit(time.sleep, 100).result()", "q.run(grace='1s')", 0),
        ("terminate() or asyncio.to_thread(hang)", "asyncio.run(with_own_pool())", 0),
        ("pool.submit(hang).result()", "q.add_many([NewJob(1)] * 200); q.run(grace='1h')", 1),
        ("pool.submit(hang).result()", "q.run(drain=True, grace='0s')", 0),
    ],
    ids=["signal", "process pool", "asyncio", "gave up", "drain"],
)
def test_a_script_exits_although_a_pool_hangs(app, queue, handler: str, run: str, status: int) -> None:
    source = f"""
    import atexit
    from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
    pool, terminate = ThreadPoolExecutor(), lambda: os.kill(os.getpid(), signal.SIGTERM)
    atexit.register(emit, "exit")
    other = AsyncQueue(URL, NAME)
    for each in (q, other):
        each.worker(lambda job: {handler}, timeout="200ms", concurrency=50, attempts=1, lease="1s")

    async def with_own_pool():
        asyncio.get_running_loop().set_default_executor(pool)
        await other.run()

    try:
        {run}
    finally:
        threading.Timer(3, emit, ["own thread"]).start()
    """
    queue.add(1)
    program = start(app, source, command=[sys.executable]).finish(status)
    assert len(program.events("exit")) == len(program.events("own thread")) == 1
    assert "Exception ignored" not in program.log


@pytest.mark.slow
def test_after_a_signal_a_scripts_pools_get_the_grace_period(app, queue) -> None:
    source = """
    from concurrent.futures import ThreadPoolExecutor
    q.worker(lambda job: os.kill(os.getpid(), signal.SIGTERM))
    q.run(grace="1h")
    ThreadPoolExecutor().submit(lambda: time.sleep(3) or emit("uploaded"))
    """
    queue.add(1)
    assert start(app, source, command=[sys.executable]).finish().events("uploaded")
