"""Pausing, listing, retrying and removing jobs, in each library."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from programs import Program, Programs, once_per_package, until
from weir_queue import Counts, NewJob, Queue

Db = Callable[..., Any]
Row = dict[str, Any]


class Group:
    """A group whose jobs the test takes and settles, so that they stay in the state that it needs."""

    def __init__(self, db: Db, stream: str, name: str = "workers") -> None:
        self.db, self.stream, self.name = db, stream, name
        db("XGROUP", "CREATE", stream, name, 0, "MKSTREAM")
        self.policy("ACKWAIT", "1h", "BACKOFF", "1h", "KEYFIELD", "key", "DEADLETTER", f"{{{stream}}}:dead")

    def policy(self, *words: str) -> None:
        self.db("XGROUP", "POLICY", self.stream, self.name, *words)

    def poll(self, count: int = 1, consumer: str = "test") -> list[Row]:
        return self.db("XTAKE", self.stream, self.name, consumer, "COUNT", count) or []

    def take(self, count: int = 1, consumer: str = "test") -> list[Row]:
        jobs: list[Row] = []
        while len(jobs) < count:
            jobs.extend(until(lambda: self.poll(count - len(jobs), consumer)))
        return jobs

    def settle(self, action: str, count: int = 1) -> None:
        receipts = [job["receipt"] for job in self.take(count)]
        error = [] if action == "DONE" else ["ERROR", "broken"]
        self.db("XSETTLE", self.stream, self.name, action, *error, "RECEIPTS", count, *receipts)

    def kill(self, count: int = 1) -> None:
        self.settle("FATAL", count)
        until(lambda: not self.db("XINFO", "POLICY", self.stream, self.name)["exhausted"])


@pytest.fixture
def workers(db: Db, queue: Queue) -> Group:
    return Group(db, queue.name)


@pytest.fixture
def admin(app: Programs, db: Db, url: str) -> Program:
    """A program with only the permissions that the guide of 0.1.3 names."""
    rules = (
        "+@stream +@transaction +@connection +xtake +xsettle +xschedule +eval +exists +type +del +hget +hset +hexists"
    )
    db("ACL", "SETUSER", app.name, "on", ">secret", f"~{app.name}", f"~{{{app.name}}}:*", *rules.split())
    return app.producer(url=url.replace("//", f"//{app.name}:secret@"))


def listed_ids(admin: Program, state: str, **options: object) -> list[str]:
    jobs: list[Row] = []
    while page := admin.call("jobs", state, after=jobs[-1]["cursor"] if jobs else None, **options):
        assert len(page) <= options.get("limit", 100)
        jobs += page
    return [job["id"] for job in jobs]


def test_a_group_and_a_key_pause_separately(admin: Program, queue: Queue, workers: Group) -> None:
    first, second = queue.add(1, key=0), queue.add(2, key="b")
    admin.call("pause")
    admin.call("pause", key=0)
    assert not workers.poll()
    admin.call("resume")
    assert (workers.take()[0]["id"], workers.poll()) == (second, [])
    admin.call("resume", group="workers", key=0)
    assert workers.take()[0]["id"] == first


@once_per_package
def test_the_first_worker_applies_earlier_pauses_once(admin: Program, app: Programs, db: Db, queue: Queue) -> None:
    admin.call("resume")
    assert "nothing to resume" in admin.log
    for options in ({}, {"key": "é"}, {"key": "b"}, {"group": "wrokers"}):
        admin.call("pause", **options)
    admin.call("resume", key="b")
    assert 'no group "wrokers" yet' in admin.log and not db("XINFO", "GROUPS", queue.name)

    assert "the group is paused" in app.drain().log
    assert [row["key"] for row in db("XINFO", "KEYS", queue.name, "workers")] == ["é"]
    admin.call("resume")
    admin.call("resume", key="é")
    queue.add({}, key="é")
    assert app.drain().summary() == {"done": 1}


def test_an_early_pause_can_end_after_another_client_has_created_the_group(db: Db, queue: Queue) -> None:
    queue.pause()
    db("XGROUP", "CREATE", queue.name, "workers", 0)
    queue.resume()
    queue._stream.prepare_group("workers", {})
    assert not db("XINFO", "FLOW", queue.name, "workers")["paused"]


def test_jobs_in_each_state_are_listed_retried_and_removed(admin: Program, queue: Queue, workers: Group) -> None:
    dead, retrying, running, waiting = queue.add_many(NewJob({"é": n}, key=n, name="mail") for n in range(4))
    delayed = queue.add({"é": 4}, key=4, name="mail", delay="1h", id="2027-01")
    workers.kill()
    workers.settle("FAIL")
    workers.take()
    assert queue.counts() == Counts(1, 1, 1, 1, 1)
    expected = {
        "dead": (dead, 1, "broken", "fatal", False),
        "retrying": (retrying, 1, "broken", None, True),
        "running": (running, 1, None, None, False),
        "waiting": (waiting, 0, None, None, False),
        "scheduled": (delayed, 0, None, None, True),
    }
    for n, (state, details) in enumerate(expected.items()):
        [job] = admin.call("jobs", state)
        assert (job["id"], job["attempts"], job.get("error"), job.get("reason"), bool(job.get("due"))) == details
        assert (job["state"], job["data"], job["key"], job["name"]) == (state, {"é": n}, str(n), "mail")
        assert list(job["fields"]) == ["data", "name", "key"]

    assert [admin.call("retry", each) for each in (running, waiting, "1-1")] == [False] * 3
    assert [admin.call("remove", each) for each in (running, waiting, waiting, delayed)] == [False, True, False, True]
    assert admin.call("retry", dead) and admin.call("retry", retrying)
    assert listed_ids(admin, "retrying") == [dead, retrying]
    again = {job["id"]: (job["attempt"], job["fields"][1]) for job in workers.take(2)}
    assert again == {dead: (1, '{"é":0}'), retrying: (2, '{"é":1}')}
    assert queue.counts() == Counts(0, 3, 0, 0, 0)


@once_per_package
def test_pages_cover_long_queues_once(admin: Program, queue: Queue, workers: Group) -> None:
    ids = queue.add_many(NewJob(n) for n in range(4400))
    workers.kill(1100)
    for consumer in "baab":
        workers.take(275, consumer)
    workers.settle("FAIL", 1100)
    for at, state in enumerate(["dead", "running", "retrying", "waiting"]):
        assert listed_ids(admin, state, limit=1050) == ids[at * 1100 : (at + 1) * 1100]
    assert admin.call("retry", ids[1099]) and admin.call("remove", ids[1098])
    assert queue.counts().dead == 1098


@once_per_package
def test_large_and_foreign_entries_are_listed_before_any_worker_has_run(admin: Program, db: Db, queue: Queue) -> None:
    assert not any(admin.call("jobs", state) for state in vars(queue.counts()))
    assert not admin.call("remove", "1-1") and not db("EXISTS", queue.name)
    ids = queue.add_many([NewJob("x" * 600_000)] * 3) + [db("XADD", queue.name, "*", "data", b"\xff{")]
    jobs = admin.call("jobs", "waiting")
    assert ([job["id"] for job in jobs], jobs[3].get("data")) == (ids, None)
    assert admin.call("remove", ids[0]) and queue.counts().waiting == 3


@once_per_package
def test_delayed_jobs_of_one_millisecond_can_be_removed_while_paging(admin: Program, queue: Queue) -> None:
    ids, seen, after = queue.add_many(NewJob(n, delay="1h") for n in range(1200)), [], None
    while page := admin.call("jobs", "scheduled", limit=450, after=after):
        seen, after = seen + [job["id"] for job in page], page[-1]["cursor"]
        assert admin.call("remove", page[-1])
    assert sorted(seen) == sorted(ids)


@once_per_package
def test_another_group_loses_no_job_without_force(admin: Program, db: Db, queue: Queue, workers: Group) -> None:
    audit = Group(db, queue.name, "audit")
    dead, retrying, waiting = queue.add_many(map(NewJob, range(3)))
    workers.kill()
    audit.kill()
    workers.settle("FAIL")
    assert (listed_ids(admin, "dead"), listed_ids(admin, "dead", group="audit")) == ([dead, dead], [dead])
    assert admin.call("retry", admin.call("jobs", "dead")[1])
    assert admin.call("remove", dead) and admin.call("remove", retrying)
    assert re.search('"audit".*`force`', admin.reply("remove", waiting)["error"])
    assert "`cancel`" in admin.reply("remove", queue.add(3, delay="1h"))["error"]
    assert (queue.counts(), queue.counts("audit")) == (Counts(1, 0, 0, 1, 0), Counts(2, 0, 1, 1, 0))
    assert admin.call("remove", waiting, force=True) and '"audit"' in admin.log
    assert [job["id"] for job in audit.take(2)] == [dead, retrying]


@once_per_package
def test_a_letter_stays_until_its_callback_has_finished(admin: Program, db: Db, queue: Queue, workers: Group) -> None:
    callback, _ = (Group(db, f"{{{queue.name}}}:dead", f"on-dead:{group}") for group in ("workers", "audit"))
    finished, *unfinished = queue.add_many(map(NewJob, range(4)))
    workers.kill(4)
    callback.settle("DONE")
    callback.settle("FAIL")
    callback.take()
    assert admin.call("retry", finished)
    for job in unfinished:
        for method in ("retry", "remove"):
            assert re.search("callback.*`force`", admin.reply(method, job)["error"])
        assert admin.call("retry", job, force=True)
    assert admin.log.count("gets no further attempt") == 3


def test_a_callback_can_remove_its_own_job(app: Programs, queue: Queue) -> None:
    queue.add({"fatal": "declined"})
    assert app.worker("--drain", removes_dead_jobs=True).summary() == {"failed": 1, "done": 1}
    assert queue.counts().dead == 0


@once_per_package
def test_a_retry_releases_the_key_of_a_dead_job_and_a_removal_warns(
    admin: Program, queue: Queue, workers: Group
) -> None:
    workers.policy("ONDEAD", "PAUSE")
    first, second = queue.add(1, key="ann"), queue.add(2, key="ann")
    workers.kill()
    [earlier_death] = admin.call("jobs", "dead")
    assert admin.call("retry", earlier_death)
    workers.kill()
    assert not admin.call("retry", earlier_death)
    assert admin.call("remove", first) and '"ann" stays paused' in admin.log
    admin.call("resume", key="ann")
    assert workers.take()[0]["id"] == second


@once_per_package
def test_jobs_that_get_no_dead_letter_count_as_dead(admin: Program, queue: Queue, workers: Group) -> None:
    with_letter, first, second = queue.add_many(map(NewJob, range(3)))
    workers.kill()
    workers.policy("RESET", "ACKWAIT", "1h")
    workers.settle("FATAL", 2)
    assert (listed_ids(admin, "dead", limit=1), listed_ids(admin, "running")) == ([first, second, with_letter], [])
    assert admin.call("retry", first) and admin.call("remove", second)
    assert queue.counts() == Counts(0, 0, 1, 0, 1)


@once_per_package
def test_a_fatal_job_is_listed_as_dead_without_a_policy(admin: Program, db: Db, queue: Queue) -> None:
    db("XGROUP", "CREATE", queue.name, "workers", 0, "MKSTREAM")
    fatal, failed = queue.add(1), queue.add(2)
    db("XREADGROUP", "GROUP", "workers", "test", "STREAMS", queue.name, ">")
    db("XNACK", queue.name, "workers", "FATAL", "IDS", 1, fatal)
    db("XNACK", queue.name, "workers", "FAIL", "IDS", 1, failed)
    assert (listed_ids(admin, "dead"), listed_ids(admin, "retrying")) == ([fatal], [failed])


@once_per_package
def test_a_job_that_was_queued_again_is_listed(admin: Program, db: Db, queue: Queue, workers: Group) -> None:
    Group(db, queue.name, "audit")
    ids = queue.add_many(map(NewJob, range(4)))
    workers.settle("DONE", 3)
    db("XNACK", queue.name, "workers", "SILENT", "IDS", 1, ids[1], "RETRYCOUNT", 0, "FORCE")
    assert listed_ids(admin, "waiting") == [ids[1], ids[3]]


@once_per_package
def test_mistakes_are_explained(admin: Program, queue: Queue, workers: Group) -> None:
    queue.schedule("sync", 1, every="1h")
    queue.add(2, id="sync", delay="2h")
    for method, arguments, options, message in [
        ("jobs", ["failed"], {}, "one of waiting, running"),
        ("jobs", ["dead"], {"limit": 0}, "from 1 to 10000"),
        ("jobs", ["dead"], {"after": "1-1"}, "`cursor`"),
        ("pause", [], {"key": ""}, "1 to 1000 bytes"),
        ("retry", ["order-7"], {}, "not the entry ID"),
        ("remove", ["1-1"], {"group": "wrokers"}, "no group"),
        ("remove", admin.call("jobs", "scheduled", limit=1), {}, "`unschedule`"),
    ]:
        assert message in admin.reply(method, *arguments, **options)["error"]
    assert queue.counts().scheduled == 2


@pytest.mark.parametrize("rules", [[], ["-xsettle", "-hget"]])
@once_per_package
def test_a_late_cancel_keeps_the_id(admin: Program, db: Db, queue: Queue, rules: list[str]) -> None:
    db("ACL", "SETUSER", queue.name, *rules)
    admin.call("add", 1, delay="0s", id="late")
    until(lambda: db("XLEN", queue.name))
    assert [admin.call(method, "late") for method in ("cancel", "remove")] == [False, False]
    assert not admin.call("cancel", "unknown")
    for job_id in ("late", "unknown"):
        admin.call("add", 2, delay="1h", id=job_id)
    assert listed_ids(admin, "scheduled") == ["unknown"]
    assert admin.call("cancel", "unknown")
    admin.call("add", 3, delay="1h", id="unknown")
    assert queue.counts() == Counts(1, 0, 0, 1, 0)


@once_per_package
def test_an_id_of_any_size_is_unknown_or_names_a_delayed_job(admin: Program, queue: Queue, workers: Group) -> None:
    for job_id in (f"{2**64}-0", f"1-{2**64}", f"{10**30}-0", f"{2**64 - 1}-{2**64 - 1}"):
        assert not admin.call("remove", job_id)
        assert admin.call("remove", queue.add(1, delay="1h", id=job_id))
    assert "is not the entry ID" in admin.reply("retry", f"{2**64}-0")["error"]
    assert "`after` must be" in admin.reply("jobs", "waiting", after=f"{2**64}-0")["error"]
