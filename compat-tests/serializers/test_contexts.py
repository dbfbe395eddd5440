"""The serializers of confluent-kafka in the registry's contexts, with ids in the value and with GUIDs in a header."""

import base64
import itertools

import orders
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory
from harness import REGISTRY, Cluster, page
from pytest import mark


def serde(kind, given, writing, reading, settings):
    """Returns a serializer, a deserializer, and the type of their values."""
    if kind == "PROTOBUF":
        files = descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(given["descriptors"])).file
        order = message_factory.GetMessages(files)["shop.Order"]
        return ProtobufSerializer(order, writing, settings), ProtobufDeserializer(order, None, reading), order
    name = given["reference"]
    writing.register_schema(name, Schema(given["referenced"], kind))
    schema = Schema(given["schema"], kind, [SchemaReference(name, name, 1)])
    if kind == "AVRO":
        return AvroSerializer(writing, schema, conf=settings), AvroDeserializer(reading), dict
    return JSONSerializer(schema, writing, conf=settings), JSONDeserializer(None, None, reading), dict


@mark.stage("serializers")
@mark.extended
def test_records_of_a_context_are_read_with_its_url_and_without_it(case):
    address = Cluster(case, 1, [REGISTRY]).start().nodes[0].registry
    case.wait("the registry", lambda: page(address, "/status/ready") is not None)
    # The default context comes last, so that no reader finds a reference there by chance.
    for version, base in [(1, "/contexts/.eu"), (2, "/contexts/us/"), (2, "")]:
        schemas = orders.schemas(version, case.home)
        for kind, in_header, read_at in itertools.product(orders.FORMATS, [False, True], {base, ""}):
            writing, reading = (SchemaRegistryClient({"url": f"http://{address}{it}"}) for it in [base, read_at])
            settings = {"schema.id.serializer": header_schema_id_serializer} if in_header else {}
            encode, decode, value_type = serde(kind, schemas[kind], writing, reading, settings)
            record = SerializationContext(f"{kind}-{version}", MessageField.VALUE, [])
            value = value_type(**orders.order(version, "writer"))
            assert decode(encode(value, record), record) == value, (base, kind, in_header, read_at)
            assert bool(record.headers) == in_header
    assert reading.get_contexts() == [".", ".eu", ".us"]
