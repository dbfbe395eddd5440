"""resuming.py ADDRESS NAME FILE [OPEN_MS]: commits short transactions with offsets until FILE exists.

NAME is the transactional id, the topic and the group. Transaction n writes 2n to partition 0 and 2n + 1 to partition 1,
and sets the group's offset to n + 1. It stays open for OPEN_MS after each acknowledgement.

After a successful abort it repeats the transaction from memory. After a fatal error a new producer resumes at the
committed offset. It prints `committed N BEGAN ENDED`, with times in milliseconds, and for each error `retriable N WHY`,
`abortable N WHY` or `fatal N WHY`.
"""

import sys
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition


def is_fatal(error: KafkaException) -> bool:
    # produce() does not set the flag.
    return bool(error.args[0].fatal() or error.args[0].name() == "_FATAL")


class Worker:
    """One life of the application, which a fatal error ends."""

    def __init__(self, address: str, name: str, open_seconds: float) -> None:
        self.name, self.open_seconds, self.number = name, open_seconds, -1
        self.producer = Producer({"bootstrap.servers": address, "transactional.id": name})
        self.retry(self.producer.init_transactions)
        with Consumer({"bootstrap.servers": address, "group.id": name, "enable.auto.commit": False}) as consumer:
            self.group = consumer.consumer_group_metadata()
            while self.number < 0:
                try:
                    (committed,) = consumer.committed([TopicPartition(name, 0)], 10)
                    self.number = -1 if committed.error else max(committed.offset, 0)
                except KafkaException as error:
                    print("no offset yet:", error, flush=True)

    def retry(self, call: Callable[[], object]) -> None:
        while True:
            try:
                call()
                return
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
                print("retriable", self.number, error, flush=True)

    def commit(self) -> None:
        began = time.time_ns() // 10**6
        self.producer.begin_transaction()
        for partition in 0, 1:
            self.producer.produce(self.name, str(2 * self.number + partition), partition=partition)
            self.producer.flush()
            time.sleep(self.open_seconds)
        offsets = [TopicPartition(self.name, 0, self.number + 1)]
        self.retry(lambda: self.producer.send_offsets_to_transaction(offsets, self.group))
        self.retry(self.producer.commit_transaction)
        print("committed", self.number, began, time.time_ns() // 10**6, flush=True)
        self.number += 1

    def commit_or_abort(self) -> None:
        try:
            self.commit()
        except KafkaException as error:
            if is_fatal(error):
                raise
            print("abortable", self.number, error, flush=True)
            self.abort()

    def abort(self) -> None:
        """librdkafka does not call a failed lookup retriable, but lets the application try the abort again."""
        while True:
            try:
                self.producer.abort_transaction()
                return
            except KafkaException as error:
                if is_fatal(error):
                    raise
                print("retriable", self.number, error, flush=True)
                time.sleep(0.2)


def main(address: str, name: str, stop: str, open_ms: str = "10") -> None:
    while True:
        worker = Worker(address, name, int(open_ms) / 1000)
        try:
            worker.commit_or_abort()
            while not Path(stop).exists():
                worker.commit_or_abort()
            return
        except KafkaException as error:
            print("fatal", worker.number, error, flush=True)


main(*sys.argv[1:])
