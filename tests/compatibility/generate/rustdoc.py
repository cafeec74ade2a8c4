"""Reads rustdoc's JSON for a workspace, and writes its types as a user of `plimsoll` and `wal` would."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# An item's kind, and the path of its definition.
Key = tuple[str, str]

# Rustdoc names an item of another crate by its definition, which is often in a private module.
REEXPORTS = [
    (r"^(core|alloc)::", "std::"),
    (r"^std::(io|net|ops|iter|future|collections|num|str|ffi|thread)::.*::", r"std::\1::"),
    (r"^std::(option|result|string|vec|boxed|marker|clone|default|convert)::(?!Infallible)", ""),
    (r"^std::cmp::(?!Ordering)", ""),
    (r"^serde_core::", "serde::"),
    (r"^http::.*::", "axum::http::"),
    (r"^axum::http::(?=InvalidHeaderValue)", "axum::http::header::"),
    (r"^axum_core::response::(.*::)?", "axum::response::"),
    (r"^axum::serve::.*::", "axum::serve::"),
    (r"^(tokio::sync::mpsc|tokio::io|tokio::net|tokio::time|tokio_util::\w+)::.*::", r"\1::"),
    (r"^tokio::runtime::task::join::", "tokio::task::"),
    (r"^tokio::runtime::handle::", "tokio::runtime::"),
    (r"^(bytes|mysql_async|rustls|serde_json|ureq)::.*::", r"\1::"),
    (r"^mysql_common::params::", "mysql_async::"),
    (r"^mysql_common::row::convert::", "mysql_async::prelude::"),
    (r"^rustls::(?=VerifierBuilderError)", "rustls::server::"),
    (r"^rustls_pki_types::", "rustls::pki_types::"),
    (r"^ureq::(?=TlsConfig)", "ureq::tls::"),
    (r"^clap_builder::.*::", "clap::"),
]
ROOTS = ["wal", "plimsoll", "plimsoll_tower"]
# Crates that the tests do not depend on.
NOT_IMPORTED = ("redb::", "schemars::", "object_store::")


class Unnameable(Exception):
    """A type has no public path."""


@dataclass
class Item:
    crate: Json
    json: Json

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    def children(self, ids: list[int]) -> list["Item"]:
        """Leaves out private and hidden items."""
        index = self.crate["index"]
        return [Item(self.crate, index[str(each)]) for each in ids if str(each) in index]


def key(crate: Json, item_id: int | str) -> Key:
    summary = crate["paths"].get(str(item_id))
    return (summary["kind"], "::".join(summary["path"])) if summary else ("", "")


class Workspace:
    def __init__(self, directory: Path) -> None:
        self.items: dict[Key, Item] = {}
        for file in sorted(directory.glob("*.json")):
            crate = json.loads(file.read_text())
            for item_id in crate["index"].keys() & crate["paths"].keys():
                self.items[key(crate, item_id)] = Item(crate, crate["index"][item_id])
        self.public = [found for root in ROOTS for found in self.walk(root, self.items["module", root])]
        self.names: dict[Key, str] = {}
        for path, item in self.public:
            self.names.setdefault(key(item.crate, item.json["id"]), path)

    def members(self, module: Item) -> dict[tuple[str, str], Item]:
        """By name and kind. A module's own items shadow those of a glob import."""
        own, globbed = {}, {}
        for item in module.children(module.inner["items"]):
            if item.kind != "use":
                own[item.json["name"], item.kind] = item
            elif target := self.items.get(key(item.crate, item.inner["id"])):
                if item.inner["is_glob"]:
                    globbed.update(self.members(target))
                else:
                    own[item.inner["name"], target.kind] = target
        return globbed | own

    def walk(self, prefix: str, module: Item) -> Iterator[tuple[str, Item]]:
        for (name, kind), item in sorted(self.members(module).items()):
            yield f"{prefix}::{name}", item
            if kind == "module":
                yield from self.walk(f"{prefix}::{name}", item)


