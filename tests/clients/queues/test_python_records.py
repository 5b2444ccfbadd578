"""Typed results and concurrent waiting in Python."""

import asyncio
import threading
from datetime import UTC, date, datetime

import pydantic
import pytest
from weir_queue import AsyncQueue, JobFailed, NewJob, Queue, ServerError, current_job
from weir_queue._group import Group


def test_tasks_have_typed_results_and_submit_to_their_group(queue):
    queue.configure_tasks(group="g", attempts=1)

    @queue.task
    async def first_day(year: int) -> date:
        return date(year, 1, 1)

    @queue.task
    def delegate() -> str:
        return first_day.submit_in(current_job(), 2028).id

    @queue.middleware
    def around(job):
        yield

    hidden = queue.task(lambda: asyncio.sleep(0, "awaited"), name="hidden").submit()
    waiting = queue.task(lambda: hidden.result(), name="waiting").submit()
    day, delegated = first_day.submit(2027), delegate.submit()
    queue.run(drain=True)
    assert day.result() == day.status().result == date(2027, 1, 1)
    assert (queue.job(delegated.result()).result(), hidden.result()) == ("2028-01-01", "awaited")
    with pytest.raises(JobFailed, match="inside a handler"):
        waiting.result()


def test_waiters_share_one_thread_and_leave_independently(url):
    async def main():
        async with AsyncQueue(url, "q") as queue:
            queue.worker(lambda job: job.data, concurrency=16)
            jobs = await queue.submit_many(map(NewJob, range(200)))
            threads = threading.active_count()
            impatient, *others = [asyncio.create_task(job.result()) for job in [jobs[0], *jobs]]
            await asyncio.sleep(0)
            assert threading.active_count() <= threads + 1
            impatient.cancel()
            await queue.run(drain=True)
            return await asyncio.gather(*others)

    assert asyncio.run(main()) == list(range(200))


def test_an_error_reaches_the_waiter(queue, db):
    db("SET", queue.name, 1)
    with pytest.raises(ServerError, match="WRONGTYPE"):
        queue.job("a").result()


def test_results_settle_in_batches(queue, monkeypatch):
    actions, xsettle = [], Group.xsettle
    monkeypatch.setattr(Group, "xsettle", lambda self, action, jobs: actions.extend(action) or xsettle(self, action, jobs))
    queue.worker(lambda job: job.data, concurrency=8)
    jobs = queue.submit_many(map(NewJob, range(20)))
    queue.run(drain=True)
    assert [job.result() for job in jobs] == list(range(20))
    assert "EACHNOTE" in actions and b"NOTE" not in actions


class Sent(pydantic.BaseModel):
    to: str
    copy_to: str | None = None


class Bounced(Sent):
    pass


@pytest.mark.parametrize("processes", [None, 1])
def test_models_keep_their_class_and_their_unset_fields(queue, processes) -> None:
    queue.configure_tasks(processes=processes)

    @queue.task
    def send(mail: Sent | Bounced) -> Sent | Bounced:
        return mail

    job = send.submit(Bounced(to="ann"))
    queue.run(drain=True)
    assert (type(job.result()), job.result().model_dump(exclude_unset=True)) == (Bounced, {"to": "ann"})


def test_a_job_can_wait_until_a_date(queue) -> None:
    due = datetime(2099, 1, 2, tzinfo=UTC)
    queue.add(1, delay=due)
    assert queue.submit(2, delay=due).status().due == queue.jobs("scheduled")[0].due == due
    assert queue.submit(3, delay=due.replace(year=2001), expires="1h").status().state == "waiting"
    with pytest.raises(ValueError, match="time zone"):
        queue.add(4, delay=due.replace(tzinfo=None))


@pytest.mark.parametrize(("padding", "is_kept"), [(0, True), (1_030_000, False)])
def test_a_large_result_keeps_its_unset_fields_or_its_reader_is_told(queue, caplog, padding, is_kept) -> None:
    count = 25_000 if is_kept else 1

    @queue.task
    def report() -> list[Sent]:
        return [Sent(to="a" * padding)] * count

    job = report.submit()
    queue.run(drain=True)
    caplog.clear()
    assert [each.model_fields_set == {"to"} for each in job.result()] == [is_kept] * count
    assert ("too large to keep" in caplog.text) != is_kept


def test_a_record_follows_the_programs_worker_and_not_an_abandoned_group(url, queue) -> None:
    with Queue(url, queue.name) as earlier:
        earlier.worker(print, group="abandoned")
        earlier.run(drain=True)
    queue.worker(lambda job: "sent", group="mail")
    job = queue.submit(1)
    queue.run(drain=True)
    assert job.result("0s") == "sent"


def test_a_submission_in_a_handler_does_not_block_the_event_loop(queue, monkeypatch) -> None:
    monkeypatch.setattr("weir_queue._default_group.TRUST_SECONDS", 0)
    threads, call = [], queue._stream.call

    @queue.worker(group="mail")
    async def handle(job):
        if job.data:
            with monkeypatch.context() as patch:
                patch.setattr(queue._stream, "call", lambda *each: threads.append(threading.current_thread()) or call(*each))
                return job.submit(queue, False).id

    first = queue.submit(True)
    queue.run(drain=True)
    assert threading.main_thread() not in threads and queue.job(first.result()).status().state == "done"
