"""Does the jobs of test_serializers.py with the serializers of confluent-kafka."""

import base64
import json
import sys
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory


class Client:
    def __init__(self, settings: dict[str, Any]) -> None:
        kafka = {"bootstrap.servers": ",".join(settings["brokers"]), "log_level": 0}
        # Each request retries a dead URL before it tries the next, by default for seconds.
        registry = {"url": ",".join(settings["urls"]), "retries.wait.ms": 50}
        if "user" in settings:
            kafka |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
            kafka |= {"sasl.username": settings["user"], "sasl.password": settings["password"]}
            registry["basic.auth.user.info"] = f"{settings['user']}:{settings['password']}"
        self.producer = Producer(kafka | {"enable.idempotence": True})
        self.consumer = Consumer(kafka | {"group.id": "python", "enable.auto.commit": False, "fetch.wait.max.ms": 50})
        # Reading has a cache of its own, so that it must ask the registry.
        self.writing, self.reading = SchemaRegistryClient(registry), SchemaRegistryClient(registry)
        self.order: Any = None

    def write(self, job: dict[str, Any], context: SerializationContext) -> None:
        kind, name, value = job["format"], job["reference"], job["value"]
        serializer: Any
        if kind == "PROTOBUF":
            files = descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(job["descriptors"])).file
            self.order = message_factory.GetMessages(files)["shop.Order"]
            serializer, value = ProtobufSerializer(self.order, self.writing), self.order(**value)
        else:
            self.writing.register_schema(name, Schema(job["referenced"], kind))
            schema = Schema(job["schema"], kind, [SchemaReference(name, name, 1)])
            serializer = (
                AvroSerializer(self.writing, schema) if kind == "AVRO" else JSONSerializer(schema, self.writing)
            )
        errors = []
        self.producer.produce(
            job["topic"], serializer(value, context), on_delivery=lambda error, _: errors.append(error)
        )
        self.producer.flush()
        if errors != [None]:
            raise KafkaException(errors)

    def read(self, job: dict[str, Any], context: SerializationContext) -> list[Any]:
        self.consumer.assign([TopicPartition(job["topic"], 0, 0)])
        values = [record.value() for record in self.consumer.consume(job["count"])]
        decode: Any
        if job["format"] == "PROTOBUF":
            decode = ProtobufDeserializer(self.order, schema_registry_client=self.reading)
            return [json_format.MessageToDict(decode(value, context)) for value in values]
        if job["format"] == "AVRO":
            decode = AvroDeserializer(self.reading)
        else:
            decode = JSONDeserializer(None, schema_registry_client=self.reading)
        return [decode(value, context) for value in values]


def main() -> None:
    client = Client(json.loads(sys.argv[1]))
    for job in map(json.loads, sys.stdin):
        work = client.write if "value" in job else client.read
        print(json.dumps(work(job, SerializationContext(job["topic"], MessageField.VALUE))), flush=True)


if __name__ == "__main__":
    main()
