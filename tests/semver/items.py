"""Prints what programs can rely on in a crate, one property a line. A compatible version prints the same lines, and more.

The arguments are files of rustdoc's JSON: the crate itself, then those from which it exports items or uses types.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# A crate, and one of its items.
Found = tuple[Json, Json]

# Programs cannot name these on stable Rust.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone"}


def members(crate: Json, ids: list[int | None]) -> list[Json]:
    return [crate["index"][str(one)] for one in ids if str(one) in crate["index"]]


class Surface:
    def __init__(self, crates: list[Json]) -> None:
        self.defined = {
            (summary["kind"], *summary["path"]): (crate, crate["index"][key])
            for crate in crates
            for key, summary in crate["paths"].items()
            if summary["crate_id"] == 0 and key in crate["index"]
        }
        self.root = (crates[0], crates[0]["index"][str(crates[0]["root"])])
        # The types in signatures. Programs use them even if they are not exported.
        self.mentioned: list[tuple[str, Found]] = []
        self.described: set[int] = set()
        # The line and the target of each `From` whose target was not described before.
        self.conversions: list[tuple[str, Json]] = []
        # The parameters of the current type that have a default. Programs need not name them, so they count as that default.
        self.defaults: Json = {}

    def lines(self) -> Iterator[str]:
        yield from self.describe(self.root[1]["name"], *self.root)
        exported = set(self.described)
        while self.mentioned:
            name, (crate, item) = self.mentioned.pop()
            is_foreign = crate is not self.root[0]
            if id(item) not in self.described or (is_foreign and id(item) in exported):
                # Also if it is exported, because an earlier version may only have mentioned it.
                exported.discard(id(item))
                yield from self.describe(name, crate, item)
        # Programs can only use a conversion if a signature has its target.
        yield from (line for line, target in self.conversions if id(target) in self.described)

    def find(self, crate: Json, key: int) -> Found | None:
        if summary := crate["paths"].get(str(key)):
            return self.defined.get((summary["kind"], *summary["path"]))
        return next(((crate, item) for item in members(crate, [key])), None)

    def has_default(self, node: Any) -> bool:
        """Whether an item of a list declares, bounds or passes such a parameter."""
        match node:
            case {"name": name} | {"type": {"generic": name}} | {"bound_predicate": {"type": {"generic": name}}}:
                return name in self.defaults
        return False

    def text(self, crate: Json, node: Any) -> str:
        """A type or a bound, without IDs and without the modules in which types are defined."""
        if isinstance(node, list):
            return ", ".join(self.text(crate, one) for one in node if not self.has_default(one))
        if not isinstance(node, dict):
            return str(node)
        if node.get("generic") in self.defaults:
            return self.text(crate, self.defaults[node["generic"]])
        if "id" in node:
            path = crate["paths"].get(str(node["id"]), {"path": ["", node["path"]]})["path"]
            name = f"{path[0]}::{path[-1]}"
            if found := self.find(crate, node["id"]):
                self.mentioned.append((name, found))
            arguments = self.text(crate, node["args"] or "")
            return f"{name}<{arguments}>" if arguments else name
        wrappers = ("resolved_path", "primitive", "generic", "type", "angle_bracketed", "args")
        parts = ((key, self.text(crate, value)) for key, value in node.items() if value or key == "tuple")
        return " ".join(text if key in wrappers else f"{key}({text})" for key, text in parts if text or key == "tuple")

    def describe(self, path: str, crate: Json, item: Json) -> Iterator[str]:
        self.described.add(id(item))
        [(kind, inner)] = item["inner"].items()
        outer = self.defaults
        if kind in ("struct", "enum"):
            parameters = ((one["name"], one["kind"].get("type", {}).get("default")) for one in inner["generics"]["params"])
            self.defaults = {name: default for name, default in parameters if default}
        yield f"{path} is a {kind} {self.text(crate, inner.get('generics', ''))}".rstrip()
        is_closed = "non_exhaustive" not in item["attrs"]
        children: list[Json] = []
        match kind:
            case "module":
                yield from self.module(path, crate, inner["items"])
            case "function":
                header = {key: inner["header"][key] for key in ("is_async", "is_unsafe")}
                inputs = [["self", given] if name == "self" else given for name, given in inner["sig"]["inputs"]]
                yield f"{path} has {self.text(crate, header | {'inputs': inputs, 'output': inner['sig']['output']})}"
                if inner["header"]["is_const"]:
                    yield f"{path} is const"
            case "struct" | "variant":
                shape = inner["kind"]
                fields: Any
                [(form, fields)] = shape.items() if isinstance(shape, dict) else [("unit", [])]
                has_private = fields["has_stripped_fields"] if isinstance(fields, dict) else None in fields
                children = members(crate, fields["fields"] if isinstance(fields, dict) else fields)
                if is_closed and not has_private:
                    yield f"{path} ({form}) has only the fields {sorted(child['name'] for child in children)}"
            case "enum":
                children = members(crate, inner["variants"])
                if is_closed and not inner["has_stripped_variants"]:
                    yield f"{path} has only the variants {[child['name'] for child in children]}"
            case "trait":
                children = members(crate, inner["items"])
                required = [child["name"] for child in children if not child["inner"].get("function", {}).get("has_body")]
                yield f"{path} requires only {sorted(required)} {self.text(crate, inner['bounds'])}"
            case "struct_field":
                yield f"{path} has the type {self.text(crate, inner)}"
            case "constant" | "assoc_const" | "static" | "type_alias" | "assoc_type":
                yield f"{path} has the type {self.text(crate, inner['type'])}"
            case _:
                sys.exit(f"{path}: cannot compare a {kind}")
        for child in children:
            yield from self.describe(f"{path}::{child['name']}", crate, child)
        for block in members(crate, inner.get("impls", [])):
            yield from self.implementation(path, crate, block["inner"]["impl"])
        self.defaults = outer

    def module(self, path: str, crate: Json, ids: list[int | None]) -> Iterator[str]:
        for item in members(crate, ids):
            use = item["inner"].get("use")
            if not use:
                yield from self.describe(f"{path}::{item['name']}", crate, item)
            elif found := self.find(crate, use["id"]):
                yield from self.describe(path if use["is_glob"] else f"{path}::{use['name']}", *found)
            elif use["source"].startswith("hcube"):
                sys.exit(f"{path}: cannot find {use['source']}")
            else:
                yield f"{path}::{use['name']} is {use['source']}"

    def implementation(self, path: str, crate: Json, block: Json) -> Iterator[str]:
        trait = block["trait"]
        if block["blanket_impl"] or block["is_negative"] or (trait and trait["path"].split("::")[-1] in UNSTABLE_TRAITS):
            return
        if trait:
            known = len(self.mentioned)
            path = f"{path} implements {self.text(crate, {key: block[key] for key in ('trait', 'for', 'generics')})}"
            target = block["for"].get("resolved_path") if trait["path"].split("::")[-1] == "From" else None
            if target and (found := self.find(crate, target["id"])) and id(found[1]) not in self.described:
                del self.mentioned[known:]
                self.conversions.append((path, found[1]))
                return
            yield path
        for item in members(crate, block["items"]):
            if not trait or "assoc_type" in item["inner"]:
                yield from self.describe(f"{path}::{item['name']}", crate, item)


if __name__ == "__main__":
    surface = Surface([json.loads(Path(name).read_text()) for name in sys.argv[1:]])
    print("\n".join(sorted(set(surface.lines()))))
