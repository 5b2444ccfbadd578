"""Jobs, and the errors that handlers raise."""

import time

import pytest
from weir_queue import Queue, RetryAfter, current_job
from weir_queue._test_job import make_job


@pytest.mark.parametrize("zone", ["EST5", "JST-9"])
@pytest.mark.parametrize(
    "date",
    [
        "Sun, 06 Nov 1994 08:49:37 GMT",
        "Sunday, 06-Nov-94 08:49:37 GMT",
        "Sun Nov  6 08:49:37 1994",
        "Sun, 06 Nov 1994 08:49:37 -0000",
        "Sun, 06 Nov 1994 09:49:37 +0100",
    ],
)
def test_retry_after_dates_do_not_depend_on_the_local_zone(zone: str, date: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", zone)
        patch.setattr(time, "time", lambda: 784111777 - 120)
        time.tzset()
        delay_ms = RetryAfter.from_header(date).delay_ms
    time.tzset()
    assert delay_ms == 120_000


@pytest.mark.parametrize("header", [None, "soon", "-1", "Sun, 06 Nov 99999999999999999999 08:49:37 GMT"])
def test_an_invalid_retry_after_gives_the_default(header: str | None) -> None:
    assert RetryAfter.from_header(header).delay_ms == 30_000


def test_a_made_job_records_its_commit() -> None:
    with make_job({"a": 1}, key=7, attempt=2, is_last_attempt=True) as job:
        current_job().write("INCRBY", "total", 2)
        current_job().add(Queue("redis://unused.invalid", "mail"), "hi", delay="1m")
    assert (job.data, job.key, job.attempt, job.is_last_attempt) == ({"a": 1}, "7", 2, True)
    assert (job.writes, job.added) == ([("INCRBY", "total", 2)], [("mail", "hi", {"delay": "1m"})])
    with pytest.raises(RuntimeError, match="no job is running"):
        current_job()
