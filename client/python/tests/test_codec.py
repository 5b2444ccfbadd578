"""An argument or a result arrives equal, or a warning says that it does not. Nothing here connects."""

import dataclasses
import enum
import functools
import json
import random
from collections import deque, namedtuple
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Generic, Literal, NamedTuple, TypedDict, TypeVar
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field, SecretStr, TypeAdapter
from weir_queue._arguments import Arguments, Returns
from weir_queue._entry import encode_fields

Item = TypeVar("Item")


class Patch(BaseModel):
    name: str | None = None
    email: str | None = Field(None, alias="eMail")
    token: UUID = Field(default_factory=uuid4)


class Sent(BaseModel, frozen=True):
    to: str
    tries: int = 1


class Bounced(BaseModel, frozen=True):
    to: str
    tries: int = 1


class Urgent(Sent):
    pager: str = "none"


@dataclasses.dataclass(frozen=True)
class Parcel:
    outcome: Sent | Bounced


class Pair(NamedTuple):
    left: Sent | Bounced
    right: Patch


class Keys(BaseModel):
    keys: list[str] = []
    name: str = ""

    @functools.cached_property
    def count(self):
        return len(self.keys)


def keys(rng):
    value = Keys(keys=["a"] * rng.randrange(2))
    assert value.count < 2
    return value


class Login(BaseModel):
    user: str
    password: SecretStr


def outcome(rng):
    return rng.choice([Sent, Bounced])(to="ann", **rng.choice([{}, {"tries": 1}, {"tries": 2}]))


def patch(rng):
    return Patch(**{name: rng.choice([None, "x"]) for name in rng.sample(["name", "eMail"], rng.randrange(3))})


EXACT = [
    (int, lambda rng: rng.randrange(-(2**70), 2**70)),
    (Decimal, lambda rng: Decimal(rng.randrange(1000)) / 100),
    (datetime, lambda rng: datetime.fromtimestamp(rng.randrange(2**31), UTC)),
    (Patch, patch),
    (Keys, keys),
    (deque[Patch], lambda rng: deque([patch(rng)])),
    (Sent | Bounced, outcome),
    (Parcel, lambda rng: Parcel(outcome(rng))),
    (Pair, lambda rng: Pair(outcome(rng), patch(rng))),
    (set[Sent | Bounced | None], lambda rng: {rng.choice([None, outcome(rng)]) for _ in range(rng.randrange(4))}),
    (frozenset[Parcel], lambda rng: frozenset(Parcel(outcome(rng)) for _ in range(rng.randrange(4)))),
]
LOSSY = [
    (Sent, lambda rng: Urgent(to="ann")),
    (set[tuple[Sent]], lambda rng: {(Sent(to="ann"),)}),
    (set[Sent], lambda rng: {Urgent(to="ann")} if rng.randrange(2) else set()),
    (str | UUID, lambda rng: rng.choice(["x", UUID(int=7)])),
    (object, lambda rng: rng.choice([[1], (1,), {1: 2}, UUID(int=7)])),
    (Login, lambda rng: Login(user="ann", password="hunter2")),
]


def draw_type(rng, leaves, depth):
    """Returns an annotation, and a function that draws its values."""
    if not depth:
        return rng.choice(leaves)
    hint, draw = draw_type(rng, leaves, depth - 1)
    return rng.choice(
        [
            (hint | None, lambda rng: rng.choice([None, draw(rng)])),
            (list[hint], lambda rng: [draw(rng) for _ in range(rng.randrange(3))]),
            (tuple[int, hint], lambda rng: (1, draw(rng))),
            (dict[int, hint], lambda rng: {rng.randrange(9): draw(rng) for _ in range(rng.randrange(3))}),
        ]
    )


def describe(value):
    """Unlike `==`, this tells all classes apart, and shows which fields were set."""
    if isinstance(value, SecretStr):
        return dict(vars(value))
    if isinstance(value, BaseModel):
        return (
            type(value),
            sorted(value.model_fields_set),
            describe([getattr(value, name) for name in type(value).model_fields]),
        )
    if dataclasses.is_dataclass(value):
        return type(value), describe(vars(value))
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(describe, value), key=repr)
    if isinstance(value, list | tuple | deque | dict):
        return type(value), [describe(each) for each in (value.items() if isinstance(value, dict) else value)]
    return type(value), value


