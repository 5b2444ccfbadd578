"""Converts an argument or a result to JSON and back, according to its annotation. It arrives equal, or a warning says so."""

import annotationlib
import inspect
import json
import types
import typing
from collections.abc import Callable
from typing import Any, NamedTuple

from ._connection import log
from ._json import CHANGED

WARNINGS_MAX = 20


class Stored(NamedTuple):
    document: bytes
    repairs: list[Any]
    """See `_repairs`."""


class Codec:
    def __init__(self, title: str, hint: Any) -> None:
        # pydantic is slow to import, and only tasks need it.
        import pydantic

        from . import _repairs

        self.title, self.adapter = title, pydantic.TypeAdapter[Any](hint)
        self.repairs = _repairs.Repairs(self.adapter)
        self.warned: set[str] = set()

    @classmethod
    def of(cls, title: str, annotation: object, function: Callable[..., object]) -> Codec | None:
        """Returns None if the value must be JSON as it is. This evaluates only one annotation of the function."""
        if annotation is inspect.Signature.empty:
            return None
        holder = types.SimpleNamespace(__annotations__={"hint": annotation})
        scope = getattr(inspect.unwrap(function), "__globals__", {})
        hint = typing.get_type_hints(holder, scope, include_extras=True)["hint"]
        return None if hint is Any else cls(title, hint)

    def dump(self, value: object) -> Stored:
        value = self.repairs.keep_choices(value, self.adapter.validate_python(value))
        document = self.adapter.dump_json(value, by_alias=True, round_trip=True)
        # This raises an error for what no reader could load, such as NaN.
        copy = self.adapter.validate_json(document)
        try:
            repairs = list(self.repairs.find(value, copy))
        except Exception:  # noqa: BLE001 - The program's own comparison has failed.
            repairs = CHANGED
        self._warn_of_changes(repairs)
        return Stored(document, repairs)

    def load(self, stored: Stored) -> object:
        # Strict types accept a UUID or a date as a string only from JSON text.
        value = self.adapter.validate_json(stored.document)
        if not stored.repairs:
            return value
        try:
            self._warn_of_changes(stored.repairs)
            return self.repairs.apply(value, stored.repairs)
        except (TypeError, LookupError) as error:
            raise ValueError(f"its repairs are malformed: {error}") from None

    def _warn_of_changes(self, repairs: list[Any]) -> None:
        from ._repairs import SECRET_ADVICE

        changes = {
            "changed": "changes on its way through JSON; check its annotation",
            "secret": f"is a secret, which is not stored; {SECRET_ADVICE}",
            "omitted": "was too large to keep its unset fields and classes; return a reference",
        }
        for path, kind, *_ in repairs:
            if kind not in changes or len(self.warned) >= WARNINGS_MAX:
                continue
            place = "".join("[*]" if isinstance(step, int) else f".{json.dumps(step)[1:-1]:.100}" for step in path)
            if place not in self.warned:
                self.warned.add(place)
                log.warning("%s%s %s", self.title, place and f" at {place}", changes[kind])


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    """An annotation may name a class that is defined later."""
    return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
