"""Generates Avro schemas and changes of them. Every verdict must equal that of Apache's Java library."""

import json
from collections.abc import Iterator
from random import Random
from typing import Any

from verdicts import Pair, Tally, java, katomic, outcome_of

PRIMITIVES = {
    "null": None,
    "boolean": True,
    "int": 1,
    "long": 2**40,
    "float": 1.5,
    "double": 2,
    "bytes": "",
    "string": "s",
}
ODD: list[object] = [
    None,
    True,
    0,
    -1,
    1.0,
    2**31,
    2**63,
    "",
    "A",
    "a-b",
    "é",
    "1",
    "NaN",
    "int",
    "T1",
    "n.T2",
    "n..a",
    "IGNORE",
    [],
    ["a"],
    [1],
    {},
]
ATTRIBUTES = [
    "type",
    "name",
    "namespace",
    "doc",
    "default",
    "default",
    "aliases",
    "order",
    "size",
    "symbols",
    "logicalType",
]


def places(holder: Any, key: Any) -> Iterator[tuple[Any, Any]]:
    """Yields the container and the key of every type."""
    yield holder, key
    found = holder[key]
    if isinstance(found, list):
        for index in range(len(found)):
            yield from places(found, index)
    elif isinstance(found, dict):
        for part in sorted(found.keys() & {"items", "values"}):
            yield from places(found, part)
        for field in found.get("fields", []):
            yield from places(field, "type")


def default_of(schema: Any) -> Any:
    if isinstance(schema, list):
        return default_of(schema[-1]) if schema else None
    if isinstance(schema, str):
        return (PRIMITIVES | {"enum": "A", "fixed": "x", "map": {}}).get(schema)
    if "fields" in schema:
        return {field["name"]: default_of(field["type"]) for field in schema["fields"] if "default" not in field}
    return [default_of(schema["items"])] if "items" in schema else default_of(schema["type"])


class Generator:
    def __init__(self, random: Random) -> None:
        self.random = random
        self.names: list[str] = []

    def schema(self, depth: int, namespace: str) -> Any:
        pick = self.random.choice
        leaves = ["primitive", "primitive", "logical", "enum", "fixed", "name"]
        kind = pick(leaves * (depth < 3) + ["record", "record", "union", "array", "map"] * (depth > 0))
        if kind == "name" and self.names:
            name = pick(self.names)
            return pick([name, name.removeprefix(namespace + ".")])
        if kind == "logical":
            decimal = {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": pick([1, 2])}
            return pick([decimal, {"type": "int", "logicalType": "date"}, {"type": "string", "logicalType": "uuid"}])
        if kind == "union":
            branches = [self.schema(depth - 1, namespace) for _ in range(pick([1, 1, 2, 3]))]
            return pick([[], ["null"]]) + [one for one in branches if not isinstance(one, list)]
        if kind in ("array", "map"):
            return {"type": kind, "items" if kind == "array" else "values": self.schema(depth - 1, namespace)}
        if kind in ("record", "enum", "fixed"):
            return self.named(kind, depth, namespace)
        return pick(list(PRIMITIVES))

    def named(self, kind: str, depth: int, outer: str) -> dict[str, Any]:
        pick, name = self.random.choice, f"T{len(self.names)}"
        namespace = pick([outer, outer, "n", "m.k", ""])
        self.names.append(f"{namespace}.{name}".lstrip("."))
        schema: dict[str, Any] = {"type": kind, "name": pick([name, self.names[-1]])}
        if namespace != outer:
            schema["namespace"] = namespace
        if kind == "record":
            return schema | {"fields": [self.field(name, depth - 1, namespace) for name in "abcd"[: pick(range(5))]]}
        return schema | ({"size": pick([1, 2])} if kind == "fixed" else {"symbols": ["A", "B"]})

    def field(self, name: str, depth: int, namespace: str) -> dict[str, Any]:
        field = {"name": name, "type": self.schema(depth, namespace)}
        return field | ({"default": default_of(field["type"])} if self.random.random() < 0.25 else {})

    def rename(self, target: dict[str, Any], names: list[str]) -> None:
        if self.random.random() < 0.7:
            target["aliases"] = [target["name"]]
        target["name"] = self.random.choice(names)

    def change(self, holder: Any, key: Any) -> None:
        pick, old = self.random.choice, holder[key]
        if isinstance(old, list):
            holder[key] = pick([old[1:], old[::-1], [*old, self.schema(1, "")], *old[:1]])
        elif isinstance(old, str) or "name" not in old:
            holder[key] = pick(
                [["null", old], self.schema(1, ""), pick(["long", "double", "bytes", {"type": "string"}])]
            )
        elif self.random.random() < 0.3:
            self.rename(old, ["U", "n.V", "x." + old["name"], "T1"])
        elif "symbols" in old:
            old.update({"symbols": list(pick(["A", "ABC", "BA", "AC"]))} | pick([{}, {"default": "A"}]))
        elif "size" in old:
            old["size"] = pick([0, 1, 2])
        elif old["fields"] and self.random.random() < 0.3:
            self.rename(pick(old["fields"]), list("axyz"))
        else:
            fields = old["fields"]
            old["fields"] = pick([fields[1:], fields[::-1], [*fields, self.field(pick("efg"), 1, "")]])

    def pair(self) -> Pair:
        pick, root = self.random.choice, [self.schema(3, "")]
        old = json.dumps(root[0])
        for _ in range(pick([1, 1, 2, 3])):
            self.change(*pick(list(places(root, 0))))
        objects = [one for holder, key in places(root, 0) for one in (holder, holder[key]) if isinstance(one, dict)]
        if objects and self.random.random() < 0.2:
            pick(objects)[pick(ATTRIBUTES)] = pick(ODD)
        new = json.dumps(root[0])
        return pick([(old, new), (new, old)])


def judge(random: Random, count: int, tally: Tally) -> None:
    pairs = [Generator(random).pair() for _ in range(count)]
    printed = []
    for pair, ours, theirs in zip(pairs, katomic("AVRO", pairs), java("AVRO", pairs), strict=True):
        if tally.validity("Java", pair, ours, theirs["errors"]):
            refuses = "exception" in theirs or bool(theirs["findings"])
            tally.check("Java", bool(ours["findings"]) == refuses, outcome_of(ours), *pair, ours["findings"], theirs)
            printed += [(pair[1], theirs["printed"])] if "printed" in theirs else []
    for pair, ours in zip(printed, katomic("AVRO", printed), strict=True):
        tally.check("Java", ours.get("same", False), "its printed text has the same identity", *pair, ours["errors"])
