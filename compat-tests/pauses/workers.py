"""librdkafka workers on default settings, which send their offsets without a flush.

usage: workers.py BOOTSTRAP COUNT [SETTING=VALUE]...

Worker N copies partition N of `inputs` to `outputs`, one record in each transaction. It reports one line for each:

    N commit TIME OFFSET SECONDS    how long the record took, without the worker's own rests
    N abort TIME ERROR              it repeats the transaction, if need be with a new producer
    N fatal TIME ERROR
"""

import contextlib
import os
import random
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

# A worker rests for up to this many seconds. With the longer rests, a fault often finds no open transaction.
RESTS = 0.02, 0.1, 0.1, 1.0


def has_output(worker: int, offset: int) -> bool:
    """One worker never has an output, so its producer knows no topic. Another has one for every second record."""
    return worker != 1 and (worker != 2 or offset % 2 == 0)


def report(worker: int, event: str, *words: object) -> None:
    os.write(1, f"{worker} {event} {time.monotonic()} {' '.join(map(str, words))}\n".encode())


class Worker:
    def __init__(self, number: int, bootstrap: str, settings: dict[str, str]) -> None:
        self.number = number
        name, client = f"worker-{number}", {"bootstrap.servers": bootstrap} | settings
        self.settings = client | {"transactional.id": name}
        self.producer = Producer(self.settings)
        self.group = client | {"group.id": name, "enable.auto.commit": False}
        self.consumer = Consumer(self.group)
        self.consumer.assign([TopicPartition("inputs", number, 0)])

    def next_record(self) -> Message:
        while (record := self.consumer.poll(1)) is None or record.error():
            pass
        return record

    def transact(self, offset: int) -> None:
        self.producer.begin_transaction()
        if has_output(self.number, offset):
            self.producer.produce("outputs", f"{self.number} {offset}".encode(), partition=self.number % 2)
        offsets = [TopicPartition("inputs", self.number, offset + 1)]
        self.producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata())
        self.producer.commit_transaction()

    def commit(self, offset: int) -> None:
        while True:
            try:
                self.transact(offset)
                return
            except KafkaException as exception:
                error = exception.args[0]
                if error.txn_requires_abort():
                    report(self.number, "abort", error.name())
                elif error.code() != KafkaError._FENCED:
                    raise
            if self.recover() > offset:
                return

    def recover(self) -> int:
        """Ends a failed transaction. If that takes a new producer, returns the committed offset, or else 0."""
        try:
            self.producer.abort_transaction()
            return 0
        except KafkaException as exception:
            if exception.args[0].code() not in (KafkaError._FENCED, KafkaError._FATAL):
                raise
        report(self.number, "abort", "_FENCED")
        self.producer = Producer(self.settings)
        self.producer.init_transactions()
        # Like a worker that is restarted, it asks over a new connection.
        with contextlib.closing(Consumer(self.group)) as consumer:
            return consumer.committed([TopicPartition("inputs", self.number)])[0].offset

    def run(self) -> None:
        try:
            self.producer.init_transactions()
            while True:
                began = time.monotonic()
                offset = self.next_record().offset()
                assert offset is not None
                self.commit(offset)
                report(self.number, "commit", offset, time.monotonic() - began)
                time.sleep(random.uniform(0, RESTS[self.number % len(RESTS)]))
        except Exception as exception:
            report(self.number, "fatal", exception)


if __name__ == "__main__":
    given = dict(word.split("=", 1) for word in sys.argv[3:])
    for it in range(int(sys.argv[2])):
        threading.Thread(target=Worker(it, sys.argv[1], given).run).start()
