"""The commands that add jobs."""

import pytest
from weir_queue._connection import Command
from weir_queue._entry import encode_job, encode_schedule


def shown(command: Command) -> str:
    return " ".join(word.decode() if isinstance(word, bytes) else str(word) for word in command)


def test_an_id_has_the_same_digest_in_every_release_and_language() -> None:
    command = encode_job("q", {"a": "é"}, {"id": "abc", "name": "n", "key": 7, "priority": 1}).command
    expected = 'XADD q NOMKSTREAM IDMP id-b a7816bf8f01cfea414140de5 * data {"a":"é"} name n key 7 priority 1'
    assert shown(command) == expected


def test_only_a_job_outside_a_commit_needs_a_generated_id() -> None:
    assert encode_job("q", 1, {}) != encode_job("q", 1, {})
    assert shown(encode_job("q", 1, {}, in_commit=True).command) == "XADD q * data 1"


def test_delayed_and_recurring_jobs_are_timers() -> None:
    assert shown(encode_job("q", 1, {"id": 0, "delay": "0s"}).command) == "XSCHEDULE ADD q job:0 IN 0 data 1"
    daily = encode_schedule("q", "s", 1, {"cron": "@daily"})
    assert shown(daily) == "XSCHEDULE ADD q schedule:s REPLACE CRON @daily TZ UTC data 1"
    with pytest.raises(ValueError, match="either every"):
        encode_schedule("q", "s", 1, {"cron": "@daily", "every": "1s"})
