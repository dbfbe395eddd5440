"""Generates Protobuf files with maps, nested messages, oneofs and options, and a value of each message."""

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

SCALARS = {"int32": -7, "uint64": 2**63, "sint64": -250, "bool": True, "string": "größer", "double": 0.5}
NOTES = """message Note { LABEL string text = 1; repeated string marks = 2; }
extend google.protobuf.FieldOptions { LABEL Note note = 50001; }
extend google.protobuf.MessageOptions { LABEL Note about = 50002; }
"""
# As its author writes it, and as Redpanda stores it.
Spellings = tuple[str, str]


class File:
    def __init__(self, random: Random, package: str) -> None:
        self.random, self.package, self.serial = random, package, count(1)
        self.label, self.has_options = random.choice(["", "", "optional"]), random.random() < 0.5
        # By full name.
        self.values: dict[str, dict[str, Any]] = {}
        # The messages whose indexes depend on whether the entries of maps count.
        self.shifted: set[str] = set()
        head = f'syntax = "proto{2 if self.label else 3}";\npackage {package};\n'
        head += 'import "google/protobuf/descriptor.proto";\n' * self.has_options + 'option java_package = "a.b";\n'
        tail = "enum Color { RED = 0; BLUE = 2; GREEN = 1; }\n" + NOTES.replace("LABEL", self.label) * self.has_options
        messages = [self.message(package, is_shifted=False) for _ in range(random.randint(1, 2))]
        self.text, self.in_redpanda = (head + "".join(side) + tail for side in zip(*messages, strict=True))

    def option(self, name: str) -> Spellings:
        stored = f"(.{self.package}.{name})"
        options = [
            ("deprecated = true", "deprecated = true"),
            (f'({name}).text = "t"', f'{stored} = {{\n text: "t"\n}}'),
            (f'({name}) = {{ marks: ["a", "b"] }}', f'{stored} = {{\n marks: "a"\n marks: "b"\n}}'),
        ]
        return self.random.choice(options)

    def field(self, frame: str, value: dict[str, Any], wrap: Callable[[Any], Any] = lambda it: it) -> Spellings:
        """Returns a field whose type stands in `frame`, and sets it in `value`."""
        named = {f".{name}": it for name, it in [(f"{self.package}.Color", "BLUE"), *self.values.items()][:3]}
        if frame.startswith("map"):
            # Java's release 5.5 looks for the type of a map's values by its short name.
            named = {name: it for name, it in named.items() if name.count(".") == 2}
        (kind, sample), number = self.random.choice(list((SCALARS | named).items())), next(self.serial)
        value[f"f_{number}"] = wrap(sample)
        # The numbers are out of order.
        line = f"{frame.format(kind)} f_{number} = {number * 37 % 1009}"
        has_option = self.has_options and self.random.random() < 0.4
        written, stored = (f"{line} [{it}];\n" if has_option else f"{line};\n" for it in self.option("note"))
        return written.replace(f".{self.package}.", ""), stored

    def member(self, kind: str, value: dict[str, Any]) -> Spellings:
        if kind == "map":
            return self.field("map<string, {}>", value, lambda it: {"key": it})
        if kind == "list":
            return self.field("repeated {}", value, lambda it: [it, it])
        if kind == "oneof":
            name, sides = f"k{next(self.serial)}", zip(self.field("{}", {}), self.field("{}", value), strict=True)
            written, stored = (f"oneof {name} {{\n{''.join(side)}}}\n" for side in sides)
            return written, stored
        return self.field(self.label + " {}", value)

    def message(self, scope: str, is_shifted: bool) -> Spellings:
        name, value = f"M{next(self.serial)}", dict[str, Any]()
        full_name, choices = f"{scope}.{name}", ["plain", "list", "map", "oneof"]
        kinds = [*self.random.choices(choices + ["message"] * (2 - scope.count(".")), k=4), "plain"]
        members = [
            self.message(full_name, is_shifted or "map" in kinds[:at])
            if kind == "message"
            else self.member(kind, value)
            for at, kind in enumerate(kinds)
        ]
        self.values[full_name] = value
        if is_shifted:
            self.shifted.add(full_name)
        heads = [f"message {name} {{\n" + f"option {it};\n" * self.has_options for it in self.option("about")]
        # libprotobuf's DebugString prints the nested messages before the fields.
        stored = sorted((it for _, it in members), key=lambda it: not it.startswith("message"))
        return heads[0] + "".join(it for it, _ in members) + "}\n", heads[1] + "".join(stored) + "}\n"
