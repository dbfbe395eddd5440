"""What the tests of this folder do with librdkafka and franz-go."""

from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from harness import COMPAT, Failure, expect, say, tools

EARLIEST, ATOMIC = {"share.auto.offset.reset": "earliest"}, {"katomic.share.acks": "atomic"}


def program() -> Path:
    return tools.go(COMPAT / "go/franz-go", "./jobs")


def configure(bootstrap: str, group: str, settings: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    changes = [ConfigEntry(name, it, incremental_operation=AlterConfigOpType.SET) for name, it in settings.items()]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=changes)
    admin.incremental_alter_configs([resource])[resource].result()


def fill(bootstrap: str, topic: str, count: int, value: bytes, per_batch: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "batch.num.messages": per_batch, "log_level": 0})
    for first in range(0, count, 10_000):
        for _ in range(min(10_000, count - first)):
            producer.produce(topic, value, partition=0)
        expect("undelivered records", producer.flush(300), 0)
        if first and first % 1_000_000 == 0:
            say(f"{topic} has {first} of {count} records")


def read(bootstrap: str, topic: str) -> list[Message]:
    """Returns all records of a topic's first partition."""
    found: list[Message] = []
    with Consumer({"bootstrap.servers": bootstrap, "group.id": "check", "enable.partition.eof": True}) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while (record := consumer.poll(120)) is not None:
            if (error := record.error()) is None:
                found.append(record)
            elif error.code() == KafkaError._PARTITION_EOF:
                return found
    raise Failure(f"{topic} could not be read to its end")
