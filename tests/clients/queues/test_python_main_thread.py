"""In a child process, async code has the main thread. Plain code gets it if the worker has no async code."""

import os
import signal

import pytest
from programs import until
from python_programs import only_python, start
from weir_queue import NewJob

pytestmark = only_python
UVLOOP = "import uvloop; asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())"


@pytest.mark.parametrize(
    ("setup", "middleware"), [("", False), ("", True), pytest.param(UVLOOP, True, marks=pytest.mark.slow)]
)
def test_async_code_has_the_main_thread_beside_plain_handlers(app, queue, setup, middleware):
    """Release 0.1.4 runs this program too."""
    source = f"""
    {setup}
    import sqlite3
    q.configure_tasks(attempts=1)

    async def use_signals(where):
        signal.signal(signal.SIGUSR2, signal.SIG_IGN)
        arrived = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, arrived.set)
        os.kill(os.getpid(), signal.SIGUSR1)
        await arrived.wait()
        database.execute("select 1")  # Only the thread that has opened it may use it.
        emit("signals", where=where)

    @q.on_start
    async def open_database():
        global database, loop
        database, loop = sqlite3.connect(":memory:"), asyncio.get_running_loop()

    q.on_start(lambda: None)
    q.on_start(lambda: use_signals("start"))
    q.on_stop(lambda: use_signals("stop"))

    async def query():
        database.execute("select 1")

    @q.task
    def plain():
        assert loop.is_running()
        asyncio.run_coroutine_threadsafe(query(), loop).result()

    q.task(lambda: use_signals("hidden"), name="hidden")

    @q.task
    async def visible():
        await use_signals("visible")

    if {middleware}:
        @q.middleware
        async def around(job):
            await use_signals("before")
            yield
            await use_signals("after")
    """
    queue.add_many(NewJob({}, name=name) for name in ["plain", "visible", "plain", "hidden"] * 10)
    worker = start(app, source, "--processes=1", "--drain")
    assert worker.summary() == {"done": 40}, worker.log
    places = {"start", "stop", "visible", "hidden", *(["before", "after"] if middleware else [])}
    assert {each["where"] for each in worker.events("signals")} == places


@pytest.mark.parametrize(
    "install", ["signal.signal(signal.SIGTERM, on_term)", "asyncio.get_running_loop().add_signal_handler(15, on_term)"]
)
def test_a_hooks_handler_of_sigterm_stays_and_plain_handlers_are_still_interrupted(app, queue, install):
    source = f"""
    def on_term(*_):
        emit("term")

    @q.on_start
    async def listen():
        {install}

    @q.worker(processes=1, attempts=1)
    def handle(job):
        try:
            emit("job")
            while job.data:
                time.sleep(0.01)
        except JobInterrupted:
            emit("interrupted")
    """
    first = queue.submit(False)
    worker = start(app, source)
    first.result("60s")
    os.kill(child := worker.events("job")[0]["pid"], signal.SIGTERM)
    worker.wait_for("term")
    second = queue.submit(True)
    worker.wait_for("job", 2)
    os.kill(child, signal.SIGTERM)
    worker.wait_for("term", 2)
    second.cancel()
    until(lambda: second.status().state == "cancelled")
    assert len(worker.events("interrupted")) == 1


def test_a_plain_handler_that_returns_a_coroutine_can_be_cancelled(app, queue):
    source = """
    async def wait():
        try:
            emit("start")
            await asyncio.sleep(600)
        except asyncio.CancelledError:
            emit("cancelled")

    waits = [wait]
    q.worker(lambda job: waits[0](), processes=1)
    """
    job, worker = queue.submit(1), start(app, source)
    worker.wait_for("start")
    job.cancel()
    worker.wait_for("cancelled")


@pytest.mark.parametrize("has_async_code", [False, True])
def test_a_plain_handler_may_leave_its_own_loop_marked_as_running(app, queue, has_async_code):
    """Playwright's sync API does that."""
    source = f"""
    if {has_async_code}:
        q.on_start(lambda: asyncio.sleep(0))
    q.on_stop(lambda: emit("stop"))

    @q.worker(processes=1, attempts=1)
    def handle(job):
        asyncio._set_running_loop(asyncio.new_event_loop())
        emit("job", is_main=threading.current_thread() is threading.main_thread())
    """
    queue.add_many([NewJob(1), NewJob(2)])
    worker = start(app, source, "--drain")
    assert worker.summary() == {"done": 2} and worker.events("stop"), worker.log
    assert [each["is_main"] for each in worker.events("job")] == [not has_async_code] * 2
