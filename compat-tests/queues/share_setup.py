"""Creates and fills a queue on Katomic or Apache Kafka, and reads its dead letters."""

from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.cimpl import NewTopic
from harness import expect, until


class Queue:
    """A topic of one partition and a share group, both called `name`, and a topic for their dead letters."""

    def __init__(self, address: str, name: str, settings: Mapping[str, object] = {}) -> None:
        self.address, self.name, self.letter_topic = address, name, f"dlq.{name}"
        self.client: dict[str, Any] = {"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.producer = Producer(self.client | {"enable.idempotence": True, "linger.ms": 10_000})
        self.admin = AdminClient(self.client)
        letters = NewTopic(self.letter_topic, 1, config={"errors.deadletterqueue.group.enable": "true"})
        for created in self.admin.create_topics([NewTopic(name, 1), letters]).values():
            created.result()
        until("the topics", lambda: {name, self.letter_topic} <= self.producer.list_topics().topics.keys())
        self.producer.list_topics(name)
        own = {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": self.letter_topic}
        self.configure({**own, "errors.deadletterqueue.copy.record.enable": "true", **settings})

    def configure(self, settings: Mapping[str, object]) -> None:
        def is_applied() -> bool:
            shown = self.admin.describe_configs([ConfigResource("group", self.name)])[group].result()
            return all(shown[name].value == str(value) for name, value in settings.items())

        group = ConfigResource("group", self.name)
        for name, value in settings.items():
            group.add_incremental_config(ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET))
        self.admin.incremental_alter_configs([group])[group].result()
        until("the group's settings", is_applied)

    def produce(self, values: Iterable[object], **more: Any) -> None:
        """Writes one batch."""
        for value in values:
            self.producer.produce(self.name, str(value).encode(), partition=0, **more)
        expect("records that were not sent", self.producer.flush(60), 0)

    def letters(self) -> list[tuple[Any, Any, Any]]:
        """Returns the key, value and headers of each dead letter."""
        with closing(Consumer(self.client | {"group.id": "letters", "enable.auto.commit": False})) as consumer:
            _, end = consumer.get_watermark_offsets(TopicPartition(self.letter_topic, 0), 30)
            consumer.assign([TopicPartition(self.letter_topic, 0, 0)])
            return [(it.key(), it.value(), it.headers()) for it in consumer.consume(end, 30)] if end else []
