"""Generates JSON Schemas, changes of them, and values that are likely to fit them."""

import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from verdicts import Pair

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    6: "http://json-schema.org/draft-06/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
NAMES = ["a", "b", "c", "xa"]
SCALARS: dict[str, list[Any]] = {
    "null": [None],
    "boolean": [True, False],
    "integer": list(range(-4, 14)),
    "number": [*range(-4, 14), -0.5, 0.25, 0.5, 1.5, 2.5, 8.5, 12.5],
    "string": ["", "a", "b", "c", "ab", "ba", "cb", "cc", "abb", "ccc", "abab", "cccc", "ababb", "ccccc"],
}
TYPES = [*SCALARS, "array", "object"]
NUMERIC = ["minimum", "maximum", "multipleOf"]
# The keywords for each type: those that jsonsubschema knows, and the others.
KEYWORDS = {
    "integer": (NUMERIC, ["exclusiveMinimum", "exclusiveMaximum"]),
    "number": (NUMERIC, ["exclusiveMinimum", "exclusiveMaximum"]),
    "string": (["minLength", "maxLength", "pattern"], []),
    "array": (
        ["items", "items", "additionalItems", "minItems", "maxItems", "uniqueItems"],
        ["prefixItems", "contains", "unevaluatedItems"],
    ),
    "object": (
        ["properties"] * 4
        + ["additionalProperties"] * 2
        + ["required", "patternProperties", "minProperties", "maxProperties"],
        ["dependencies", "dependentRequired", "dependentSchemas", "propertyNames", "unevaluatedProperties", "allOf"],
    ),
}
MAPS = ["properties", "patternProperties", "definitions", "dependencies", "dependentSchemas", "dependentRequired"]


def subschemas(schema: Any) -> Iterator[dict[str, Any]]:
    if isinstance(schema, list):
        for item in schema:
            yield from subschemas(item)
    elif isinstance(schema, dict):
        yield schema
        for keyword, part in schema.items():
            yield from subschemas(list(part.values()) if keyword in MAPS else part)


