"""The server keeps the jobs that a worker cannot run for one that can."""

import time

from programs import once_per_package, until

pytestmark = once_per_package


def test_a_job_is_set_aside_until_a_worker_names_its_task(app, db, queue) -> None:
    app.drain(group="g", names=["old", "new"])
    job = queue.add({}, name="new")
    old = app.worker(options={"group": "g", "names": ["old"]})
    until(lambda: db("XINFO", "ENTRY", app.name, "g", job)["error"] == "UnknownTask: new")
    assert db("XINFO", "ENTRY", app.name, "g", job)["until"] > 1000 * (time.time() + 300)
    queue.add({}, name="old")
    old.wait_for("start")
    assert db("XINFO", "POLICY", app.name, "g")["redelivered"] == 0

    new = app.worker(options={"group": "g", "names": ["new"]})
    new.wait_for("start")
    assert [(event["name"], event["attempt"]) for event in new.events("start")] == [("new", 1)]


def test_a_drain_does_not_wait_for_the_jobs_that_another_worker_has_set_aside(app, db, queue) -> None:
    app.drain(group="g", names=["old", "new"])
    job = queue.add({}, name="new")
    old = app.worker(options={"group": "g", "names": ["old"]})
    until(lambda: db("XINFO", "ENTRY", app.name, "g", job)["error"])
    old.process.terminate()
    old.finish()
    assert app.drain(group="g", names=["old"]).events("start") == []
