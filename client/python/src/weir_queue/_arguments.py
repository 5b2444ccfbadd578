"""Converts the arguments of a task to a JSON object, and its result to JSON, and both back."""

import functools
import json
from collections.abc import Callable, Mapping
from typing import Any

from ._codec import Codec, Stored, signature_of
from ._entry import Repairable
from ._json import decode_repairs, encode_data, encode_json


class Arguments:
    def __init__(self, task: str, function: Callable[..., object]) -> None:
        self.task, self.function, self.signature = task, function, signature_of(function)
        self.rest = ""
        """The name of the parameter `**kwargs`, if there is one."""
        for name, parameter in self.signature.parameters.items():
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"{task}: arguments are stored by name, so make {name!r} an ordinary parameter")
            if parameter.kind == parameter.VAR_KEYWORD:
                self.rest = name

    @functools.cached_property
    def codecs(self) -> dict[str, Codec | None]:
        """They are built on first use, because an annotation may name a class that is defined after the task."""
        import pydantic

        codecs = {}
        for name, parameter in signature_of(self.function).parameters.items():
            try:
                codecs[name] = Codec.of(f"{self.task}: the argument {name!r}", parameter.annotation, self.function)
            except NameError as error:
                raise TypeError(
                    f"{self.task}: the type of {name!r} must be in its module at run time: {error}"
                ) from None
            except pydantic.PydanticUserError as error:
                raise TypeError(
                    f"{self.task}: pydantic cannot store the type of {name!r}; pass an id or a model"
                ) from error
        return codecs

    def encode(self, positional: tuple[object, ...], named: Mapping[str, object]) -> dict[str, Any]:
        """Defaults are left out, so a release that lacks a new parameter can run the jobs that do not use it."""
        try:
            values = self.signature.bind(*positional, **named).arguments
        except TypeError as error:
            raise TypeError(f"{self.task}: {error}") from None
        values.update(values.pop(self.rest, {}))
        repairs = {}
        for name, value in values.items():
            if codec := self._codec_of(name):
                document, repairs[name] = self._convert(name, codec.dump, value)
                values[name] = json.loads(document)
        needed = {name: each for name, each in repairs.items() if each}
        return Repairable(values, needed) if needed else values

    def decode(self, data: object, stored_repairs: str | None = None) -> dict[str, Any]:
        repairs = decode_repairs(stored_repairs) if stored_repairs else {}
        if not isinstance(data, dict) or not isinstance(repairs, dict):
            raise TypeError(f"{self.task}: the job's data must be an object of the arguments by name")
        values = dict(data)
        for name, value in data.items():
            if codec := self._codec_of(name):
                values[name] = self._convert(
                    name, codec.load, Stored(json.dumps(value).encode(), repairs.get(name, []))
                )
        return values

    def unknown(self, data: object) -> list[str]:
        if self.rest or not isinstance(data, dict):
            return []
        return [name for name in data if name not in self.signature.parameters]

    def _codec_of(self, name: str) -> Codec | None:
        return self.codecs.get(name if name in self.codecs else self.rest)

    def _convert(self, name: str, convert: Callable[[Any], Any], value: object) -> Any:
        try:
            return convert(value)
        except ValueError as error:
            raise ValueError(f"{self.task}: invalid argument {name!r}: {error}") from None


class Returns:
    def __init__(self, task: str, function: Callable[..., object]) -> None:
        self.task, self.function = task, function

    @functools.cached_property
    def codec(self) -> Codec | None:
        """Without an annotation that pydantic can use, the result must be a JSON value."""
        import pydantic

        try:
            return Codec.of(f"{self.task}: the result", signature_of(self.function).return_annotation, self.function)
        except NameError, pydantic.PydanticUserError:
            return None

    def dump(self, value: object) -> tuple[bytes, bytes | None]:
        if not self.codec:
            return encode_data(self.task, value, "result"), None
        document, repairs = self.codec.dump(value)
        return document, encode_json(repairs) if repairs else None

    def load(self, document: bytes, repairs: bytes | None) -> object:
        return (
            self.codec.load(Stored(document, decode_repairs(repairs or b"[]"))) if self.codec else json.loads(document)
        )
