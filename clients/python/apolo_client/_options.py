"""Checks arguments before they are sent. Some wrong values would end the connection."""

from __future__ import annotations

import math
import numbers
import reprlib
from decimal import Decimal
from typing import Any, overload

from ._errors import ApoloError

# The highest count and time that every node and client can read.
COUNT_MAX = 2**32 - 1
MILLIS_MAX = 2**53 - 1


def wrong(name: str, wanted: str, value: Any) -> ApoloError:
    return ApoloError("malformed", f"`{name}` must be {wanted}, not {reprlib.repr(value)}")


@overload
def millis(name: str, seconds: float) -> int: ...
@overload
def millis(name: str, seconds: None) -> None: ...
def millis(name: str, seconds: Any) -> int | None:
    """A time in whole milliseconds. Times are often computed, so a negative one is 0."""
    if seconds is None:
        return None
    time: Any = seconds
    is_number = isinstance(seconds, (numbers.Real, Decimal)) and not isinstance(seconds, bool)
    if not is_number or abs(time) * 1000 > MILLIS_MAX or math.isnan(time):
        raise wrong(name, "a number of seconds", seconds)
    return max(0, int(round(time * 1000)))


def count(name: str, value: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= COUNT_MAX:
        raise wrong(name, "a whole number from 0 on", value)
    return int(value)


def flag(name: str, value: bool) -> bool:
    if not isinstance(value, bool):
        raise wrong(name, "True or False", value)
    return value


def text(name: str, value: str) -> str:
    if not isinstance(value, str) or value.encode(errors="replace").decode() != value:
        raise wrong(name, "a string of whole characters", value)
    return value


def snowflake(name: str, value: int | str) -> str:
    digits = str(value)
    if not (digits.isascii() and digits.isdigit()):
        raise wrong(name, "an id", value)
    return digits
