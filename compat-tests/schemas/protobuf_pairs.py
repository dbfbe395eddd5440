"""Generates Protobuf files, and changes of them."""

from dataclasses import dataclass
from random import Random

from verdicts import Pair

KEYS = [
    "int32",
    "int64",
    "uint32",
    "uint64",
    "bool",
    "sint32",
    "sint64",
    "fixed32",
    "sfixed32",
    "fixed64",
    "sfixed64",
    "string",
]
TYPES = [*KEYS, "float", "double", "bytes", "string", "E", "F", "A", "B", "A", "google.protobuf.Duration"]
DEFAULTS = {
    "int32": "-0x10",
    "bool": "true",
    "float": "1.5",
    "double": "-inf",
    "string": '"é\\n"',
    "bytes": '"\\0\\xff"',
    "E": "E0",
}
# Statements for a message. Many are invalid, or become so beside some fields or in one syntax.
STATEMENTS = [
    "message Inner {}",
    "message Inner { message Deep {} }",
    "reserved 40 to 50;",
    "reserved 2;",
    'reserved "f1";',
    "reserved 9 to 8;",
    "reserved 30, 30;",
    "extensions 100 to max;",
    "option deprecated = true;",
    "option unknown = 1;",
    "enum G { G1 = 1; }",
    "enum G { G0 = 0; G1 = 0; }",
    "enum G { option allow_alias = true; G0 = 0; }",
    "enum G {}",
    "enum G { option allow_alias = true; G0 = 0; G1 = 0; }",
    "oneof empty {}",
    "map<float, A> odd = 20;",
    "repeated Missing odd = 20;",
    "repeated A odd = 19000;",
    "repeated A odd = 0;",
    "repeated A odd = 20 [packed = true];",
    "repeated E odd = 20 [packed = false];",
    "optional group Part = 21 { optional bool b = 1; }",
    "message f1 {}",
    "extend A { optional bool more = 100; }",
    "optional bool odd = 20 [lazy = true];",
    "optional bool odd = 20 [jstype = JS_STRING];",
    "optional bool /* { */ odd = 20; // }",
]


@dataclass
class Field:
    name: str
    number: int
    type: str
    # A label, `map`, or `oneof NAME`.
    place: str
    key: str
    option: str

    def text(self, proto2: bool) -> str:
        kind = {"map": f"map<{self.key}, {self.type}>"}.get(self.place, f"{self.place} {self.type}")
        options = [self.option] if self.option else []
        if proto2 and self.place == "optional" and self.type in DEFAULTS and self.number % 2:
            options.append(f"default = {DEFAULTS[self.type]}")
        tail = f" [{', '.join(options)}]" if options else ""
        return f"{self.type if self.place.startswith('oneof') else kind} {self.name} = {self.number}{tail};"


class File:
    def __init__(self, random: Random, package: str) -> None:
        self.random, self.package = random, package
        self.proto2, self.custom = random.random() < 0.4, random.random() < 0.05
        self.messages = {
            name: [self.field(n) for n in random.sample(range(1, 8), random.randint(1, 4))] for name in "ABC"
        }
        self.statements = {name: random.choice(["", "", "message Inner {}"]) for name in "ABC"}
        self.values = "E0 = 0; E1 = 1;"
        self.call = "rpc Call(A) returns (stream B);"

    def field(self, number: int) -> Field:
        pick = self.random.choice
        places = ["optional", "required"] if self.proto2 else ["", ""]
        place = pick([*places, "optional", "repeated", "map", "oneof x", "oneof x", "oneof y"])
        options = ["", "", "", "deprecated = true", f'json_name = "J{number}"']
        custom = ['(note).text = "t"', "(note) = { list: [1, 2] inner { text: 'a' 'b' } }"] * 2 * self.custom
        return Field(f"f{number}", number, pick(TYPES), place, pick(KEYS), pick(options + custom))

    def change(self) -> None:
        pick = self.random.choice
        name = pick(list(self.messages))
        fields, other = self.messages[name], self.field(pick(range(7, 15)))
        what = pick(
            ["type", "place", "add", "statement"] * 4
            + ["name", "number", "key", "values", "call", "message", "package"]
        )
        if what == "add":
            fields.append(other)
        elif what == "statement":
            self.statements[name] = pick(STATEMENTS)
        elif what == "values":
            self.values = pick(["E0 = 0;", "E0 = 0; E2 = 1;", "E0 = 0; E1 = -2;"])
        elif what == "call":
            self.call = pick(["", "rpc Call(B) returns (B);"])
        elif what == "message":
            self.messages.pop("C", None)
        elif what == "package":
            self.package += ".v2"
        else:
            setattr(pick(fields), what, getattr(other, what))

    def message(self, name: str) -> str:
        fields = self.messages[name]
        lines = [field.text(self.proto2) for field in fields if not field.place.startswith("oneof")]
        for oneof in ("oneof x", "oneof y"):
            if members := [field.text(self.proto2) for field in fields if field.place == oneof]:
                lines.insert(1, f"{oneof} {{ {' '.join(members)} }}")
        lines.insert(1, self.statements[name] + "\n")
        return f"message {name} {{ {' '.join(lines)} }}"

    def text(self) -> str:
        lines = [f'syntax = "proto{3 - self.proto2}"; package {self.package}; import "google/protobuf/duration.proto";']
        if self.custom:
            # All files are linked together for buf, so each extension needs a number of its own.
            number = 50_000 + int(self.package.split(".")[0][1:])
            lines += [
                'import "google/protobuf/descriptor.proto";',
                "message Note { optional string text = 1; repeated int32 list = 2; optional Note inner = 3; }",
                f"extend google.protobuf.FieldOptions {{ optional Note note = {number}; }}",
            ]
        lines += map(self.message, self.messages)
        return "\n".join([*lines, f"enum E {{ {self.values} }} enum F {{ F0 = 0; }} service S {{ {self.call} }}"])


def pair(random: Random, index: int) -> Pair:
    file = File(random, f"p{index}")
    old = file.text()
    while file.text() == old or random.random() < 0.2:
        file.change()
    return random.choice([(old, file.text()), (file.text(), old)])
