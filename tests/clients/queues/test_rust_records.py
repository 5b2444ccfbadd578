"""The Rust client reads and writes job records in the same format as the other libraries."""

from programs import entries, once_per_package


@once_per_package
def test_rust_continues_a_flow_of_another_library(app, db):
    producer = app.producer()
    producer.call("submit", {"result": {"é": [0]}}, id="first")
    producer.call("submit", {}, id="empty")
    app.drain()
    # A second group keeps the finished entries in the stream.
    db("XGROUP", "CREATE", app.name, "audit", "0")

    options = {"name": "collect", "key": "k", "priority": 1, "allow_failures": True}
    producer.call("submit", {}, id="theirs", after=["first", "empty"], **options)
    producer.call("submit", {"progress": [[1, 2]], "children": [{"result": "é"}, {}]}, id="parent")
    app.worker(language="rust")
    results = [producer.call("job.result", job) for job in ("theirs", "parent", "fan-in")]
    assert results == [[{"é": [0]}, None], None, ["é", None]]
    assert producer.call("job.status", "parent")["progress"] == [1, 2]

    theirs, *_, ours = entries(db, app.name)
    assert ours == theirs
    notes = [record["notes"] for record in db("XJOB", app.name, "NOTES", "IDS", 2, "parent", "fan-in")]
    assert notes == [{"progress": "[1,2]"}, {"name": "collect", "result": '["é",null]'}]