def function_of(hint):
    def function(value): ...

    function.__annotations__ = {"value": hint, "return": hint}
    return function


def as_argument(hint, value):
    """The producer and the worker are separate processes, so each has its own codec."""
    words = encode_fields("q", Arguments("t", function_of(hint)).encode((value,), {}), {})
    fields = dict(zip(words[::2], words[1::2], strict=True))
    arrived = Arguments("t", function_of(hint)).decode(json.loads(fields["data"]), fields.get("repairs"))
    return arrived["value"], json.dumps(json.loads(fields["data"])["value"]).encode(), repr(words)


def as_result(hint, value):
    stored = Returns("t", function_of(hint)).dump(value)
    return Returns("t", function_of(hint)).load(*stored), stored[0], repr(stored)


@pytest.mark.parametrize("send", [as_argument, as_result])
@pytest.mark.parametrize("leaves", [EXACT, LOSSY], ids=["exact", "lossy"])
def test_a_value_arrives_equal_or_with_a_warning(send, leaves, caplog):
    for seed in range(150):
        rng = random.Random(seed)
        hint, draw = draw_type(rng, leaves, rng.randrange(4))
        caplog.clear()
        arrived, document, everything = send(hint, value := draw(rng))
        is_equal = describe(arrived) == describe(value)
        assert is_equal != bool(caplog.records) and (is_equal or leaves is LOSSY), (seed, value, arrived)
        assert "hunter2" not in everything
        # Release 0.1.4 stores and reads this document.
        adapter = TypeAdapter(hint)
        released = adapter.dump_json(adapter.validate_python(value), by_alias=True, round_trip=True)
        assert json.loads(document) == json.loads(released)


@pytest.mark.parametrize("send", [as_argument, as_result])
def test_a_secret_that_was_not_stored_cannot_be_used(send, caplog):
    arrived, *_ = send(Login, Login(user="ann", password="hunter2"))
    assert "at .password is a secret" in caplog.text and "***" in repr(arrived)
    with pytest.raises(ValueError, match="was not stored"):
        arrived.password.get_secret_value()


def test_the_repairs_of_a_set_store_no_excluded_member(caplog):
    class Outbox(BaseModel):
        drafts: set[Sent] = Field(set(), exclude=True)

    assert "hunter2" not in as_argument(Outbox, Outbox(drafts={Sent(to="hunter2")}))[2]
    assert "at .drafts changes" in caplog.text


def test_a_job_can_name_only_the_classes_of_its_annotation():
    arguments = Arguments("t", function_of(Sent))
    assert arguments.decode({"value": {"to": "a"}}, '{"value": [[["gone"], "unset", "x"]]}') == {"value": Sent(to="a")}
    for repairs in ('[[[], "class", "Login", {}]]', "[7]", "[[]]", '[[[], "class"]]'):
        with pytest.raises(ValueError, match="invalid argument 'value'"):
            arguments.decode({"value": {"to": "a"}}, f'{{"value": {repairs}}}')


def test_a_result_without_an_annotation_warns_like_an_argument(caplog):
    Returns("t", function_of(Any)).dump({1: "a"})
    assert "result has a key of type int" in caplog.text


Color, Fruit = (enum.StrEnum(name, {"ORANGE": "orange"}) for name in ("Color", "Fruit"))
Low, High = (enum.IntEnum(name, {"ONE": 1}) for name in ("Low", "High"))
Open, Closed = (enum.Enum(name, {"ONE": 1}) for name in ("Open", "Closed"))
Debit, Credit = (namedtuple(name, name.lower()) for name in ("Debit", "Credit"))


class Width(NamedTuple):
    pixels: int


class Height(NamedTuple):
    rows: int


