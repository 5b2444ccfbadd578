"""Encoding submissions and results, and testing handlers that use records. Nothing here connects."""

import math
import pickle
import threading
from datetime import UTC, date, datetime
from typing import Any

import pytest
from weir_queue import Fatal, JobFailed, JobNotFound, JobStatus, Queue
from weir_queue._arguments import Returns
from weir_queue._submission import encode_submission
from weir_queue.testing import make_input, make_job

queue, other = Queue("redis://unused.invalid", "q"), Queue("redis://unused.invalid", "other")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"unique": 0, "expires": "1s", "after": None}, "EXPIRE 1000 UNIQUE 0 FIELDS 1 data 1"),
        (
            {"debounce": "d", "delay": datetime.fromtimestamp(2, UTC)},
            "AT 2000 DEBOUNCE d 31536000000 FIELDS 1 data 1",
        ),
        ({"debounce": "d", "delay": "2s"}, "IN 2000 DEBOUNCE d 20000 FIELDS 1 data 1"),
        ({"name": "n", "after": []}, "AFTER 0 NOTE name n FIELDS 2 data 1 name n"),
        (
            {"after": [queue.job("b"), 3], "allow_failures": True},
            "AFTER 2 b 3 FIELDS 4 data 1 priority 2 after 2 allow-failures 1",
        ),
    ],
)
def test_the_format_of_a_submission(options: Any, expected: str) -> None:
    command = encode_submission("q", 1, {"id": "a", **options}).command
    words = [word.decode() if isinstance(word, bytes) else str(word) for word in command]
    assert " ".join(words) == f"XSUBMIT q workers a {expected}"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"after": [other.job("a")]}, "belongs to other"),
        ({"after": iter(["a"])}, "must be a list"),
        ({"after": [], "allow_failures": "no"}, "True or False"),
        ({"allow_failures": True}, "needs after"),
        ({"max_delay": "1s"}, "needs debounce"),
        ({"unique": True}, "must be a string"),
    ],
)
def test_bad_options_are_refused(options: Any, message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        queue.submit(1, **options)


def test_a_result_follows_its_annotation_if_that_is_usable() -> None:
    def typed() -> dict[date, float]: ...
    def opaque() -> threading.Thread | int: ...

    returns, day = Returns("t", typed), date(2027, 1, 2)
    assert returns.load(*returns.dump({day: 1.5})) == {day: 1.5}
    for value in (None, {day: math.nan}):
        with pytest.raises(ValueError, match="validation error"):
            returns.dump(value)
    assert Returns("t", opaque).dump(1) == (b"1", None)


def test_a_missing_result_or_input_is_never_empty() -> None:
    with pytest.raises(JobNotFound, match="no longer kept"):
        _ = JobStatus(id="a", state="done", shrunk=True).result
    job = make_job()
    job.fields["after"] = "2"
    with pytest.raises(Fatal, match="record is gone"):
        _ = job.inputs


def test_a_failure_can_cross_processes() -> None:
    error = JobFailed(make_input(id="a", state="dead", error="Fatal: no\nTraceback"))
    assert str(pickle.loads(pickle.dumps(error))) == "job a is dead: Fatal: no"


def test_a_made_job_records_submissions_and_progress() -> None:
    with make_job(record_id="a", inputs=[make_input(2)]) as job:
        job.progress(job.inputs[0].result)
        handle = job.submit(queue, "page", id="b")
        with pytest.raises(RuntimeError, match="inside a handler"):
            handle.result()
        with pytest.raises(ValueError, match="64 KiB"):
            job.progress("x" * 70_000)
    assert (job.reported, job.submitted) == ([2], [("q", "page", {"id": "b"})])


def test_the_largest_fan_out_fits_with_its_fan_in() -> None:
    job = make_job()
    job.submit(queue, 0, after=[job.submit(queue, number) for number in range(10_000)])
    with pytest.raises(ValueError, match="at most 10001 writes"):
        job.submit(queue, 0)
