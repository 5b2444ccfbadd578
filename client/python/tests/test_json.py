"""Values that JSON changes."""

import json
from collections import Counter, OrderedDict

import pytest
from weir_queue._json import WARNINGS_PER_KIND_MAX, encode_data, warned


@pytest.fixture(autouse=True)
def forget_warnings() -> None:
    warned.clear()


@pytest.mark.parametrize(
    ("value", "change"),
    [
        ({7: 2, 8: 3}, "has a key of type int"),
        ({None: 1}, "has a key of type NoneType"),
        ({True: 1}, "has a key of type bool"),
        (Counter([1.5]), "has a key of type float"),
        ((1, 2), "is a tuple"),
    ],
)
def test_a_change_is_reported_once_with_its_path(value: object, change: str, caplog: pytest.LogCaptureFixture) -> None:
    data = {"order": {"items": [{}, value, value]}}
    for _ in range(2):
        assert encode_data("q", data).decode() == json.dumps(data, separators=(",", ":"))
    assert [message.split(",")[0] for message in caplog.messages] == [f"q: data['order']['items'][*] {change}"]


def test_changes_within_a_frozendict_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    encode_data("q", frozendict({1: (2,)}))
    assert len(caplog.messages) == 2


def test_ordinary_values_cause_no_warning(caplog: pytest.LogCaptureFixture) -> None:
    data = OrderedDict(a=[1, 2.5, None, True, "\ud800", {"7": []}])
    assert json.loads(encode_data("q", data)) == data
    assert not caplog.messages


def test_endless_new_paths_neither_flood_the_log_nor_hide_another_kind(caplog: pytest.LogCaptureFixture) -> None:
    encode_data("q", {str(key): () for key in range(100)})
    encode_data("q", {7: 2})
    assert len(caplog.messages) == WARNINGS_PER_KIND_MAX + 1


@pytest.mark.parametrize("value", [float("nan"), b"a", {1}, {(1, 2): 3}])
def test_other_values_are_refused(value: object) -> None:
    with pytest.raises((TypeError, ValueError)):
        encode_data("q", [value])
