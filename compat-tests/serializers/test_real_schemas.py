"""The registry takes the schemas of real tools, and Confluent's Java and Python serializers read each other's records.

`--size jars=CLASS_PATH` runs another release of Confluent's Java library.
"""

import json
import os
import select
import subprocess
import zipfile
from base64 import b64decode, b64encode
from pathlib import Path
from random import Random

import generated
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format
from grpc_tools import protoc
from harness import REGISTRY, Node, page, run, say, tools
from pytest import fixture, mark

HERE = Path(__file__).parent
SERDES = HERE / "confluent/Serdes.java"
PATIENCE = 120
ZOD = "zod@4.6.7"
pytestmark = [
    mark.stage("real-schemas", files=(12, 6), seed=1, jars=""),
    mark.extended,
    mark.needs("java", "node"),
]


class Registry:
    def __init__(self, case):
        self.node = Node(case, [REGISTRY]).start()
        case.wait("the registry", lambda: page(self.node.registry, "/status/ready") is not None)
        self.url = f"http://{self.node.registry}"
        # Each has a cache of its own, so that it must ask the registry.
        self.operator, self.reading = (SchemaRegistryClient({"url": self.url}) for _ in range(2))

    def register(self, topic, text, kind="PROTOBUF"):
        return self.operator.register_schema(f"{topic}-value", Schema(text, kind))

    def copy(self, source, texts):
        """Writes a text for each topic as another registry does, and returns their ids."""
        self.node.cli("topic", "create", "_schemas", "-p", 1, "-c", "cleanup.policy=compact")
        producer = Producer({"bootstrap.servers": self.node.kafka, "enable.idempotence": True})
        for offset, (topic, text) in enumerate(texts.items()):
            place = {"subject": f"{topic}-value", "version": 1}
            key = {"keytype": "SCHEMA", **place, "magic": 1}
            value = {**place, "id": offset + 1, "schemaType": "PROTOBUF", "schema": text, "deleted": False}
            if source == "redpanda":
                key |= {"seq": offset, "node": 0}
            else:
                value |= {"offset": offset, "ts": 1}
            producer.produce("_schemas", *(json.dumps(it, separators=(",", ":")) for it in (value, key)))
        assert producer.flush(PATIENCE) == 0
        return list(range(1, len(texts) + 1))

    def write(self, topic, message, settings=None):
        writer = ProtobufSerializer(type(message), SchemaRegistryClient({"url": self.url}), settings)
        return writer(message, SerializationContext(topic, MessageField.VALUE))

    def read(self, topic, kind, record):
        reader = ProtobufDeserializer(kind, schema_registry_client=self.reading)
        return reader(record, SerializationContext(topic, MessageField.VALUE))


@fixture
def registry(case):
    case.patience = PATIENCE
    return Registry(case)


@fixture
def java(case, registry, size):
    program = [size.jars, SERDES] if size.jars else [tools.class_path(SERDES.parent, SERDES), "Serdes"]
    command = [*tools.JVM, "-cp", *program, registry.url]
    child = case.spawn("java", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE).child

    def ask(*words):
        child.stdin.write(b" ".join(b64encode(it.encode() if isinstance(it, str) else it) for it in words) + b"\n")
        line = select.select([child.stdout], [], [], PATIENCE)[0] and child.stdout.readline()
        assert line, f"Java gave no answer to {words[:2]}"
        return b64decode(line)

    return ask


def compiled(folder, text):
    """Returns protoc's descriptor of a text."""
    (folder / "file.proto").write_text(text)
    places = [f"-I{folder}", f"-I{Path(protoc.__file__).parent}/_proto", f"-o{folder}/set"]
    assert protoc.main(["protoc", *places, "--include_imports", "file.proto"]) == 0
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file:
        pool.Add(file)
    return pool.FindFileByName("file.proto")


def message_of(descriptor, name, value):
    return json_format.ParseDict(value, message_factory.GetMessageClass(descriptor.pool.FindMessageTypeByName(name))())


def without_extensions(descriptor):
    """Java's release 5.5 would register descriptor.proto, with wrong ranges that overlap."""
    file = descriptor_pb2.FileDescriptorProto.FromString(descriptor.serialized_pb)
    del file.dependency[:], file.extension[:]
    return file.SerializeToString()


def id_of(record):
    return int.from_bytes(record[1:5])


