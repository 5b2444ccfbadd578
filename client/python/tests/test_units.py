"""Durations, rates, integers and labels."""

from datetime import timedelta
from enum import Enum
from typing import Any

import pytest
from weir_queue._units import check_names, integer, label, milliseconds, rate


def test_durations() -> None:
    texts = ["0s", "250ms", " 30 s ", "5min", "1.5h", "365d"]
    assert [milliseconds("delay", text) for text in texts] == [0, 250, 30_000, 300_000, 5_400_000, 31_536e6]
    assert milliseconds("delay", timedelta(minutes=1)) == 60_000


@pytest.mark.parametrize("value", [30, "30", "-1s", "1w", "1h30m", None, "999ms", "366d", timedelta(seconds=-1)])
def test_a_bad_duration_names_its_option(value: Any) -> None:
    with pytest.raises(ValueError, match="^lease "):
        milliseconds("lease", value, least=1000)


def test_rates() -> None:
    assert [rate("rate", text) for text in ("10/2s", "5/m", "off")] == [[10, 2000], [5, 60_000], [0, 0]]
    for text in ("10", "0/1s", "1/0s", "1.5/s"):
        with pytest.raises(ValueError, match="^rate "):
            rate("rate", text)


@pytest.mark.parametrize("value", [0, 6, 1.0, "1", True])
def test_bad_integers(value: Any) -> None:
    with pytest.raises(ValueError, match="from 1 to 5"):
        integer("priority", value, 5)


def test_labels_are_values_measured_in_bytes() -> None:
    class Kind(str, Enum):
        MAIL = "mail"

    assert [label("key", value) for value in (0, Kind.MAIL, "é" * 500)] == ["0", "mail", "é" * 500]
    for value in ("", "é" * 501):
        with pytest.raises(ValueError, match="1 to 1000 bytes"):
            label("key", value)


def test_an_unknown_option_lists_the_known_ones() -> None:
    with pytest.raises(TypeError, match="'job_id'; the options are id, key"):
        check_names(["job_id"], ["id", "key"])
