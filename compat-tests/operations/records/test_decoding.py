"""A node decodes generated records to the same values as fastavro and Google's Protobuf library."""

import io
import json
import math
import struct
from datetime import date, time
from decimal import Decimal
from importlib.resources import files
from itertools import count
from random import Random

import fastavro
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc
from harness import REGISTRY, Node, page
from pytest import fixture, mark

pytestmark = [
    mark.stage(
        "decoding",
        schemas=(60, 15),
        records=30,
        seed=1,
        shows="Decoded records equal those of fastavro and Google's Protobuf library.",
    ),
    mark.extended,
]

# The years 1 to 9999.
SECONDS = -62_135_596_800, 253_402_300_799
# fastavro then returns a record with its name, if its union has several.
NAMED = {"return_record_name": True, "return_record_name_override": True}


def integer(rng, bits, is_signed=True):
    low = -(1 << bits - 1) if is_signed else 0
    return rng.choice([0, 1, low, low + (1 << bits) - 1, low + rng.getrandbits(bits), rng.getrandbits(bits // 2)])


def real(rng, code):
    (any_bits,) = struct.unpack(code, rng.randbytes(struct.calcsize(code)))
    return rng.choice([any_bits, rng.uniform(-99, 99), rng.choice([0.0, -0.0, math.nan, math.inf, -math.inf])])


def text(rng):
    return "".join(rng.choices('ab {[,"\\/\n\0\x7fé日😀', k=rng.randrange(6)))


def same(ours, theirs):
    """Compares JSON, whose fractions are read as decimals, with a library's value."""
    match theirs:
        case dict():
            return ours.keys() == theirs.keys() and all(same(ours[key], theirs[key]) for key in theirs)
        case tuple():
            return same(ours, dict([theirs]))
        case list():
            return len(ours) == len(theirs) and all(map(same, ours, theirs, strict=True))
        case float() if not math.isfinite(theirs):
            return ours == json.dumps(theirs)
        case float():
            # A 32-bit float has several spellings of up to nine digits.
            is_short = len(ours.normalize().as_tuple().digits) <= 9 and abs(theirs) < 3.41e38
            code = "f" if is_short else "d"
            return struct.pack(code, ours) == struct.pack(code, theirs)
        case bytes():
            return ours.encode("latin-1") == theirs
        case date() | time():
            return type(theirs).fromisoformat(ours) == theirs
        case _:
            return ours == theirs and isinstance(ours, bool) == isinstance(theirs, bool)


@fixture
def node(case):
    node = Node(case, [REGISTRY, "katomic.page.records=true"]).start()
    case.wait("the registry", lambda: page(node.registry, "/subjects"))
    node.cli("topic", "create", "records", "--partitions", 1)
    return node


def check(node, kind, records):
    """Each record is its bytes, its headers and the library's value."""
    producer = Producer({"bootstrap.servers": node.kafka, "enable.idempotence": True})
    for value, headers, _ in records:
        producer.produce("records", value, headers=headers)
    assert producer.flush(60) == 0
    rows, cursor = [], ""
    while cursor is not None:
        answer = node.json(f"/v1/overview/records?topic=records&from=start&cursor={cursor}")
        rows, cursor = rows + answer["records"], answer["cursor"]
    for row, (value, _, theirs) in zip(rows, records, strict=True):
        part, download = row["value"], f"/v1/overview/record?topic=records&partition=0&offset={row['offset']}"
        assert (part["format"], part["error"]) == (kind, None), row
        ours = page(node.admin, f"{download}&format=schema") if part["is_cut"] else part["text"]
        assert same(json.loads(ours, parse_float=Decimal), theirs), f"{value.hex()}\n{ours}\n{theirs}"


class Avro:
    """A type is its name in a union, its schema, and a function that makes a value without logical types."""

    def __init__(self, rng):
        self.rng, self.numbers, self.defined = rng, count(), []

    def primitive(self):
        rng = self.rng
        name, logical, make = rng.choice(
            [
                ("null", None, lambda: None),
                ("boolean", None, lambda: rng.random() < 0.5),
                ("int", None, lambda: integer(rng, 32)),
                ("long", rng.choice([None, "unknown"]), lambda: integer(rng, 64)),
                ("float", None, lambda: real(rng, "f")),
                ("double", None, lambda: real(rng, "d")),
                ("string", None, lambda: text(rng)),
                ("bytes", None, lambda: rng.randbytes(rng.randrange(9))),
                ("bytes", "decimal", lambda: rng.randbytes(rng.randint(1, 24))),
                ("int", "date", lambda: rng.randint(*SECONDS) // 86_400),
                ("int", "time-millis", lambda: rng.randrange(86_400 * 10**3)),
                ("long", "time-micros", lambda: rng.randrange(86_400 * 10**6)),
                ("long", rng.choice(["", "local-"]) + "timestamp-millis", lambda: self.instant(10**3)),
                ("long", rng.choice(["", "local-"]) + "timestamp-micros", lambda: self.instant(10**6)),
            ]
        )
        digits = {"precision": 60, "scale": rng.randrange(20)} if logical == "decimal" else {}
        return name, {"type": name, "logicalType": logical, **digits} if logical else name, make

    def instant(self, unit):
        return self.rng.randint(*SECONDS) * unit + self.rng.choice([0, self.rng.randrange(unit)])

    def named(self, kind, depth):
        rng, name = self.rng, f"{self.rng.choice(['a', 'b.c'])}.T{next(self.numbers)}"
        if kind == "enum":
            symbols = rng.sample("ABCDEFG", 4)
            body, make = {"symbols": symbols}, lambda: rng.choice(symbols)
        elif kind == "fixed":
            decimal = {"size": 9, "logicalType": "decimal", "precision": 21, "scale": 4}
            body, make = rng.choice(
                [({"size": 2}, lambda: rng.randbytes(2)), (decimal, lambda: integer(rng, 68).to_bytes(9, signed=True))]
            )
        else:
            fields = {field: self.any(depth - 1) for field in rng.sample("stuvwxyz", rng.randint(depth, 2 * depth + 1))}
            fields["next"] = None, ["null", name], lambda: (name, make()) if rng.random() < 0.1 else None
            body = {"fields": [{"name": field, "type": one[1]} for field, one in fields.items()]}

            def make():
                return {field: one[2]() for field, one in fields.items()}

        self.defined.append((name, name, make))
        return name, {"type": kind, "name": name, **body}, make

    def any(self, depth):
        rng = self.rng
        kind = rng.choice(["array", "map", "union", "record", "enum", "fixed", "again"])
        if depth <= 0 or rng.random() < 0.4:
            return self.primitive()
        if kind == "again":
            return rng.choice(self.defined or [self.primitive()])
        if kind == "union":
            branches = [*{one[0]: one for one in (self.primitive() for _ in range(3))}.values()]
            # fastavro's reader names only records, so a union of several has no other branch but null.
            if rng.random() < 0.5:
                branches = [("null", "null", lambda: None), self.named("record", depth - 1)]
            branches.append(self.named("record", depth - 1))
            return kind, [one[1] for one in branches], lambda: ((one := rng.choice(branches))[0], one[2]())
        if kind not in ("array", "map"):
            return self.named(kind, depth)
        _, item, make = self.any(depth - 1)
        if kind == "array":
            return kind, {"type": kind, "items": item}, lambda: [make() for _ in range(rng.randrange(4))]
        return kind, {"type": kind, "values": item}, lambda: {text(rng): make() for _ in range(rng.randrange(4))}


def test_avro_equals_fastavro(node, size):
    rng, records, registry = Random(size.seed), [], SchemaRegistryClient({"url": f"http://{node.registry}"})
    for number in range(size.schemas):
        types, references, written, read = Avro(rng), [], {}, {}
        # The second schema refers to the first.
        for depth in (1, 3):
            name, schema, make = types.named("record", depth)
            subject, source = f"s{number}-{depth}", json.dumps(schema)
            prefix = struct.pack(">bi", 0, registry.register_schema(subject, Schema(source, "AVRO", references)))
            references = [SchemaReference(name, subject, 1)]
            writer = fastavro.parse_schema(json.loads(source.replace("logicalType", "ignored")), written)
            reader = fastavro.parse_schema(schema, read)
        for _ in range(size.records):
            fastavro.schemaless_writer(buffer := io.BytesIO(), writer, make())
            payload = buffer.getvalue()
            value, headers = rng.choice([(prefix + payload, []), (payload, [("__value_schema_id", prefix)])])
            records.append((value, headers, fastavro.schemaless_reader(io.BytesIO(payload), reader, **NAMED)))
    check(node, "avro", records)


KEYS = ["bool", "string", *(f"{one}{bits}" for one in ("int", "uint", "sint", "fixed", "sfixed") for bits in (32, 64))]
WELL_KNOWN = {
    "any": ["Any"] * 3,
    "duration": ["Duration"] * 2,
    "empty": ["Empty"],
    "field_mask": ["FieldMask"],
    "struct": ["Struct", "Value", "ListValue", "NullValue"],
    "timestamp": ["Timestamp"] * 2,
    "wrappers": [f"{kind}Value" for kind in ("Bool", "Bytes", "String", "Double", "Float", "Int32", "UInt64")],
}
MESSAGES = ["A", "B", "B.C"]
SHARED = 'syntax = "proto3"; message Shared { sint64 id = 1; Kind kind = 2; enum Kind { NONE = 0; SOME = 5; } }'


def proto_fields(rng, syntax):
    known = [f"google.protobuf.{name}" for names in WELL_KNOWN.values() for name in names]
    lines = []
    for number in rng.sample([*range(2, 40, 2), 2**29 - 2], 8):
        kind = rng.choice(rng.choice([KEYS, ["float", "double", "bytes", "E"], [*MESSAGES, "Shared"], known]))
        field = f"field_no_{number} = {number}"
        forms = [
            f"{'optional' if syntax == 2 else ''} {kind} {field};",
            f'optional {kind} {field} [json_name = "é {number}"];',
            f"repeated {kind} {field};",
            f"map<{rng.choice(KEYS)}, {kind}> {field};",
            f"oneof one{number} {{ {kind} {field}; Shared other{number} = {number + 1}; }}",
        ]
        group = f"{rng.choice(['optional', 'repeated'])} group G{number} = {number} {{ optional {kind} {field}; }}"
        lines.append(rng.choice(forms + [group] * (syntax == 2)))
    return "\n".join(lines)


def proto_pool(rng, folder):
    syntax = rng.choice([2, 3])
    imports = "".join(f'import "google/protobuf/{name}.proto";' for name in WELL_KNOWN)
    a, b, c = (proto_fields(rng, syntax) for _ in MESSAGES)
    (folder / "shared.proto").write_text(SHARED)
    (folder / "own.proto").write_text(
        f'syntax = "proto{syntax}"; import "shared.proto"; {imports} enum E {{ Z = 0; Y = 7; X = -1; }}'
        f"message A {{ {a} optional google.protobuf.Duration span = 1; }} message B {{ {b} message C {{ {c} }} }}"
    )
    flags = f"-I{folder}", f"-I{files('grpc_tools') / '_proto'}", "--include_imports", f"-o{folder / 'set'}"
    assert protoc.main(["protoc", *flags, "own.proto"]) == 0
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file:
        pool.Add(file)
    return pool


def scalar(rng, field):
    if enum := field.enum_type:
        return rng.choice([*enum.values_by_number] + [99] * (not enum.is_closed and enum.name != "NullValue"))
    return {
        field.CPPTYPE_BOOL: lambda: rng.random() < 0.5,
        field.CPPTYPE_STRING: lambda: rng.randbytes(rng.randrange(5)) if field.type == field.TYPE_BYTES else text(rng),
        field.CPPTYPE_FLOAT: lambda: real(rng, "f"),
        field.CPPTYPE_DOUBLE: lambda: rng.uniform(-9, 9) if field.name == "number_value" else real(rng, "d"),
        field.CPPTYPE_INT32: lambda: integer(rng, 32),
        field.CPPTYPE_INT64: lambda: integer(rng, 64),
        field.CPPTYPE_UINT32: lambda: integer(rng, 32, False),
        field.CPPTYPE_UINT64: lambda: integer(rng, 64, False),
    }[field.cpp_type]()


def fill(rng, message, depth):
    message.SetInParent()
    match message.DESCRIPTOR.name:
        case "Timestamp" | "Duration":
            # No part is zero, so that merging two leaves a valid one.
            message.FromNanoseconds(rng.randint(*SECONDS) * 10**9 + rng.randint(1, 999) * 1000 ** rng.randrange(3))
        case "FieldMask":
            message.paths.extend(rng.sample(["a", "b_c.d_e"], rng.randrange(3)))
        case "Any":
            name = rng.choice([*MESSAGES, "google.protobuf.Duration"])
            inner = message_factory.GetMessageClass(message.DESCRIPTOR.file.pool.FindMessageTypeByName(name))()
            if fill(rng, inner, depth - 1).ByteSize():
                message.Pack(inner, deterministic=True)
        case _ if depth > 0:
            for field in message.DESCRIPTOR.fields:
                for _ in range(rng.randrange(4 if field.is_repeated else 2)):
                    put(rng, message, field, depth - 1)
    return message


def put(rng, message, field, depth):
    place = getattr(message, field.name)
    if field.message_type and field.message_type.GetOptions().map_entry:
        key, value = field.message_type.fields
        if value.message_type:
            fill(rng, place[scalar(rng, key)], depth)
        else:
            place[scalar(rng, key)] = scalar(rng, value)
    elif field.message_type:
        fill(rng, place.add() if field.is_repeated else place, depth)
    elif field.is_repeated:
        place.append(scalar(rng, field))
    else:
        setattr(message, field.name, scalar(rng, field))


def test_protobuf_equals_googles_library(case, node, size):
    rng, records, registry = Random(size.seed), [], SchemaRegistryClient({"url": f"http://{node.registry}"})
    for number in range(size.schemas):
        pool = proto_pool(rng, case.home)
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(rng.choice(MESSAGES)))
        settings = rng.choice([{}, {"schema.id.serializer": header_schema_id_serializer}])
        serializer = ProtobufSerializer(kind, registry, settings | {"subject.name.strategy.type": "TOPIC"})
        for _ in range(size.records):
            message, context = fill(rng, kind(), 3), SerializationContext(f"t{number}", MessageField.VALUE, [])
            appended = fill(rng, kind(), rng.choice([0, 3])).SerializeToString()
            value = serializer(message, context) + appended
            message.MergeFromString(appended)
            records.append((value, context.headers, json_format.MessageToDict(message, descriptor_pool=pool)))
    check(node, "protobuf", records)
