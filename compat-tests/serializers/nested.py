"""Checks that the indexes which Confluent's Python serializer writes name the right message in the stored text."""

import re
from pathlib import Path

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from harness import Failure

FILE = """syntax = "proto3";
message M {
  map<string, string> tags = 1;
  message Paid { int64 cents = 1; }
  message Refunded { int64 cents = 1; }
}
"""


def check(settings: dict[str, str], folder: Path) -> None:
    (folder / "nested.proto").write_text(FILE)
    if protoc.main(["protoc", f"-I{folder}", f"-o{folder}/nested", "nested.proto"]):
        raise Failure("protoc failed")
    files = descriptor_pb2.FileDescriptorSet.FromString((folder / "nested").read_bytes()).file
    paid = message_factory.GetMessageClass(message_factory.GetMessages(files)["M"].DESCRIPTOR.nested_types[1])
    for normalize in [False, True]:
        # Each step has a client of its own, so that no cache answers.
        operator, writing, viewing, reading = (SchemaRegistryClient(settings) for _ in range(4))
        context = SerializationContext(f"nested-{normalize}", MessageField.VALUE)
        operator.register_schema(f"{context.topic}-value", Schema(FILE, "PROTOBUF"))
        record = ProtobufSerializer(paid, writing, {"normalize.schemas": normalize})(paid(cents=250), context)
        assert record
        # After the id come the number of indexes and the indexes, in zigzag encoding.
        text, index = viewing.get_schema(int.from_bytes(record[1:5])).schema_str, record[7] // 2
        # Confluent's Java deserializer counts the messages that the text spells out.
        name = re.findall(r"message (\w+)", text or "")[1 + index]
        read = ProtobufDeserializer(paid, schema_registry_client=reading)(record, context)
        if name != "Paid" or read != paid(cents=250):
            raise Failure(f"M.Paid is M.{name} in the stored text, and is read as {read!r}")
