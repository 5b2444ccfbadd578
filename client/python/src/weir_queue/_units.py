"""Parses and checks the values of options."""

import math
import re
import time
from collections.abc import Collection, Iterable
from datetime import datetime, timedelta
from typing import TypeAlias

Duration: TypeAlias = str | timedelta
"""A `timedelta`, or a number with a unit: "250ms", "30s", "5m", "1.5h" or "7d"."""

UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
UNITS_BYTES = {"kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30}
DURATION_MS_MAX = 365 * UNITS_MS["d"]
LABEL_BYTES_MAX = 1000
COUNT_MAX = 1_000_000


def milliseconds(option: str, value: Duration, least: int = 0) -> int:
    if isinstance(value, timedelta):
        result = value.total_seconds() * 1000
    elif (match := re.fullmatch(r"(\d+(?:\.\d+)?) ?([a-z]+)", str(value).strip())) and match[2] in UNITS_MS:
        result = float(match[1]) * UNITS_MS[match[2]]
    else:
        raise ValueError(f'{option} needs a number and a unit (ms, s, m, h or d), such as "30s"; got {value!r}')
    if not least <= result <= DURATION_MS_MAX:
        raise ValueError(f"{option} must be from {least}ms to 365d; got {value!r}")
    return round(result)


def due_time(delay: Duration | datetime) -> tuple[list[str | int], int]:
    """Returns the option IN or AT, and the milliseconds from now."""
    if not isinstance(delay, datetime):
        return ["IN", (wait_ms := milliseconds("delay", delay))], wait_ms
    if delay.utcoffset() is None:
        raise ValueError(f"a datetime as delay needs a time zone, as in datetime.now(UTC); got {delay!r}")
    at_ms = max(math.ceil(1000 * delay.timestamp()), 1)
    return ["AT", at_ms], max(at_ms - int(1000 * time.time()), 0)


def size(option: str, value: str) -> int:
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?([kmg])i?b", str(value).strip().lower())
    if not match or not float(match[1]):
        raise ValueError(f'{option} needs a positive number and a unit (kb, mb or gb), such as "500mb"; got {value!r}')
    return round(float(match[1]) * UNITS_BYTES[f"{match[2]}b"])


def rate(option: str, value: str) -> list[int]:
    """Returns the count and the window in milliseconds."""
    if value == "off":
        return [0, 0]
    if not (match := re.fullmatch(r"([1-9]\d*) ?/ ?(.+)", str(value).strip())):
        raise ValueError(f'{option} must be a count per duration, such as "10/1s", or "off"; got {value!r}')
    return [int(match[1]), milliseconds(option, f"1{match[2]}" if match[2] in UNITS_MS else match[2], least=1)]


def integer(option: str, value: int, most: int) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= most:
        raise ValueError(f"{option} must be an integer from 1 to {most}; got {value!r}")
    return int(value)


def flag(option: str, value: bool) -> bool:
    if not isinstance(value, bool):
        raise TypeError(f"{option} must be True or False; got {value!r}")
    return value


def label(option: str, value: str | int) -> str:
    if isinstance(value, bool) or not isinstance(value, str | int):
        raise TypeError(f"{option} must be a string or an integer, not {type(value).__name__}")
    # str() of an enum member would return its name instead of its value.
    encoded = value.encode() if isinstance(value, str) else b"%d" % value
    if not 1 <= len(encoded) <= LABEL_BYTES_MAX:
        raise ValueError(f"{option} must have 1 to {LABEL_BYTES_MAX} bytes")
    return encoded.decode()


def check_names(options: Iterable[str], known: Collection[str]) -> None:
    for option in options:
        if option not in known:
            raise TypeError(f"unknown option {option!r}; the options are {', '.join(known)}")
