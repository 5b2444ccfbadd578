"""Finds and restores what a value loses in JSON: its unset fields, its member of a union, and its secrets.

A *repair* is stored beside the JSON, so readers that do not know it still get the same document. It is a list of a path,
a kind and its arguments. A step of a path is the name of a field, or a position among the items of a container.
"""

import copy
import dataclasses
import functools
import itertools
import json
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from enum import Enum
from typing import Any, TypeAlias

from pydantic import BaseModel, Secret, SecretBytes, SecretStr, TypeAdapter

Path: TypeAlias = tuple[str | int, ...]
Repair: TypeAlias = list[Any]

SECRETS = (Secret, SecretBytes, SecretStr)
SECRET_ADVICE = "pass a reference to it, or give the field a serializer that returns get_secret_value()"


class Repairs:
    def __init__(self, adapter: TypeAdapter[Any]) -> None:
        self.classes = {name_of(each): each for each in classes_in(adapter.core_schema)}
        """A job can name no other class than those in the annotation."""
        self.rivals = {
            pair
            for part in parts_of(adapter.core_schema)
            if part.get("type") in ("union", "literal")
            for pair in itertools.permutations({tuple, *choices_of(part, adapter.core_schema)}, 2)
            if pair[0] is not tuple
        }
        """The pairs of enums or named tuples that are members of the same union or literal, or of one and `tuple`."""
        self.uses_enum_values = False
        """The setting of the model whose fields are being compared."""

    def keep_choices(self, given: Any, valid: Any) -> Any:
        """Validation can replace a value with an equal one of a rival class. This undoes that."""
        if not self.rivals or given is valid:
            return valid
        if (type(given), type(valid)) in self.rivals and given == valid:
            return given
        if isinstance(valid, set | frozenset):
            equals = {each: each for each in valid}
            return type(valid)(self.keep_choices(each, equals[each]) for each in given) if given == valid else valid
        if isinstance(valid, dict):
            if not isinstance(given, dict) or given.keys() != valid.keys():
                return valid
            # Validation puts the items of a TypedDict in the order of its fields.
            keys = {key: key for key in given}
            given = {keys[key]: given[key] for key in valid}
            if type(valid) is dict:
                valid = dict(zip(map(self.keep_choices, given, valid), valid.values(), strict=True))
        items, others = items_of(given), items_of(valid)
        if not items or not others or items.keys() != others.keys():
            return valid
        kept = {step: self.keep_choices(item, others[step]) for step, item in items.items()}
        replaced = {step: item for step, item in kept.items() if item is not others[step]}
        return with_items(valid, replaced) if replaced else valid

    def find(self, sent: Any, got: Any, path: Path = ()) -> Iterator[Repair]:
        """Compares a value with its copy from JSON. The kind "changed" marks what cannot be restored."""
        is_lookalike = type(sent) is not type(got) and self._is_lookalike(sent, got)
        is_other_class = is_lookalike or (type(sent) is not type(got) and is_record(got))
        if is_other_class and self.classes.get(name_of(type(sent))) is type(sent):
            restored = adapter_of(self.classes[name_of(type(sent))]).validate_json(stored := dump_record(sent))
            # The class of a generic named tuple lacks the types of its items, which matter more.
            if not is_lookalike or restored == sent:
                got = restored
                yield [path, "class", name_of(type(sent)), json.loads(stored)]
        if type(sent) is not type(got) and (is_lookalike or is_record(sent) or sent != got):
            yield [path, "changed"]
        elif isinstance(sent, set | frozenset):
            if sent != got or self._differ_in_members(sent, got):
                members = self._store_members(sent, got)
                yield [path, "members", *members] if members else [path, "changed"]
        elif (items := items_of(sent)) is None:
            if sent != got:
                yield [path, "secret" if isinstance(sent, SECRETS) else "changed"]
        elif (others := items_of(got) or {}).keys() != items.keys():
            yield [path, "changed"]
        else:
            if differs_beside_items(sent, got):
                yield [path, "changed"]
            if isinstance(sent, BaseModel) and (unset := got.model_fields_set - sent.model_fields_set):
                yield [path, "unset", *sorted(unset)]
            inner = self._inside(sent)
            for step, item in items.items():
                other = others[step]
                if type(item) not in (str, int, bool) or type(item) is not type(other) or item != other:
                    yield from inner.find(item, other, (*path, step))
            if isinstance(sent, dict) and any(map(self._differ_in_class, sent, got)):
                yield [path, "changed"]

    def _inside(self, value: Any) -> Repairs:
        """Containers and plain dataclasses follow the setting of the model that holds them."""
        config = value.model_config if isinstance(value, BaseModel) else getattr(value, "__pydantic_config__", None)
        if config is None or bool(config.get("use_enum_values")) == self.uses_enum_values:
            return self
        inner = copy.copy(self)
        inner.uses_enum_values = not self.uses_enum_values
        return inner

    def _is_lookalike(self, sent: Any, got: Any) -> bool:
        """Enum members and named tuples of different classes can have the same JSON, and even compare equal."""
        if isinstance(sent, Enum) and isinstance(got, Enum):
            return bool(sent.value == got.value)
        if isinstance(sent, Enum) or isinstance(got, Enum):
            # With that setting, a model asks for the plain value.
            return not self.uses_enum_values and bool(sent == got)
        return (is_named_tuple(type(sent)) or is_named_tuple(type(got))) and bool(sent == got)

    def _differ_in_class(self, sent: Any, got: Any) -> bool:
        return type(sent) is not type(got) and self._is_lookalike(sent, got)

    def _differ_in_members(self, sent: Iterable[Any], got: Iterable[Any]) -> bool:
        equals = {each: each for each in got}
        return any(any(self.find(each, equals[each])) for each in sent)

    def _store_members(self, sent: AbstractSet[Any], got: AbstractSet[Any]) -> list[Any] | None:
        """The members of a set have no position, so each model or dataclass is stored again, with its class and repairs.

        Returns None unless that restores the set.
        """
        records, copies = ({each for each in members if is_record(each)} for members in (sent, got))
        if sent - records != got - copies or self._differ_in_members(sent - records, got - copies):
            return None
        # A serializer may have kept something out of the job.
        if not records <= copies and set(map(dump_record, records)) != set(map(dump_record, copies)):
            return None
        members = []
        for record in records:
            if self.classes.get(name := name_of(type(record))) is not type(record):
                return None
            document = dump_record(record)
            repairs = list(self.find(record, adapter_of(self.classes[name]).validate_json(document)))
            if any(kind in ("changed", "secret") for _, kind, *_ in repairs):
                return None
            members.append([name, json.loads(document), repairs])
        return members

    def apply(self, value: Any, repairs: list[Repair], depth: int = 0) -> Any:
        """A value's own repairs precede those of its items."""
        inner: dict[str | int, list[Repair]] = {}
        for repair in repairs:
            if len(repair[0]) == depth:
                value = self._restore(value, repair[1], repair[2:])
            else:
                inner.setdefault(repair[0][depth], []).append(repair)
        items = (items_of(value) or {}) if inner else {}
        # Another release of the program may lack a field.
        repaired = {step: self.apply(items[step], each, depth + 1) for step, each in inner.items() if step in items}
        replaced = {step: item for step, item in repaired.items() if item is not items[step]}
        return with_items(value, replaced) if replaced else value

    def _restore(self, value: Any, kind: str, arguments: list[Any]) -> Any:
        if kind == "class":
            if arguments[0] not in self.classes:
                raise ValueError(f"it holds a {arguments[0]}, which the annotation lacks")
            return adapter_of(self.classes[arguments[0]]).validate_json(json.dumps(arguments[1]))
        if kind == "members" and isinstance(value, set | frozenset):
            records = [self.apply(self._restore(None, "class", member), member[2]) for member in arguments]
            return type(value)([*records, *(each for each in value if not is_record(each))])
        if kind == "unset" and isinstance(value, BaseModel):
            value.model_fields_set.difference_update(arguments)
        if kind == "secret" and isinstance(value, SECRETS):
            vars(value)["get_secret_value"] = Withheld(value.get_secret_value())
        return value


