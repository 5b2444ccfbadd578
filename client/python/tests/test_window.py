"""How many jobs a worker takes ahead."""

import pytest
from weir_queue._window import Plan, Window


def take(window: Window, handler_ms: float, slots: int = 1, commit_ms: float = 6) -> Plan:
    window.record_call(handler_ms / 1000, 1)
    window.record_take(plan := window.plan(slots, commit_ms / 1000))
    return plan


@pytest.mark.parametrize(
    ("handler_ms", "slots", "commit_ms", "size"),
    [(0.1, 1, 6, 120), (5, 16, 5, 32), (0.1, 1, 50, 200), (0, 1, 6, 1000), (21, 500, 6, 0)],
)
def test_it_holds_the_work_of_two_commits(handler_ms: float, slots: int, commit_ms: float, size: int) -> None:
    window = Window(has_runs=False)
    assert [take(window, handler_ms, slots, commit_ms) for _ in range(10)][-1].size == size


def test_it_grows_only_with_finished_jobs_and_one_slow_job_empties_it() -> None:
    window = Window(has_runs=False)
    assert window.plan(1, 0.006).size == 0
    assert [take(window, 0.01).size for _ in range(3)] == [8, 24, 56]
    assert window.plan(1, 0.006).size == 56
    assert take(window, 1000).size == 0


def test_a_run_is_as_long_as_one_slot_can_handle() -> None:
    window = Window(has_runs=True)
    assert [take(window, 3, slots=100) for _ in range(10)][-1].run_length == 7
