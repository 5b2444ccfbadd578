"""Generates a Rust program that uses every public item in rustdoc's JSON, so that the compiler checks compatibility.

The program imports each path, calls each function, reads each field, variant and constant with its released type, and
requires the common traits of each type. Type parameters and uncommon third-party types are written as `_`, so they are
not compared. Neither are lifetimes, or additions to structs, enums and traits.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# "Type annotations needed", which a `_` in place of a type parameter causes.
INFERENCE_ERRORS = {"E0282", "E0283", "E0284", "E0790"}
PRELUDE = "#![allow(warnings)] extern crate alloc; fn any<T>() -> T { loop {} }"
# Rustdoc gives the path of an item's definition, which may be private. These have a known public path.
PUBLIC_MODULES = {
    *(f"core::{name}" for name in ("clone", "cmp", "default", "error", "fmt", "hash", "option", "result", "time")),
    *("alloc::boxed", "alloc::string", "alloc::sync", "alloc::vec", "std::path", "anyhow"),
}
PUBLIC_PATHS = {
    **{f"core::marker::{name}": name for name in ("Copy", "Send", "Sync")},
    "alloc::collections::btree::map::BTreeMap": "std::collections::BTreeMap",
    "alloc::collections::btree::set::BTreeSet": "std::collections::BTreeSet",
    "bytes::bytes::Bytes": "bytes::Bytes",
    "core::convert::From": "From",
    "core::str::traits::FromStr": "std::str::FromStr",
    "serde_core::ser::Serialize": "serde::Serialize",
    "std::io::error::Error": "std::io::Error",
    "std::io::error::Result": "std::io::Result",
}
# Traits that were already lost between f36dcb2 and 38faaf11.
KNOWN_LOSSES = {("weir_stream::Restore", "Sync")}

Json = Any


def tagged(value: Json) -> tuple[str, Json]:
    """Splits a serialized Rust enum into its variant and content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def definition(crate: Json, item_id: int | str) -> str:
    return "::".join(crate["paths"].get(str(item_id), {}).get("path", []))


class Probe:
    def __init__(self, documents: list[Path]) -> None:
        crates = {document.stem: json.loads(document.read_text()) for document in documents}
        self.modules = {
            definition(crate, item_id): (crate, item)
            for crate in crates.values()
            for item_id, item in crate["index"].items()
            if "module" in item["inner"]
        }
        self.exports = [export for name in crates for export in self.walk(*self.modules[name], name)]
        self.public = PUBLIC_PATHS | {definition(crate, item["id"]): path for path, crate, item in self.exports if item}

    def walk(self, crate: Json, module: Json, prefix: str) -> Iterator[tuple[str, Json, Json]]:
        """Yields each public path below a module with its crate and item. Re-exports of other crates have no item."""
        for item_id in module["inner"]["module"]["items"]:
            owner, item = crate, crate["index"][str(item_id)]
            path = f"{prefix}::{item['name']}"
            if use := item["inner"].get("use"):
                path = prefix if use["is_glob"] else f"{prefix}::{use['name']}"
                if not (item := crate["index"].get(str(use["id"]))):
                    owner, item = self.modules.get(definition(crate, use["id"]) or "?", (crate, None))
            yield path, owner, item
            if item and "module" in item["inner"]:
                yield from self.walk(owner, item, path)

    def lines(self) -> list[str]:
        bodies = [f"use {path} as _;" for path, _, _ in self.exports]
        for path, crate, item in self.exports:
            if item:
                bodies += Uses(crate, self.public).of_item(path, item)
        return [PRELUDE, *(f"async fn f{n}() {{ {body} }}" for n, body in enumerate(dict.fromkeys(bodies)))]


class Uses:
    """Writes statements that use one exported item and its members."""

    def __init__(self, crate: Json, public: dict[str, str]) -> None:
        self.crate, self.public = crate, public
        self.self_type = "_"

    def items(self, ids: list[int | None]) -> list[Json]:
        return [self.crate["index"][str(item_id)] for item_id in ids if item_id is not None]

    def named(self, path: Json) -> str:
        defined = definition(self.crate, path["id"])
        name = defined if defined.rpartition("::")[0] in PUBLIC_MODULES else self.public.get(defined)
        if not defined or not name:
            return "_"
        given = (path["args"] or {}).get("angle_bracketed", {}).get("args", [])
        arguments = [self.type(one["type"]) if "type" in one else "_" for one in given if "lifetime" not in one]
        return f"{name}<{', '.join(arguments)}>" if arguments else name

    def type(self, value: Json) -> str:
        match tagged(value or {"tuple": []}):
            case "resolved_path", path:
                return self.named(path)
            case "primitive", name if name != "never":
                return str(name)
            case "generic", "Self":
                return self.self_type
            case "borrowed_ref", reference:
                return ("&mut " if reference["is_mutable"] else "&") + self.type(reference["type"])
            case "tuple", parts:
                return "(" + "".join(f"{self.type(part)}, " for part in parts) + ")"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len'] if array['len'].isdecimal() else '_'}]"
        return "_"

    def of_item(self, path: str, item: Json) -> Iterator[str]:
        kind, inner = tagged(item["inner"])
        if kind == "function":
            arguments = ", ".join(f"any::<{self.type(value)}>()" for _, value in inner["sig"]["inputs"])
            call = f"{path}({arguments})" + (".await" if inner["header"]["is_async"] else "")
            yield f"let _: {self.type(inner['sig']['output'])} = {call};"
        elif kind in ("constant", "assoc_const", "static"):
            # A table such as `Bug::ALL` may grow.
            value_type = re.sub(r"; \d+]$", "; _]", self.type(inner["type"]))
            yield f"let _: &{value_type} = &{path};"
        elif kind in ("struct", "variant"):
            shape, content = tagged(inner["kind"])
            yield f"if let {path} {{ .. }} = any() {{}}"
            for field in self.items(content if shape == "tuple" else content["fields"] if content else []):
                field_type = self.type(field["inner"]["struct_field"])
                yield f"if let {path} {{ {field['name']}: ref x, .. }} = any() {{ let _: &{field_type} = x; }}"
        elif kind in ("enum", "trait"):
            for member in self.items(inner["variants" if kind == "enum" else "items"]):
                yield from self.of_item(f"{path}::{member['name']}", member)
        if kind in ("struct", "enum"):
            for block in self.items(inner["impls"]):
                yield from self.of_impl(block["inner"]["impl"])

    def of_impl(self, block: Json) -> Iterator[str]:
        self.self_type = self.type(block["for"])
        if not block["trait"]:
            for member in self.items(block["items"]):
                yield from self.of_item(f"<{self.self_type}>::{member['name']}", member)
        elif not block["blanket_impl"] and not block["is_negative"]:
            bound = self.named(block["trait"])
            if (self.self_type, bound) in KNOWN_LOSSES:
                return
            # A bound can have neither a placeholder nor an elided lifetime.
            if not re.search(r"\b_\b|&", bound) and not block["generics"]["params"]:
                yield f"fn implements<T: ?Sized + {bound}>() {{}} implements::<{self.self_type}>();"