@dataclasses.dataclass
class Withheld:
    """Replaces the method of a secret that has arrived as asterisks."""

    mask: object

    def __call__(self) -> Any:
        # Printing and comparing the secret call this too, and must keep working.
        if sys._getframe(1).f_globals.get("__name__") == "pydantic.types":
            return self.mask
        raise ValueError(f"this secret was not stored with the job; {SECRET_ADVICE}")


@functools.cache
def adapter_of(record: Any) -> TypeAdapter[Any]:
    return TypeAdapter(record)


def dump_record(record: Any) -> bytes:
    return adapter_of(record.__class__).dump_json(record, by_alias=True, round_trip=True)


def name_of(record: type) -> str:
    """The module is left out, because it is `__main__` in only some processes."""
    return record.__qualname__


def parts_of(schema: object) -> Iterator[dict[str, Any]]:
    if isinstance(schema, dict):
        yield schema
        schema = [value for name, value in schema.items() if name != "default" or isinstance(value, dict)]
    if isinstance(schema, list | tuple):
        for each in schema:
            yield from parts_of(each)


def classes_in(schema: object) -> Iterator[type]:
    for part in parts_of(schema):
        if part.get("type") in ("model", "dataclass", "enum", "named-tuple") and isinstance(part.get("cls"), type):
            yield part["cls"]
        elif part.get("type") == "call" and is_named_tuple(part.get("function")):
            yield part["function"]
        elif part.get("type") == "literal":
            yield from (type(each) for each in part.get("expected", ()) if isinstance(each, Enum))


