"""A Kafka client. usage: numbers_client.py write|read TOPIC NAME=VALUE...

`write` commits each number to both partitions and prints it, until SIGTERM. `read` prints the committed records.
"""

import itertools
import signal
import sys
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import retry

PARTITIONS = 0, 1


def write(topic: str, settings: dict[str, str]) -> None:
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    producer = Producer({**settings, "transactional.id": topic})
    retry(producer.init_transactions, KafkaException, 120)
    for number in itertools.takewhile(lambda _: not stopped.wait(0.1), itertools.count()):
        producer.begin_transaction()
        try:
            for partition in PARTITIONS:
                producer.produce(topic, str(number), partition=partition)
            retry(producer.commit_transaction, KafkaException, 120)
            print("committed", number, flush=True)
        except KafkaException as error:
            print("aborted", number, error, flush=True)
            retry(producer.abort_transaction, KafkaException, 120)


def read(topic: str, settings: dict[str, str]) -> None:
    consumer = Consumer({**settings, "group.id": topic, "enable.partition.eof": True, "enable.auto.commit": False})
    for partition in PARTITIONS:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        while (record := consumer.poll(60)) is not None and not record.error():
            print("committed", (record.value() or b"").decode())
        error = None if record is None else record.error()
        assert error and error.code() == KafkaError._PARTITION_EOF, error


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2], dict(it.split("=", 1) for it in sys.argv[3:]))
