"""Adding jobs, in each library."""

from programs import entries, once_per_package, until
from weir_queue import NewJob


def test_a_job_is_a_plain_entry_and_an_id_counts_across_languages(app, db, queue):
    producer = app.producer()
    first = producer.call("add", {"text": "é\n😀"}, key=7, name="mail", priority=1, id="é-1")
    assert entries(db, app.name) == [{"data": '{"text":"é\\n😀"}', "name": "mail", "key": "7", "priority": "1"}]
    # The server's default window would have forgotten the id after these.
    ids = producer.call("add_many", [{"data": n, "id": n} for n in range(2500)])
    assert queue.add("again", id="é-1") == first
    assert queue.add_many(NewJob(n, id=n) for n in range(2500)) == ids
    assert [entry["data"] for entry in entries(db, app.name)[1:]] == [str(n) for n in range(2500)]
    assert producer.call("counts", "workers")["waiting"] == 2501
    producer.finish()


def test_delayed_and_recurring_jobs(app, db):
    producer = app.producer()
    for _ in range(2):
        assert producer.call("add", 1, delay="1h", id="x") == "x"
        producer.call("schedule", "x", 2, cron="0 0 29 2 *", timezone="Europe/Berlin")
    timers = db("XSCHEDULE", "LIST", app.name, "WITHREPEAT")
    assert {timer[0]: timer[3] for timer in timers} == {
        "job:x": None,
        "schedule:x": {"cron": "0 0 29 2 *", "tz": "Europe/Berlin"},
    }
    assert [producer.call(method, "x") for method in ("cancel", "cancel", "unschedule")] == [True, False, True]
    producer.call("add", 3, delay="50ms", key="k")
    assert until(lambda: entries(db, app.name)) == [{"data": "3", "key": "k"}]
    producer.call("schedule", "often", 4, every="50ms")
    until(lambda: db("XLEN", app.name) >= 3)
    producer.call("unschedule", "often")


@once_per_package
def test_bad_input_is_explained_and_adds_nothing(app, db):
    producer = app.producer()
    for options, message in [
        ({"delay": 30}, "needs a number and a unit"),
        ({"delay": "30"}, "needs a number and a unit"),
        ({"delay": "366d"}, "to 365d"),
        ({"priority": 0}, "from 1 to 5"),
        ({"id": ""}, "1 to 1000 bytes"),
        ({"key": {}}, "must be a string"),
        ({"jobId": 1}, "unknown option 'jobId'"),
        ({"data": "x" * (9 << 20)}, "8 MiB"),
    ]:
        assert message in producer.reply("add_many", [{"data": 1}, {"data": 2, **options}])["error"]
    assert "either every" in producer.reply("schedule", "x", 1, every="1h", timezone="UTC")["error"]
    assert "ServerError" in producer.reply("schedule", "x", 1, cron="@daily", timezone="Berlin")["error"]
    assert (db("XLEN", app.name), db("XSCHEDULE", "LEN", app.name)) == (0, 0)


@once_per_package
def test_a_deleted_queue_is_set_up_again(app, db):
    producer, worker = app.producer(), app.worker()
    producer.call("add", {})
    worker.wait_for("start")
    db("DEL", app.name)
    producer.call("add", {})
    worker.wait_for("start", 2)
    until(lambda: db("XLEN", app.name) == 0)
    assert db("XINFO", "STREAM", app.name)["idmp-maxsize"] == 10_000
    assert "setting the group up again" in worker.log


def test_trace_context_reaches_a_handler_in_the_other_language(app, language):
    other = "python" if language == "typescript" else "typescript"
    trace = app.producer(tracing=True, language=other).reply("add", {"next": {}})["trace"]
    assert int(trace, 16)
    assert [event["trace"] for event in app.worker(tracing=True).wait_for("start", 2)] == [trace, trace]