def choices_of(choice: dict[str, Any], schema: object) -> Iterator[type]:
    """A class that the annotation names twice is defined elsewhere in the schema."""
    names = [part["schema_ref"] for part in parts_of(choice) if part.get("type") == "definition-ref"]
    definitions = [part for part in parts_of(schema) if part.get("ref") in names] if names else []
    return (each for each in classes_in([choice, definitions]) if issubclass(each, Enum | tuple))


def is_record(value: object) -> bool:
    return isinstance(value, BaseModel) or (dataclasses.is_dataclass(value) and not isinstance(value, type))


def is_named_tuple(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields")


def items_of(value: Any) -> dict[Any, Any] | None:
    """Returns the parts of a value by their step, or None if it has none."""
    if isinstance(value, list | tuple | deque | dict):
        return dict(enumerate(value.values() if isinstance(value, dict) else value))
    if isinstance(value, BaseModel):
        declared = {name: item for name, item in vars(value).items() if name in type(value).model_fields}
        return declared | (value.__pydantic_extra__ or {})
    return (
        {each.name: getattr(value, each.name, None) for each in dataclasses.fields(value)} if is_record(value) else None
    )


def differs_beside_items(sent: Any, got: Any) -> bool:
    if isinstance(sent, BaseModel):
        return bool(sent.__pydantic_private__ != got.__pydantic_private__)
    return isinstance(sent, dict) and list(sent) != list(got)


def with_items(value: Any, replaced: dict[Any, Any]) -> Any:
    if isinstance(value, tuple):
        return getattr(value, "_make", tuple)(replaced.get(index, item) for index, item in enumerate(value))
    keys = list(value) if isinstance(value, dict) else None
    for step, item in replaced.items():
        if isinstance(step, str) and step in (extra := getattr(value, "__pydantic_extra__", None) or {}):
            extra[step] = item
        elif isinstance(step, str):
            # This works for frozen classes, and does not mark the field as set.
            object.__setattr__(value, step, item)
        else:
            value[keys[step] if keys else step] = item
    return value
