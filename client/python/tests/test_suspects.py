"""The rules by which the workers of a process take turns with suspects."""

from threading import Event

import pytest
from weir_queue._attempt import Attempt
from weir_queue._suspects import Gate
from weir_queue._test_job import make_job


def suspect(is_last: bool = False, together: int = 1) -> Attempt:
    job = make_job(is_last_attempt=is_last)
    job._reply["together"] = together
    return Attempt(job, b"", 30, 0)


@pytest.mark.parametrize("first_is_last", [False, True])
@pytest.mark.parametrize("second_is_last", [False, True])
def test_a_long_suspect_gets_company_unless_either_could_die(first_is_last: bool, second_is_last: bool) -> None:
    now = 0.0
    gate = Gate(lambda: now)
    assert gate.enter(suspect(first_is_last))
    now = 4.9
    assert not gate.reserve(Event()) and not gate.enter(suspect())
    now = 5
    assert gate.enter(suspect(second_is_last)) == (not first_is_last and not second_is_last)


def test_workers_take_turns_and_a_busy_one_loses_its_place() -> None:
    now = 0.0
    gate, first, second, attempt = Gate(lambda: now), Event(), Event(), suspect()
    assert gate.reserve(first) and not gate.reserve(second)
    assert gate.enter(attempt)
    gate.unreserve()
    assert not second.is_set()
    gate.leave(attempt)
    assert second.is_set() and not gate.reserve(first)
    now = 1
    assert gate.reserve(first)


def test_joint_retries_run_within_the_lowest_limit_and_then_give_way_to_a_refused_suspect() -> None:
    gate, worker, wide, narrow = Gate(lambda: 0), Event(), suspect(is_last=True, together=100), suspect(together=3)
    for attempt, room in ((wide, 99), (narrow, 1)):
        assert gate.enter(attempt) and gate.reserve(worker) == room
        gate.unreserve()
    assert not gate.enter(suspect()) and not gate.reserve(worker)
    gate.leave(wide)
    gate.leave(narrow)
    assert gate.reserve(worker) == 1
