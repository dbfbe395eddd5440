"""A plain producer, a transactional producer and a group consumer, each of which prints its progress.

usage: application.py BOOTSTRAP NAME FORM
       application.py BOOTSTRAP TOPIC,... stored

Every 50 ms, the producers write the next number to NAME-plain, and to two partitions of NAME-transactional. The
consumer reads `feed`. A line is `MILLISECONDS ROLE PARTITION VALUE`, or `MILLISECONDS failed ROLE REASON`.
In the applications of some libraries, `MILLISECONDS died ROLE REASON` says that a plain producer or a consumer could
not be started, or that its library has given it up.

The application prints `loaded`, and starts at the end of its input. It logs in with PLAIN if COMPAT_SASL_USER and
COMPAT_SASL_PASSWORD are set. The form `short` takes the timeouts of docs/failover.md, and any other the defaults.
`stored` prints the committed values of topics.
"""

import itertools
import os
import sys
import threading
import time
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

PARTITIONS, INTERVAL = 3, 0.05
SHORT = {"socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 2000}


def report(*words: object) -> None:
    os.write(1, f"{time.time() * 1000:.0f} {' '.join(map(str, words))}\n".encode())


def plain(settings: dict[str, Any], name: str) -> None:
    def delivered(error: KafkaError | None, record: Any) -> None:
        report(*(("failed", "plain", error) if error else ("plain", 0, record.value().decode())))

    producer = Producer(settings)
    for number in itertools.count():
        producer.produce(f"{name}-plain", str(number), partition=number % PARTITIONS, on_delivery=delivered)
        producer.flush()
        time.sleep(INTERVAL)


def transactional(settings: dict[str, Any], name: str) -> None:
    producer = None
    for number in itertools.count():
        try:
            if producer is None:
                producer = Producer({**settings, "transactional.id": name})
                producer.init_transactions()
            producer.begin_transaction()
            for partition in number % PARTITIONS, (number + 1) % PARTITIONS:
                producer.produce(f"{name}-transactional", str(number), partition=partition)
            producer.commit_transaction()
            report("transactional", 0, number)
        except KafkaException as error:
            report("failed", "transactional", error)
            producer = None
        time.sleep(INTERVAL)


def consume(settings: dict[str, Any], name: str) -> None:
    consumer = Consumer({**settings, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe(["feed"])
    while True:
        if (record := consumer.poll(1)) is None:
            continue
        if record.error():
            report("failed", "consumer", record.error())
        else:
            report("consumer", record.partition(), (record.value() or b"").decode())


def stored(settings: dict[str, Any], topics: list[str]) -> None:
    consumer = Consumer({**settings, "group.id": "check", "enable.partition.eof": True, "enable.auto.commit": False})
    consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in itertools.product(topics, range(PARTITIONS))])
    ended: set[object] = set()
    while len(ended) < len(topics) * PARTITIONS:
        record = consumer.poll(120)
        assert record is not None, f"no end of {topics}"
        if error := record.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            ended.add((record.topic(), record.partition()))
        else:
            print(record.topic(), record.partition(), (record.value() or b"").decode())


if __name__ == "__main__":
    bootstrap, name, form = sys.argv[1:]
    common = {"bootstrap.servers": bootstrap, **(SHORT if form in ("short", "stored") else {})}
    if user := os.getenv("COMPAT_SASL_USER"):
        common |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": user}
        common |= {"sasl.password": os.environ["COMPAT_SASL_PASSWORD"]}
    if form == "stored":
        stored(common, name.split(","))
    else:
        report("loaded")
        sys.stdin.read()
        report("started")
        for role in plain, transactional, consume:
            threading.Thread(target=role, args=(common, name)).start()
