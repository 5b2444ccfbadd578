"""Python's tasks, middleware, hooks and dead-job callbacks."""

import asyncio
import contextvars
import re
import sys
from uuid import UUID, uuid4

import pytest
from programs import entries
from python_programs import dead_errors, only_python
from weir_queue import AsyncQueue, Counts, DeadJob, Fatal, Queue, Summary, current_job


def test_tasks_keep_order_per_key_and_get_their_types(queue) -> None:
    calls, image = [], uuid4()

    @queue.task
    def resize(image: UUID, width: int = 100) -> None:
        calls.append((image, width))
        notify.options(key="k").add_in(current_job(), "resized")

    @queue.task(name="mail.notify")
    async def notify(text: str) -> None:
        calls.append(text)

    queue.configure_tasks(concurrency=4)
    resize.options(key="k").add(image)
    queue.add_many([notify.options(key="k").new_job(text="added")])
    assert queue.run(drain=True) == Summary(done=3)
    assert calls == [(image, 100), "added", "resized"]


def test_an_async_queue_adds_and_schedules_tasks(url, queue) -> None:
    async def main() -> None:
        async with AsyncQueue(url, queue.name) as jobs:

            @jobs.task
            async def step(id: int) -> None:
                jobs.stop() if id else await step.options(every="50ms", overlap="skip").schedule("next", id=1)

            await step.add(0)
            assert (await jobs.run()).done == 2
            assert [each.overlap for each in await jobs.schedules()] == ["skip"]

    asyncio.run(main())


def test_a_task_has_at_most_its_own_attempts_and_those_of_its_group(db, queue) -> None:
    seen = []

    def fail() -> None:
        seen.append((current_job().name, current_job().is_last_attempt))
        raise ValueError("no")

    queue.configure_tasks(backoff="0s")
    tasks = [queue.task(fail, name=f"t{attempts}", attempts=attempts) for attempts in (1, 2, 9)]
    queue.run(drain=True)
    db("XGROUP", "POLICY", queue.name, "workers", "MAXDELIVER", 3)
    for task in tasks:
        task.options(key="k").add()
    db("XTAKE", queue.name, "workers", "crashed")
    db("XGROUP", "DELCONSUMER", queue.name, "workers", "crashed")
    queue.run(drain=True)
    assert seen == [("t2", False), ("t2", True), ("t9", False), ("t9", False), ("t9", True)]
    assert [error.partition(":")[0] for error in dead_errors(db, queue)] == ["LeaseExpired", "ValueError", "ValueError"]
    assert dead_errors(db, queue)[1:] == ["ValueError: no (the task has used 2 of 2 attempts)", "ValueError: no"]
    reasons = []
    queue.on_dead_job(lambda dead: reasons.append(dead.reason))
    queue.run(drain=True)
    assert reasons == [job.reason for job in queue.jobs("dead")] == ["ack-timeout", "nack", "nack"]
    queue.configure_tasks(attempts=3)
    with pytest.raises(ValueError, match="its group has 3"):
        queue.run(drain=True)


def test_a_rollback_leaves_new_tasks_and_arguments_to_the_next_release(db, url, queue) -> None:
    mail, bill = queue.task(lambda to, copy=None: None, name="mail"), queue.task(lambda: None, name="bill")
    job = bill.options(key="k").add()
    mail.options(key="k").add("behind the unknown task")
    mail.add("ann", copy="bob")
    mail.add("ann")
    with Queue(url, queue.name) as old:
        old.configure_tasks(attempts=1)
        old.task(lambda to: None, name="mail")
        assert old.run(drain=True).done == 1
    assert db("XINFO", "ENTRY", queue.name, "workers", job)["error"] == "UnknownTask: bill"
    assert queue.counts() == Counts(1, 0, 2, 0, 0)
    assert queue.run(drain=True) == Summary(done=3)


@pytest.mark.parametrize("is_async", [False, True])
def test_hooks_and_middleware_surround_each_attempt(queue, is_async: bool) -> None:
    events, tenant = [], contextvars.ContextVar("tenant", default=None)

    @queue.on_start
    async def begin() -> None:
        events.append("start")

    @queue.middleware
    async def outer(job):
        events.append(tenant.get())
        tenant.set(job.data)
        try:
            yield
        finally:
            events.append("outer")

    @queue.middleware
    def inner(job):
        try:
            yield
        except KeyError as error:
            raise Fatal("gone") from error

    def handle(job) -> None:
        events.append({"a": "handled"}[tenant.get()])

    async def handle_async(job) -> None:
        handle(job)

    queue.on_stop(lambda: events.append("stop"))
    queue.worker(handle_async if is_async else handle)
    queue.add("a")
    queue.add("b")
    assert queue.run(drain=True) == Summary(done=1, failed=1)
    assert events == ["start", None, "handled", "outer", None, "outer", "stop"]


def test_the_callback_gets_earlier_dead_jobs_of_its_group_and_is_retried(db, queue) -> None:
    seen = []
    for group in ("workers", "other"):
        queue.worker(print, group=group)
    job = db("XADD", queue.name, "*", "data", "{broken", "name", "n", "key", "k")
    queue.run(drain=True)

    @queue.on_dead_job(backoff="0s")
    async def report(dead: DeadJob) -> None:
        seen.append(dead)
        assert len(seen) > 1

    queue.run(drain=True)
    assert seen == [DeadJob(job, "n", "k", "{broken", seen[0].error, "fatal", 1)] * 2
    assert "not JSON" in seen[0].error
    assert queue.counts().dead == 2


@only_python
@pytest.mark.slow
def test_mypy_checks_the_arguments_of_tasks(app) -> None:
    lines = [
        "from weir_queue import AsyncQueue, Queue, current_job",
        "@Queue('', '').task(attempts=3)",
        "def resize(width: int) -> None: ...",
        "@AsyncQueue('', '').task",
        "async def mail(to: str) -> None:",
        "    await mail.options(key=1).add(to)",
        "    await mail.add(1)  # wrong",
        "resize.options(every='1h').schedule('id', width=1)",
        "resize.add('1')  # wrong",
        "resize.options(delay='1m').add()  # wrong",
        "resize.options(delay=1)  # wrong",
        "resize.add_in(current_job(), '1')  # wrong",
    ]
    command = [sys.executable, "-m", "mypy", "--strict", "-c", "\n".join(lines)]
    output = app.spawn(command).finish(status=1).out.read_text()
    assert [lines[int(number) - 1] for number in re.findall(r":(\d+): error", output)] == [
        line for line in lines if "wrong" in line
    ]


def test_a_name_outside_the_workers_names_waits_until_it_is_dropped(db, url, queue) -> None:
    def drain(**options) -> Summary:
        with Queue(url, queue.name) as release:
            release.worker(print, group="g", **options)
            return release.run(drain=True)

    drain(names=["mail.*", "bill"])
    for name in ("bill", "mail.welcome"):
        queue.add({}, name=name)
    assert (drain(names=["mail.*"]).done, queue.counts("g").retrying) == (1, 1)
    drain(names=["mail.*"], drop_names=["bill"])
    assert db("XINFO", "POLICY", queue.name, "g")["filter"] == ["mail.*"]


def test_the_server_enforces_the_attempts_of_a_task(db, queue) -> None:
    queue.configure_tasks(backoff="0s")
    queue.task(lambda: 1 / 0, name="broken", attempts=2).add()
    assert queue.run(drain=True).failed == 2
    [letter] = entries(db, f"{{{queue.name}}}:dead")
    assert (letter["dead-reason"], letter["dead-deliveries"]) == ("nack", "2")