class Generator:
    def __init__(self, random: Random) -> None:
        self.random = random
        self.draft = random.choice([4, 4, 4, *DRAFTS])

    def some(self, items: list[Any]) -> list[Any]:
        return self.random.sample(items, self.random.randint(1, 2))

    def keyword(self, name: str, depth: int) -> Any:
        pick = self.random.choice

        def one() -> Any:
            return self.schema(depth - 1)

        def several() -> Any:
            return [one() for _ in range(pick([1, 2, 2, 3]))]

        makers: dict[str, Callable[[], Any]] = {
            "type": lambda: pick([pick(TYPES), self.some(TYPES)]),
            "enum": lambda: self.some([None, 2, 3, 2.5, "a", "cc"]),
            "const default": lambda: pick([2, "a", True]),
            "minimum exclusiveMinimum": lambda: pick([-2, 0, 0.5, 1, 2]),
            "maximum exclusiveMaximum": lambda: pick([8, 8.5, 9, 12]),
            "multipleOf": lambda: pick([0.5, 1, 2, 3, 4]),
            "minLength minItems minProperties": lambda: pick([0, 1, 2]),
            "maxLength maxItems maxProperties": lambda: pick([2, 3, 4]),
            "pattern": lambda: pick(["^a", "b$", "^ab"]),
            "uniqueItems": lambda: pick([True, False]),
            "required": lambda: self.some(NAMES),
            "items": lambda: one() if self.draft == 2020 else pick([one, several])(),
            "allOf anyOf oneOf prefixItems": several,
            "not if then else contains": one,
            "additionalItems additionalProperties unevaluatedItems unevaluatedProperties": lambda: pick(
                [False, False, True, one()]
            ),
            "properties dependentSchemas": lambda: {name: one() for name in self.some(NAMES)},
            "patternProperties": lambda: {pattern: one() for pattern in self.some(["^x", "^y", "a$"])},
            "dependencies": lambda: {pick(NAMES): pick([self.some(NAMES), {"required": self.some(NAMES)}])},
            "dependentRequired": lambda: {pick(NAMES): self.some(NAMES)},
            "propertyNames": lambda: {"maxLength": pick([1, 2])},
        }
        return next(make for names, make in makers.items() if name in names.split())()

    def keywords_for(self, kind: Any) -> list[str]:
        old, new = KEYWORDS.get(str(kind), (["default"], []))
        return old + new * (self.draft > 4)

    def schema(self, depth: int) -> dict[str, Any]:
        pick, modern = self.random.choice, self.draft > 4
        leaves = [*SCALARS, "integer", "string", "enum", "type"] + ["const"] * modern
        inner = (
            ["object"] * 5 + ["array", "array", "anyOf", "oneOf", pick(["allOf", "not"])] + ["if then else"] * modern
        )
        kind = pick(leaves * (depth < 2) + inner * (depth > 0))
        if kind not in TYPES:
            return {name: self.keyword(name, depth) for name in kind.split()}
        names = self.random.choices(self.keywords_for(kind), k=self.random.randint(0, 2) + depth)
        return {"type": kind} | {name: self.keyword(name, depth) for name in names}

    def change(self, root: dict[str, Any]) -> None:
        pick = self.random.choice
        target = pick(list(subschemas(root)))
        name = pick([*target, *target, pick(self.keywords_for(target.get("type")))])
        if name in ("$ref", "definitions"):
            return
        old, new = target.pop(name, None), self.keyword(name, 1)
        if old and name in MAPS:
            target[name] = old | new
        elif old and name in ("anyOf", "oneOf", "allOf", "prefixItems"):
            target[name] = pick([old + new[:1], new[:1] + old])
        elif old is None or self.random.random() < 0.7:
            target[name] = new

    def pair(self) -> Pair:
        pick, root = self.random.choice, self.schema(self.random.choice([1, 2, 2]))
        if "properties" in root and self.random.random() < 0.4:
            root["definitions"] = {"d": self.schema(1)}
            root["properties"]["c"] = {"$ref": pick(["#/definitions/d"] + ["#"] * (self.draft > 4))}
        head = {"$schema": DRAFTS[self.draft]}
        old = json.dumps(head | root)
        while head | root == json.loads(old) or self.random.random() < 0.2:
            self.change(root)
        if self.random.random() < 0.06:
            names = [
                "type",
                "title",
                "required",
                "minimum",
                "minItems",
                "multipleOf",
                "items",
                "anyOf",
                "not",
                "contains",
            ]
            pick(list(subschemas(root)))[pick(names)] = pick([None, True, -1, 1.5, "int", ["a", "a"], [1]])
        new = json.dumps(head | root)
        return pick([(old, new), (new, old)])


def value(random: Random, schema: Any, root: Any, depth: int = 3) -> Any:
    try:
        return guided_value(random, schema, root, depth)
    except TypeError:
        # A valid schema can have a malformed part under a keyword that its draft lacks.
        return None


def guided_value(random: Random, schema: Any, root: Any, depth: int) -> Any:
    pick = random.choice
    if not isinstance(schema, dict):
        schema = {}
    if "$ref" in schema:
        schema = root if schema["$ref"] == "#" else root["definitions"]["d"]
    branches = [one for name in ("anyOf", "oneOf", "allOf") for one in schema.get(name, [])]
    branches += [schema[name] for name in ("then", "else") if name in schema]
    if branches and random.random() < 0.8:
        return value(random, pick(branches), root, depth)
    if "enum" in schema or "const" in schema:
        return pick(schema.get("enum") or [schema["const"]])
    kind = schema.get("type", TYPES)
    kind = pick(kind) if isinstance(kind, list) else kind
    if kind in SCALARS:
        return pick(SCALARS[kind])
    size = pick([0, 1, 1, 2, 2, 3, 4, 5]) if depth > 0 else 0
    depth = depth - 1 if schema else min(depth - 1, pick([0, 0, 1]))
    if kind == "array":
        items = schema.get("items")
        first, rest = (
            (items, schema.get("additionalItems"))
            if isinstance(items, list)
            else (schema.get("prefixItems", []), items)
        )
        return [value(random, one, root, depth) for one in (first + [rest] * size)[:size]]
    known = schema.get("properties", {})
    others = [schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()]
    names = pick(
        [
            random.sample([*NAMES, "x", "y", "ya", "za", "zzz"], size),
            [name for name in known if size and pick([0, 1, 1])],
        ]
    )
    names += schema.get("required", []) if depth >= 0 else []
    return {name: value(random, known.get(name, pick(others)), root, depth) for name in names}
