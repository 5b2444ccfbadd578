"""Encodes a job's data or result, and warns about the values that their reader will not get back as they were."""

import base64
import json
import zlib
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from ._connection import log

CONTAINERS = (dict, frozendict, list, tuple)
CHANGED = [[(), "changed"]]
"""The repairs of a value that differs in ways that are not recorded."""
OMITTED = [[(), "omitted"]]
"""Replaces repairs that are too large to store."""
REPAIRS_BYTES_MAX = 64 << 20
# Keys that differ from job to job would otherwise give endless new paths.
WARNINGS_PER_KIND_MAX = 20

warned: defaultdict[str, set[tuple[str, str]]] = defaultdict(set)


def encode_data(queue: str, data: object, root: str = "data") -> bytes:
    document = encode_json(data)
    for path, change in changes(data, root) if isinstance(data, CONTAINERS) else ():
        if (queue, path) not in warned[change] and len(warned[change]) < WARNINGS_PER_KIND_MAX:
            warned[change].add((queue, path))
            log.warning("%s: %s %s", queue, path, change)
    return document


def encode_json(value: object) -> bytes:
    document = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return document.encode(errors="backslashreplace")


def compress_repairs(repairs: bytes) -> bytes:
    """Returns a JSON string. The repairs of a long list repeat themselves."""
    return b'"%s"' % base64.b64encode(zlib.compress(repairs)) if len(repairs) <= REPAIRS_BYTES_MAX else repairs


def decode_repairs(stored: bytes | str) -> Any:
    if not isinstance(repairs := json.loads(stored), str):
        return repairs
    try:
        return json.loads(zlib.decompressobj().decompress(base64.b64decode(repairs), REPAIRS_BYTES_MAX))
    except zlib.error as error:
        raise ValueError(f"its repairs are malformed: {error}") from None


def changes(data: object, root: str = "data") -> Iterator[tuple[str, str]]:
    """Yields the path and a description of each change. `[*]` stands for any index, or any key that is no string."""
    unvisited = [(root, data)]
    while unvisited:
        path, value = unvisited.pop()
        if isinstance(value, dict | frozendict):
            for key, item in value.items():
                if not (is_text := isinstance(key, str)):
                    yield path, f"has a key of type {type(key).__name__}, which arrives as a string; use string keys"
                if isinstance(item, CONTAINERS):
                    unvisited.append((f"{path}[{key!r:.100}]" if is_text else f"{path}[*]", item))
        elif isinstance(value, CONTAINERS):
            if isinstance(value, tuple):
                yield path, "is a tuple, which arrives as a list; use a list or a dict"
            unvisited += [(f"{path}[*]", item) for item in value if isinstance(item, CONTAINERS)]
