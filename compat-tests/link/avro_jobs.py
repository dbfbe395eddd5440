"""The fan-out worker's input: numbered Avro records, with two schemas whose ids come from the old registry."""

import io
import json
import struct

import fastavro
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness import Case, Failure
from records import KEYS, PARTITIONS, TopicWriter

TOPIC, SUBJECT = "jobs", "jobs-value"
FIELDS = [{"name": "number", "type": "long"}, {"name": "note", "type": "string", "default": ""}]
# A new registry would give neither of these ids.
SCHEMAS = {at: {"type": "record", "name": "Job", "fields": FIELDS[:count]} for count, at in enumerate([41, 57], 1)}


def store_schemas(producer: Producer) -> None:
    """Writes `_schemas` as Confluent's registry does."""
    for version, (schema_id, schema) in enumerate(SCHEMAS.items(), 1):
        key = {"keytype": "SCHEMA", "subject": SUBJECT, "version": version, "magic": 1}
        value = {
            "subject": SUBJECT,
            "version": version,
            "id": schema_id,
            "schema": json.dumps(schema),
            "deleted": False,
        }
        producer.produce("_schemas", json.dumps(value).encode(), json.dumps(key).encode())


def check_ids(registry: SchemaRegistryClient) -> None:
    """Registers the old schemas again, as a serializer does at its start, and then a new one."""
    ids = [registry.register_schema(SUBJECT, Schema(json.dumps(schema), "AVRO")) for schema in SCHEMAS.values()]
    ids.append(registry.register_schema("new-value", Schema('"string"', "AVRO")))
    if ids != [*SCHEMAS, max(SCHEMAS) + 1]:
        raise Failure(f"the registry gives the ids {ids}")


def decode(registry: SchemaRegistryClient, values: list[bytes]) -> list[str]:
    deserializer, context = AvroDeserializer(registry), SerializationContext(TOPIC, MessageField.VALUE)
    return [str(deserializer(value, context)["number"]) for value in values]


class JobWriter(TopicWriter):
    """Writes each number to the Streams application's topic, and as an Avro record to the worker's."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        super().__init__(case, bootstrap)
        self.schemas = [(schema_id, fastavro.parse_schema(schema)) for schema_id, schema in SCHEMAS.items()]

    def send(self, key: int, value: str) -> None:
        super().send(key, value)
        schema_id, schema = self.schemas[int(value) // KEYS % len(self.schemas)]
        out = io.BytesIO()
        out.write(struct.pack(">bi", 0, schema_id))
        fastavro.schemaless_writer(out, schema, {"number": int(value), "note": "moved"})
        self.producer.produce(TOPIC, out.getvalue(), str(key).encode(), key % PARTITIONS, on_delivery=self.delivered)