@pytest.mark.parametrize("send", [as_argument, as_result])
@pytest.mark.parametrize(
    ("hint", "values"),
    [
        (Color | Fruit, [Color.ORANGE, Fruit.ORANGE]),
        (str | Color, ["orange", Color.ORANGE]),
        (Color | str, ["orange", Color.ORANGE]),
        (int | Low | High, [1, Low.ONE, High.ONE]),
        (Open | Closed, [Open.ONE, Closed.ONE]),
        (Width | Height, [Width(1), Height(1)]),
        (Debit | Credit | None, [Debit(1), Credit(1), None]),
        (Width | tuple[int] | Debit, [Width(1), Debit(1)]),
        (dict[str, tuple[Debit | Credit, ...]], [{"a": (Credit(1), Debit(1))}]),
        (tuple[Credit, Debit | Credit], [(Credit(1), Credit(2))]),
        (Literal[Color.ORANGE, Fruit.ORANGE], [Color.ORANGE, Fruit.ORANGE]),
        (Literal[Color.ORANGE] | Literal[Fruit.ORANGE], [Color.ORANGE, Fruit.ORANGE]),  # noqa: PYI030
        (Literal[Low.ONE] | High, [Low.ONE, High.ONE]),
    ],
)
def test_enums_and_named_tuples_keep_their_member_of_a_union(send, hint, values, caplog):
    for value in values:
        assert describe(send(hint, value)[0]) == describe(value)
    assert describe(send(list[hint], values)[0]) == describe(values) and not caplog.records


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (set[Color | Fruit], {Fruit.ORANGE}),
        (dict[Color | Fruit, int], {Fruit.ORANGE: 1}),
        (list[Any], [Low.ONE]),
        (set[Literal[Color.ORANGE, Fruit.ORANGE]], {Color.ORANGE}),
        (dict[Literal[Color.ORANGE, Fruit.ORANGE], int], {Color.ORANGE: 1}),
    ],
)
def test_an_enum_member_that_cannot_be_restored_causes_a_warning(hint, value, caplog):
    as_argument(hint, value)
    assert "changes on its way" in caplog.text


def test_a_value_outside_a_union_is_converted_to_its_annotation(caplog) -> None:
    arrived = as_argument(tuple[Debit, Credit, Literal["orange"]], (Credit(1), Credit(1), Color.ORANGE))[0]
    assert list(map(type, arrived)) == [Debit, Credit, str] and not caplog.records


def test_a_union_changes_no_other_position(caplog) -> None:
    class Booking(TypedDict):
        fee: Debit
        amount: Debit | Credit

    arrived = as_argument(Booking, {"amount": Credit(1), "fee": Debit(1)})[0]
    assert (type(arrived["fee"]), type(arrived["amount"])) == (Debit, Credit)
    arrived = as_argument(tuple[float, Width, Low | High, Height | str], (Low.ONE, Height(1), High.ONE, "a"))[0]
    assert list(map(type, arrived)) == [float, Width, High, str] and not caplog.records


def test_a_model_that_asks_for_the_values_of_enums_gets_them(caplog):
    class Paint(BaseModel, use_enum_values=True):
        color: Color = Color.ORANGE

    assert type(as_argument(Paint, Paint())[0].color) is str and not caplog.records


def test_the_repairs_of_a_large_argument_are_compressed():
    """Otherwise they could push a commit that release 0.1.4 accepts over its limit."""
    value = [Sent(to="ann")] * 2000
    arrived, document, everything = as_argument(list[Sent], value)
    assert describe(arrived) == describe(value) and len(everything) < 1.2 * len(document)


def test_a_model_that_asks_for_the_values_of_enums_does_not_affect_other_places(caplog):
    class Paint(BaseModel, use_enum_values=True):
        colors: set[Color] = {Color.ORANGE}

    class Order(BaseModel):
        paint: Paint
        label: str | Color

    arrived = as_argument(Order, Order(paint=Paint(), label=Color.ORANGE))[0]
    assert arrived.label is Color.ORANGE and not caplog.records


def test_a_repair_does_not_change_the_items_of_a_generic_named_tuple(caplog):
    class Since(NamedTuple, Generic[Item]):
        start: Item

    class Until(NamedTuple, Generic[Item]):
        end: Item

    value = Until(datetime(2027, 1, 1, tzinfo=UTC))
    assert as_argument(Since[datetime] | Until[datetime], value)[0] == value
    assert "changes on its way" in caplog.text