@dataclass
class Printer:
    workspace: Workspace
    crate: Json
    self_type: str = "Self"
    # Written for an elided lifetime.
    elided: str = "'_"

    def path(self, path: Json) -> str:
        found = key(self.crate, path["id"])
        name = self.workspace.names.get(found)
        if name is None:
            name = found[1]
            if not name or name.startswith(("plimsoll", "wal::", *NOT_IMPORTED)):
                raise Unnameable(name)
            for pattern, public in REEXPORTS:
                name = re.sub(pattern, public, name)
        return name + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        match arguments:
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                return f"({', '.join(map(self.type, inputs))}) -> {self.type(output)}"
            case {"angle_bracketed": {"args": plain, "constraints": constraints}} if plain or constraints:
                named = [f"{each['name']} = {self.type(each['binding']['equality'])}" for each in constraints]
                return f"<{', '.join([*map(self.type, plain), *named])}>"
        return ""

    def type(self, node: Json) -> str:
        match node:
            case None:
                return "()"
            case {"generic": "Self"}:
                return self.self_type
            case {"lifetime": "'_"}:
                return self.elided
            case {"generic": name} | {"primitive": name} | {"lifetime": name} | {"const": {"expr": name}}:
                return str(name)
            case {"type": inner}:
                return self.type(inner)
            case {"resolved_path": path}:
                return self.path(path)
            case {"tuple": parts}:
                return f"({', '.join(map(self.type, parts))}{',' * (len(parts) == 1)})"
            case {"slice": inner}:
                return f"[{self.type(inner)}]"
            case {"array": {"type": inner, "len": length}}:
                return f"[{self.type(inner)}; {length}]"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": mutable, "type": inner}}:
                target = f"({self.type(inner)})" if inner.keys() & {"impl_trait", "dyn_trait"} else self.type(inner)
                return f"&{lifetime or self.elided} ".replace("'_ ", "") + "mut " * mutable + target
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                return "dyn " + " + ".join([self.path(each["trait"]) for each in traits] + [lifetime] * bool(lifetime))
            case {"function_pointer": {"sig": {"inputs": inputs, "output": output}}}:
                return f"fn({', '.join(self.type(each) for _, each in inputs)}) -> {self.type(output)}"
            # Rustdoc leaves the trait's arguments out if the source does not name the trait.
            case {"qualified_path": {"name": name, "self_type": {"generic": owner}, "trait": {"path": ""}}} if owner != "Self":
                return f"{owner}::{name}"
            case {"qualified_path": {"name": name, "self_type": owner, "trait": trait}}:
                return f"<{self.type(owner)} as {self.path(trait)}>::{name}"
        raise NotImplementedError(node)

    def bounds(self, bounds: Json) -> str:
        written = []
        for bound in bounds:
            match bound:
                case {"trait_bound": {"trait": trait, "modifier": modifier}}:
                    written.append("?" * (modifier == "maybe") + self.path(trait))
                case {"outlives": lifetime}:
                    written.append(self.type({"lifetime": lifetime}))
                case {"use": captured}:
                    written.append(f"use<{', '.join(self.type({'lifetime': name}) for each in captured for name in each.values())}>")
        return " + ".join(written)

    def generics(self, *lists: Json) -> tuple[list[str], list[str]]:
        """The parameters, lifetimes first, and the predicates of a `where` clause."""
        parameters, predicates = [], []
        for generics in lists:
            for parameter in generics["params"]:
                match parameter["kind"]:
                    case {"type": {"is_synthetic": True}}:
                        continue
                    case {"const": {"type": kind}}:
                        parameters.append(f"const {parameter['name']}: {self.type(kind)}")
                        continue
                    case {"type": {"bounds": bounds}} if bounds:
                        predicates.append(f"{parameter['name']}: {self.bounds(bounds)}")
                parameters.append(parameter["name"])
            for predicate in generics["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    predicates.append(f"{self.type(bound['type'])}: {self.bounds(bound['bounds'])}")
        return sorted(parameters, key=lambda name: not name.startswith("'")), predicates
