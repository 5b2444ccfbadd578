"""Taking ahead with Python's threads, event loop, children and tasks, and the requests of an idle worker."""

import contextvars
import threading

import pytest
from programs import until
from python_programs import dead_errors, only_python, start
from weir_queue import NewJob, Summary, current_job
from weir_queue._connection import Connection


@pytest.mark.parametrize("is_async", [False, True])
def test_jobs_that_follow_each_other_share_no_context(queue, is_async: bool) -> None:
    user, seen = contextvars.ContextVar("user", default=None), []

    def handle(job) -> None:
        seen.append((current_job().data, user.get()))
        user.set(job.data)

    async def handle_async(job) -> None:
        handle(job)

    queue.worker(handle_async if is_async else handle, runs=True)
    queue.add_many(NewJob(number, key="a") for number in range(200))
    assert queue.run(drain=True) == Summary(done=200)
    assert seen == [(number, None) for number in range(200)]


@only_python
def test_a_crash_of_a_child_in_a_run_fails_only_its_job(app, db, queue) -> None:
    source = """
    q.configure_tasks(runs=True, backoff="0s", max_jobs_per_child=40)

    @q.task(attempts=2)
    def append(number: int):
        if number == 30:
            os._exit(3)
        current_job().write("RPUSH", NAME + ":out", number)
    """
    queue.add_many(NewJob({"number": number}, name="append", key="a") for number in range(100))
    assert start(app, source, "--drain", "--processes=2").summary() == {"done": 99, "failed": 2}
    assert db("LRANGE", f"{queue.name}:out", 0, -1) == [str(number) for number in range(100) if number != 30]
    assert [error.partition(":")[0] for error in dead_errors(db, queue)] == ["Crashed"]


def test_a_task_with_one_attempt_is_not_taken_ahead(queue, caplog) -> None:
    held = []
    queue.configure_tasks(runs=True)
    task = queue.task(lambda: held.append(queue.counts().running), name="count", attempts=1)
    queue.add_many([task.options(key="a").new_job()] * 20)
    queue.run(drain=True)
    assert held == [1] * 20
    assert "the task 'count' has only one attempt" in caplog.text


@pytest.mark.parametrize("options", [{"take_ahead": 100}, {"runs": "no"}, {"runs": True, "take_ahead": False}])
def test_bad_options_are_refused(queue, options) -> None:
    with pytest.raises((TypeError, ValueError), match="must be True or False|runs needs take_ahead"):
        queue.worker(print, **options)


@pytest.fixture
def blocks(monkeypatch) -> list[int]:
    """The BLOCK of each take that this process sends, or 0."""
    sent, send = [], Connection.send

    def record(self, commands, *arguments):
        takes = [each for each in commands if each[0] == "XTAKE"]
        sent.extend(each[each.index("BLOCK") + 1] if "BLOCK" in each else 0 for each in takes)
        return send(self, commands, *arguments)

    monkeypatch.setattr(Connection, "send", record)
    return sent


@pytest.mark.slow
def test_an_idle_worker_polls_for_suspects_only_once_there_is_a_retry(db, queue, blocks) -> None:
    queue.worker(lambda job: queue.stop(), backoff="0s", lease="1h")
    queue.run(drain=True)
    queue.add(1)
    db("XTAKE", queue.name, "workers", "crashed")
    (runner := threading.Thread(target=queue.run, daemon=True)).start()
    until(lambda: blocks[-2:] == [3000, 3000])
    db("XGROUP", "DELCONSUMER", queue.name, "workers", "crashed")
    until(lambda: not runner.is_alive())
    assert db("XLEN", queue.name) == 0


def test_a_shutdown_ends_the_long_take_of_an_idle_worker(db, queue, blocks, monkeypatch) -> None:
    for name, seconds in {"IDLE_BLOCK_SECONDS": 600, "SOCKET_SECONDS": 700, "BLOCK_SECONDS": 0.01}.items():
        monkeypatch.setattr(f"weir_queue._taking.{name}", seconds)
    queue.worker(print, lease="1h")
    (runner := threading.Thread(target=queue.run, daemon=True)).start()
    until(lambda: 600_000 in blocks)
    queue.stop()
    runner.join()
    assert db("XINFO", "CONSUMERS", queue.name, "workers") == []
