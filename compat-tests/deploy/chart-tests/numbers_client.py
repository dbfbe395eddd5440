"""Kafka clients. usage: numbers_client.py write|read TOPIC NAME=VALUE...

`write` runs until SIGTERM. A transactional producer commits each number to partitions 0 and 1, an idempotent one sends
numbers to partition 2, and a member of a group reads all three. A line is `SECONDS committed|sent|read [PARTITION] N`,
or `SECONDS aborted|failed REASON`. `read` prints the committed records as `PARTITION N`.
"""

import itertools
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import retry

TRANSACTIONAL, IDEMPOTENT = (0, 1), 2
STOPPED = threading.Event()


def report(*words: object) -> None:
    os.write(1, f"{time.time():.2f} {' '.join(map(str, words))}\n".encode())


def numbers() -> Iterator[int]:
    return itertools.takewhile(lambda _: not STOPPED.wait(0.1), itertools.count())


def commit(topic: str, settings: dict[str, str]) -> None:
    producer = Producer({**settings, "transactional.id": topic})
    retry(producer.init_transactions, KafkaException, 120)
    for number in numbers():
        producer.begin_transaction()
        try:
            for partition in TRANSACTIONAL:
                producer.produce(topic, str(number), partition=partition)
            retry(producer.commit_transaction, KafkaException, 120)
            report("committed", number)
        except KafkaException as error:
            report("aborted", number, error)
            retry(producer.abort_transaction, KafkaException, 120)


def send(topic: str, settings: dict[str, str]) -> None:
    def delivered(error: KafkaError | None, record: Any) -> None:
        report(*(("failed", error) if error else ("sent", record.value().decode())))

    producer = Producer({**settings, "enable.idempotence": True})
    for number in numbers():
        producer.produce(topic, str(number), partition=IDEMPOTENT, on_delivery=delivered)
        producer.flush()


def follow(topic: str, settings: dict[str, str]) -> None:
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while not STOPPED.is_set():
        if (record := consumer.poll(0.2)) is not None and not record.error():
            report("read", record.partition(), (record.value() or b"").decode())
    consumer.close()


def write(topic: str, settings: dict[str, str]) -> None:
    signal.signal(signal.SIGTERM, lambda *_: STOPPED.set())
    with ThreadPoolExecutor(3) as threads:
        roles = [threads.submit(role, topic, settings) for role in (commit, send, follow)]
        for role in roles:
            role.add_done_callback(lambda _: STOPPED.set())
    for role in roles:
        role.result()


def read(topic: str, settings: dict[str, str]) -> None:
    consumer = Consumer({**settings, "group.id": topic, "enable.partition.eof": True, "enable.auto.commit": False})
    for partition in *TRANSACTIONAL, IDEMPOTENT:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        while (record := consumer.poll(60)) is not None and not record.error():
            print(partition, (record.value() or b"").decode())
        error = None if record is None else record.error()
        assert error and error.code() == KafkaError._PARTITION_EOF, error


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2], dict(it.split("=", 1) for it in sys.argv[3:]))
