"""The limits and the group of a single job, and changes to all jobs of a state."""

from programs import entries, once_per_package, until
from weir_queue import Counts, NewJob

pytestmark = once_per_package


def test_a_job_has_its_own_timeout_and_attempts(app, db, queue):
    producer = app.producer()
    producer.call("add", {"sleep": 60}, timeout="50ms", attempts=1)
    producer.call("submit", {"failures": 9}, attempts=2)
    producer.call("add", {"failures": 9}, attempts=9)
    producer.call("add", {"sleep": 0.5}, timeout="1m")
    assert "from 1 to" in producer.reply("add", {}, attempts=0)["error"]
    worker = app.drain(attempts=3, backoff="0s", timeout="250ms", take_ahead=True)
    letters = entries(db, f"{{{queue.name}}}:dead")
    assert sorted((each["dead-deliveries"], each["dead-error"].startswith("Timeout")) for each in letters) == [
        ("1", True),
        ("2", False),
        ("3", False),
    ]
    assert worker.summary()["done"] == 1
    assert "only the group's 3 attempts" in worker.log and "no longer taking ahead" in worker.log


def test_a_record_follows_the_group_that_gets_its_job(app, queue):
    for group in ("mail", "bills"):
        app.drain(group=group, names=[f"{group}.*"])
    producer = app.producer()
    ids = [producer.call("submit", {"result": name}, name=name)["id"] for name in ("mail.send", "bills.pay")]
    for group in ("mail", "bills"):
        app.drain(group=group, names=[f"{group}.*"])
    assert [queue.job(each).result("0s") for each in ids] == ["mail.send", "bills.pay"]


def test_jobs_that_were_submitted_before_any_worker_started_follow_their_worker(app, queue):
    queue.submit({"result": 7}, id="early")
    queue.submit({"fan_out": 2}, id="book")
    assert "end as dropped" not in app.drain(group="mail").log
    assert [queue.job(each).result("0s") for each in ("early", "book:all")] == [7, [0, 1]]


def test_the_first_worker_warns_about_the_jobs_of_a_missing_group(app, queue):
    queue.submit({}, group="bills")
    assert "will run here, but end as dropped" in app.drain(group="mail").log


def test_a_job_is_found_and_cancelled_by_its_name(app, db, queue):
    app.drain()
    producer = app.producer()

    def found(**name):
        return (producer.call("find", **name) or {}).get("id")

    assert found(unique="a") is None
    queue.submit(1, id="first", unique="a")
    queue.submit(2, id="debounced", debounce="a", delay="1h")
    db("XTAKE", queue.name, "workers", "ann")
    assert (found(unique="a"), found(debounce="a"), found(unique="b")) == ("first", "debounced", None)
    assert queue.find(unique="a").cancel() == "cancelling"
    queue.submit(3, id="second", unique="a")
    assert found(unique="a") == "second"
    assert (queue.find(debounce="a").cancel(), found(debounce="a")) == ("cancelled", None)
    assert "either unique or debounce" in producer.reply("find", unique="a", debounce="a")["error"]


def test_a_pause_can_be_read(app):
    producer = app.producer()

    def pauses():
        return [producer.call("is_paused", **options) for options in ({}, {"key": "a"}, {"key": "b"})]

    for _ in ("before the first start", "after it"):
        assert pauses() == [False, False, False]
        producer.call("pause", key="a")
        assert pauses() == [False, True, False]
        producer.call("pause")
        assert pauses() == [True, True, True]
        producer.call("resume")
        producer.call("resume", key="a")
        app.drain()


def test_a_key_that_is_paused_during_its_job_counts_as_paused(app, db, queue):
    app.drain()
    queue.add(1, key="a")
    db("XTAKE", queue.name, "workers", "ann")
    queue.pause(key="a")
    assert app.producer().call("is_paused", key="a")


def test_all_jobs_of_a_state_are_retried_or_removed(app, db, queue):
    producer = app.producer()
    queue.add_many([NewJob({"fatal": "no"})] * 130)
    queue.submit_many([NewJob({"fatal": "no"})] * 120)
    app.drain(concurrency=50, backoff="1h")
    until(lambda: queue.counts().dead == 250)
    assert producer.call("retry_all", "dead") == 250
    assert (queue.counts().dead, queue.counts().retrying) == (0, 250)
    assert producer.call("remove_all", "retrying") == 250

    queue.schedule("nightly", {}, every="1d")
    for delay in (None, "1h"):
        queue.add_many([NewJob({}, delay=delay)] * 110)
        last = queue.submit_many([NewJob({}, delay=delay)] * 110)[-1]
    assert [producer.call("remove_all", state) for state in ("waiting", "scheduled", "dead")] == [220, 220, 0]
    assert (last.status().state, queue.counts().waiting, queue.counts().scheduled) == ("cancelled", 0, 1)
    assert "one of the states" in producer.reply("remove_all", "running")["error"]


def test_jobs_that_another_group_needs_are_left_with_an_error(app, queue):
    for group in ("workers", "audit"):
        app.drain(group=group)
    queue.add_many([NewJob({})] * 3)
    producer = app.producer()
    assert "0 jobs were changed, and 3 were left; the first because: the group" in (
        producer.reply("remove_all", "waiting")["error"]
    )
    assert "NOGROUP" in producer.reply("remove_all", "waiting", group="misspelt")["error"]
    assert producer.call("remove_all", "waiting", force=True) == 3


def test_removing_all_scheduled_jobs_releases_no_dependent(app, queue):
    app.drain()
    last = queue.submit_many([NewJob({}, delay="1h")] * 550)
    for _ in range(2):
        last = queue.submit_many(NewJob({}, id=f"{each.id}+", after=[each]) for each in last)
    assert app.producer().call("remove_all", "scheduled") == 1650
    assert queue.counts() == Counts(0, 0, 0, 0, 0)


def test_jobs_without_a_record_cause_no_warning_about_their_group(app, queue):
    queue.add({})
    queue.submit({}, group="mail")
    assert "dropped" not in app.drain(group="mail").log
