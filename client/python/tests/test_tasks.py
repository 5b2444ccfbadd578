"""Defining tasks and workers, and converting arguments. Nothing here connects."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, Field
from weir_queue import Queue
from weir_queue._admission import unknown_delay_ms
from weir_queue._arguments import Arguments


def bill(order: Order, prices: dict[int, Decimal], note: object = None, **ids: UUID) -> None: ...


class Order(BaseModel, strict=True):
    placed_at: datetime = Field(alias="placedAt")


ORDER = Order(placedAt=datetime(2027, 1, 2, tzinfo=UTC))


@pytest.fixture
def queue() -> Iterator[Queue]:
    with Queue("redis://unused.invalid", "q") as opened:
        yield opened


def test_arguments_arrive_as_they_were_given_and_defaults_are_not_stored() -> None:
    arguments, prices, user = Arguments("bill", bill), {7: Decimal("1.10")}, UUID(int=1)
    data = arguments.encode((ORDER, prices), {"user": user})
    assert data == {"order": {"placedAt": "2027-01-02T00:00:00Z"}, "prices": {"7": "1.10"}, "user": str(user)}
    assert arguments.decode(data) == {"order": ORDER, "prices": prices, "user": user}


def test_bad_arguments_fail_in_the_producer(queue: Queue, caplog: pytest.LogCaptureFixture) -> None:
    task = queue.task(bill)
    with pytest.raises(TypeError, match="bill: missing .* 'prices'"):
        task.new_job(ORDER)
    with pytest.raises(ValueError, match="bill: invalid argument 'user'"):
        task.new_job(ORDER, {}, user="ann")
    task.new_job(ORDER, {}, note=UUID(int=1))
    assert "'note' changes" in caplog.text


def test_definitions_that_cannot_work_are_refused(queue: Queue) -> None:
    task = queue.task(bill)
    for define, message in [
        (lambda: queue.task(bill), "already has a task"),
        (lambda: queue.worker(print), "already has a handler"),
        (lambda: queue.task(lambda: None), "has no name"),
        (lambda: queue.task(lambda *rest: None, name="a"), "stored by name"),
        (lambda: queue.middleware(print), "one yield"),
        (lambda: task.options(name="other"), "unknown option"),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            define()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"processes": 0}, "from 1"),
        ({"max_memory_per_child": 500}, "500mb"),
        ({"drop_names": ["a"]}, "needs names"),
    ],
)
def test_bad_options_are_refused(queue: Queue, options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        queue.configure_tasks(**options)


def test_the_delay_of_an_unknown_task_grows_with_its_age(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time", lambda: 1000)
    assert [unknown_delay_ms(f"{at}000-0") for at in (2000, 1000, 960, 0)] == [1000, 1000, 10_000, 60_000]


def test_an_option_of_the_other_method_names_that_method(queue: Queue) -> None:
    task = queue.task(lambda: None, name="sync")
    with pytest.raises(TypeError, match=r"every is .* call schedule\(id"):
        task.options(every="1m").add()
    with pytest.raises(TypeError, match="delay is .* call add"):
        task.options(every="1m", delay="1m").schedule("sync")