@mark.parametrize("source", ["text", "descriptor", "redpanda", "confluent-text", "confluent-descriptor"])
def test_java_and_python_read_each_others_records_of_generated_files(case, registry, java, size, source):
    random, records = Random(size.seed), 0
    files = [generated.File(random, f"p{number}") for number in range(size.files)]
    descriptors = {file: compiled(case.home, file.text) for file in files}
    spell = {
        "text": lambda file: file.text,
        "descriptor": lambda file: b64encode(descriptors[file].serialized_pb).decode(),
        "redpanda": lambda file: file.in_redpanda,
        "confluent-text": lambda file: java("print-text", file.text).decode(),
        "confluent-descriptor": lambda file: java("print-descriptor", descriptors[file].serialized_pb).decode(),
    }
    texts = {file.package: spell[source](file) for file in files}
    is_copied = source not in ("text", "descriptor")
    ids = registry.copy(source, texts) if is_copied else [registry.register(*it) for it in texts.items()]
    for file, first_id in zip(files, ids, strict=True):
        topic, descriptor = file.package, descriptors[file]
        # Release 5.5 prints few options of a descriptor.
        is_whole = bool(size.jars) or not file.has_options
        for_java = descriptor.serialized_pb if is_whole else without_extensions(descriptor)
        keeps_id = not file.shifted or source.endswith("descriptor")
        if source in ("redpanda", "confluent-text"):
            assert registry.register(topic, file.text) == first_id, file.text
        messages = {name: message_of(descriptor, name, value) for name, value in file.values.items()}
        written = {name: registry.write(topic, message) for name, message in messages.items()}
        for name, message in messages.items():
            of_python = written[name]
            of_java = java("write", topic, for_java, name, message.SerializeToString())
            if is_whole or source != "confluent-descriptor":
                assert (id_of(of_python) == first_id) == keeps_id, file.text
            # Java's text has the custom options that Confluent drops of Python's descriptor.
            if is_whole and not (file.has_options and source == "confluent-descriptor"):
                assert id_of(of_java) == id_of(of_python), file.text
            for record in of_python, of_java:
                read_name, fields = java("read", topic, record).decode().split("\n", 1)
                assert read_name == name, file.text
                assert text_format.Parse(fields, type(message)()) == message
                assert registry.read(topic, type(message), record) == message
                records += 1
    assert any(file.shifted for file in files), "no file has a map before a nested message"
    say(f"both have read {records} records")


def test_redpandas_id_keeps_its_indexes_and_one_registration_moves_the_writers_with_others(case, registry, java):
    frame, tags = 'syntax = "proto3"; package p; message M { %s %s }', "map<string, string> tags = 1;"
    nested = "message Paid { int64 cents = 1; } message Refunded { int64 cents = 1; }"
    stored, look_up = frame % (nested, tags), {"auto.register.schemas": False}
    registry.copy("redpanda", {"t": stored})
    refunded = message_of(compiled(case.home, stored), "p.M.Refunded", {"cents": 250})
    paid = message_of(compiled(case.home, frame % (tags, nested)), "p.M.Paid", {"cents": 250})
    old = registry.write("t", refunded)
    # Redpanda gave both files one id. The records are equal, so no schema for that id can tell them apart.
    assert registry.write("t", paid, look_up) == old
    records = [old, registry.write("t", paid), registry.write("t", paid, look_up), registry.write("t", refunded)]
    read = [(id_of(it), java("read", "t", it).decode().split()[0]) for it in records]
    assert read == [(1, "p.M.Refunded"), (2, "p.M.Paid"), (2, "p.M.Paid"), (1, "p.M.Refunded")]


def test_python_reads_and_continues_a_file_that_imports_protovalidate_without_a_reference(case, registry):
    jars = Path(tools.class_path(SERDES.parent, SERDES).split(":")[0])
    zipfile.ZipFile(next(jars.glob("protovalidate-*.jar"))).extract("buf/validate/validate.proto", case.home)
    frame = 'syntax = "proto3"; import "buf/validate/validate.proto"; message User { string name = 1 [%s]; }'
    text = frame % "(buf.validate.field).string.min_len = 1, (buf.validate.field).required = true"
    registry.copy("redpanda", {"users": frame % "(.buf.validate.field) = { string { min_len: 1 } required: true }"})
    descriptor = compiled(case.home, text)
    assert [registry.register("users", it) for it in (text, b64encode(descriptor.serialized_pb).decode())] == [1, 1]
    user = message_of(descriptor, "User", {"name": "Ada"})
    # The serializer registers the real file as a reference.
    records = [b"\0\0\0\0\1\0" + user.SerializeToString(), registry.write("users", user)]
    assert [registry.read("users", type(user), record) for record in records] == [user, user]
    assert registry.operator.get_versions("users-value") == [1, 2]


def test_python_reads_the_options_of_connects_converter_without_their_import(case, registry):
    frame = 'syntax = "proto3"; %s message Row { int32 a = 1 %s; %s }'
    option = '[(confluent.field_meta) = { params: [ { key: "%s", value: "%s" } ] }]'
    price = f"confluent.type.Decimal price = 2 {option % ('scale', 2)};"
    text = frame % ('import "confluent/type/decimal.proto";', option % ("connect.type", "int16"), price)
    row = message_of(compiled(case.home, frame % ("", "", "")), "Row", {"a": 7})
    record = registry.register("rows", text).to_bytes(5) + b"\0" + row.SerializeToString()
    assert registry.read("rows", type(row), record) == row


def test_models_of_pydantic_and_zod_may_widen_but_not_narrow(registry):
    install = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", ZOD, "--prefix"]
    packages = tools.cached("zod", ZOD, lambda to: run(*install, to)) / "node_modules"
    changes = json.loads(run(tools.python(HERE / "models"), HERE / "models/models.py"))
    changes += json.loads(run("node", HERE / "models/models.js", env=os.environ | {"NODE_PATH": str(packages)}))
    assert len(changes) == 15
    for topic, (first, *others) in enumerate(changes):
        registry.register(topic, json.dumps(first), "JSON")
        schemas = [Schema(json.dumps(other), "JSON") for other in others]
        assert [registry.operator.test_compatibility(f"{topic}-value", it) for it in schemas] == [True, False], first
