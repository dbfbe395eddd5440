"""The librdkafka clients of running.py, which describes the arguments and the output."""

import itertools
import os
import sys
import threading
import time
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

BOOTSTRAP, TOPIC, LIMIT = sys.argv[1:]


def report(event: str, role: str, text: object) -> None:
    os.write(1, f"{event} {role} {text}\n".encode())


def send(producer: Producer, value: str, partition: int) -> None:
    errors: list[KafkaError | None] = []
    producer.produce(TOPIC, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors[0]:
        raise KafkaException(errors[0])


def produce(role: str) -> None:
    is_transactional = role == "transactional"
    own: dict[str, Any] = {"transactional.id": TOPIC} if is_transactional else {"enable.idempotence": True}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **own})
    if is_transactional:
        producer.init_transactions()
    for number in itertools.count():
        while number >= os.path.getsize(LIMIT):
            time.sleep(0.05)
        try:
            if is_transactional:
                producer.begin_transaction()
            send(producer, f"{role}-{number}", number % 3)
            if is_transactional:
                producer.commit_transaction()
            report("acknowledged", role, f"{role}-{number}")
        except KafkaException as error:
            report("failed", role, error)
            if is_transactional:
                producer.abort_transaction()


def consume(role: str) -> None:
    own: dict[str, Any] = {"enable.auto.commit": False} if role == "assign" else {"group.protocol": role}
    consumer = Consumer(
        {"bootstrap.servers": BOOTSTRAP, "group.id": f"{TOPIC}-{role}", "auto.offset.reset": "earliest", **own}
    )
    if role == "assign":
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(3)])
    else:
        consumer.subscribe([TOPIC])
    while True:
        for record in consumer.consume(100, 0.2):
            report("failed" if record.error() else "read", role, record.error() or (record.value() or b"").decode())


def end(failure: threading.ExceptHookArgs) -> None:
    report("ended", "by", failure.exc_value)
    os._exit(1)


threading.excepthook = end
for name in "idempotent", "transactional":
    threading.Thread(target=produce, args=[name]).start()
for name in "classic", "consumer", "assign":
    threading.Thread(target=consume, args=[name]).start()
