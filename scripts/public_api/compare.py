"""Lists what a program could rely on in one version of a crate, and cannot in the next: compare.py OLD.json NEW.json.

Each version is reduced to facts, such as the type of a field. Every fact of the old one must hold in the new one.
Unlike cargo-semver-checks, this compares the types in signatures, and accepts a hidden alias for a moved item.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

MAY_GAIN_VARIANTS = {
    "katomic::state::command::Command",
    "katomic::state::command::Outcome",
    "katomic::leader::request::Request",
    "katomic::leader::request::Response",
    "katomic::types::Refusal",
}
# By release: the facts that a dependency has changed. openraft 0.10.2 gives `EntryPayload` the membership as one
# parameter, instead of the node's id and type.
CHANGED_BY_DEPENDENCY = {
    "0.4.0": {
        "impl openraft::type_config::RaftTypeConfig for "
        "{'resolved_path': 'katomic::log::raft::types::TypeConfig'}::Payload"
    }
}
# Stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin"}
PRIVATE = "<private>"

Item = dict[str, Any]
Facts = Iterator[tuple[str, Any]]


def kind_of(item: Item) -> tuple[str, Any]:
    return next(iter(item["inner"].items()))


class Crate:
    def __init__(self, file: Path, released: Crate | None = None) -> None:
        self.json = json.loads(file.read_text())
        root = self.item(self.json["root"])
        self.paths = dict(self.walk(root, root["name"], ()))
        # A type is named by its first released path, so a move with an alias changes no signature.
        known = sorted(self.paths.keys() & (released or self).paths.keys(), reverse=True)
        self.names = {self.paths[path]: path for path in known}
        self.open_enums = {self.paths[path] for path in MAY_GAIN_VARIANTS & self.paths.keys()}
        self.waiting = list(self.paths.items())

    def item(self, number: int | None) -> Item:
        """Returns an empty item for a private one, or one of another crate."""
        found = self.json["index"].get(str(number))
        return found if found and found["crate_id"] == 0 and found["visibility"] in ("public", "default") else {}

    def walk(self, module: Item, path: str, parents: tuple[int, ...]) -> Iterator[tuple[str, int]]:
        """Yields the paths in a module. A module's path ends in `::`, because a function can have the same name."""
        if module["id"] in parents:
            return
        parents, content = (*parents, module["id"]), kind_of(module)[1]
        for item in filter(None, map(self.item, content.get("items") or content.get("variants", []))):
            named = item["inner"].get("use", item)
            target = self.item(named["id"])
            if named.get("is_glob"):
                yield from self.walk(self.json["index"][str(named["id"])], path, parents)
            elif "module" in target.get("inner", {}):
                yield f"{path}::{named['name']}::", named["id"]
                yield from self.walk(target, f"{path}::{named['name']}", parents)
            else:
                yield f"{path}::{named['name']}", named["id"]

    def name(self, number: int, written: str) -> str:
        if number not in self.names:
            summary = self.json["paths"].get(str(number), {"crate_id": 0, "path": written.split("::")})
            self.names[number] = "::".join(summary["path"]) if summary["crate_id"] else summary["path"][-1]
            # A program can use the methods of a returned type that has no public path.
            if self.item(number):
                self.waiting.append((self.names[number], number))
            elif not summary["crate_id"]:
                self.names[number] = PRIVATE
        return self.names[number]

    def shape(self, value: Any) -> Any:
        """Replaces the ids in a type by names, and leaves out the names of arguments."""
        if isinstance(value, list):
            return [self.shape(part) for part in value]
        if not isinstance(value, dict):
            return value
        if "id" in value and "path" in value:
            name = self.name(value["id"], value["path"])
            return [name, self.shape(value["args"])] if value["args"] else name
        if "is_c_variadic" in value:
            value = value | {"inputs": [kind for _, kind in value["inputs"]]}
        return {key: self.shape(part) for key, part in value.items() if part}

    def facts(self) -> dict[str, Any]:
        found: dict[str, Any] = {}
        while self.waiting:
            path, number = self.waiting.pop()
            if self.item(number):
                found.update(self.describe(path, self.item(number)))
            else:
                found[path] = self.json["paths"][str(number)]["path"]
        return found

    def describe(self, path: str, item: Item) -> Facts:
        kind, inner = kind_of(item)
        if kind == "struct_field":
            yield path, self.shape(inner)
            return
        parts = {key: inner.get(key) for key in ("generics", "sig", "type", "bounds", "is_unsafe")}
        header = dict(inner.get("header", {}))
        if header.pop("is_const", False) or inner.get("is_dyn_compatible"):
            yield f"{path}: {'const' if kind == 'function' else 'dyn'}", True
        yield path, {kind: self.shape(parts | header)}
        members = [self.item(number) for number in inner.get("items" if kind == "trait" else "variants", [])]
        for member in members:
            yield from self.describe(f"{path}::{member['name']}", member)
        is_exhaustive = "non_exhaustive" not in item["attrs"] and item["id"] not in self.open_enums
        if kind in ("struct", "variant"):
            yield from self.fields(path, inner["kind"], is_exhaustive)
        elif kind == "enum" and is_exhaustive:
            yield f"{path}: all variants", sorted(member["name"] for member in members)
        elif kind == "trait":
            required = (it for it in members if not (kind_of(it)[1].get("has_body") or kind_of(it)[1].get("value")))
            yield f"{path}: required items", sorted(member["name"] for member in required)
        for block in filter(None, map(self.item, inner.get("impls", []) + inner.get("implementations", []))):
            # `impl From<This> for Other` does not let a program reach Other. If it can, Other lists the block too.
            owner = block["inner"]["impl"]["for"].get("resolved_path", {}).get("id")
            if owner == item["id"] or not self.item(owner):
                yield from self.implementation(path, block["inner"]["impl"])

    def fields(self, path: str, kind: Any, is_exhaustive: bool) -> Facts:
        form, content = (kind, []) if isinstance(kind, str) else next(iter(kind.items()))
        fields = [self.item(number) for number in (content["fields"] if isinstance(content, dict) else content)]
        for field in filter(None, fields):
            yield from self.describe(f"{path}.{field['name']}", field)
        if is_exhaustive and all(fields):
            yield f"{path}: literal", [form, *sorted(field["name"] for field in fields)]

    def implementation(self, path: str, block: Item) -> Facts:
        trait = block["trait"]
        if block["blanket_impl"] or block["is_negative"] or (trait and trait["path"] in UNSTABLE_TRAITS):
            return
        if trait:
            path = f"impl {self.shape(trait)} for {self.shape(block['for'])}"
            if PRIVATE in path:
                return
            yield path, None if block["is_synthetic"] else self.shape(block["generics"])
        for member in filter(None, map(self.item, block["items"])):
            if not trait or "assoc_type" in member["inner"]:
                yield from self.describe(f"{path}::{member['name']}", member)


def compare(old_file: Path, new_file: Path) -> tuple[int, list[str]]:
    """Returns the number of released facts, and those that no longer hold."""
    released = Crate(old_file)
    old, new = released.facts(), Crate(new_file, released).facts()
    lost = [f"lost: {key}" for key in old.keys() - new.keys()]
    kept = (old.keys() & new.keys()) - CHANGED_BY_DEPENDENCY.get(released.json.get("crate_version"), set())
    changed = [f"changed: {key}\n  was {old[key]}\n  is  {new[key]}" for key in kept if new[key] != old[key]]
    return len(old), sorted(lost + changed)


if __name__ == "__main__":
    count, breaks = compare(Path(sys.argv[1]), Path(sys.argv[2]))
    print(*breaks, f"public API: {'FAIL' if breaks else 'PASS'} {len(breaks)} of {count} facts differ", sep="\n")
    sys.exit(bool(breaks))
