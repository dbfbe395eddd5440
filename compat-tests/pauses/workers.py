"""librdkafka workers on default settings, which send their offsets without a flush.

usage: workers.py BOOTSTRAP COUNT [SETTING=VALUE]...

Worker N copies partition N of `inputs` to `outputs`, one record in each transaction. It reports one line for each:

    N commit TIME OFFSET SECONDS    how long the record took, without the worker's own rests
    N abort TIME ERROR
    N fatal TIME ERROR
"""

import os
import random
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition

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
        name, client = f"worker-{number}", {"bootstrap.servers": bootstrap}
        self.producer = Producer(client | settings | {"transactional.id": name})
        self.consumer = Consumer(client | {"group.id": name, "enable.auto.commit": False})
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
                return self.transact(offset)
            except KafkaException as exception:
                if not exception.args[0].txn_requires_abort():
                    raise
                report(self.number, "abort", exception.args[0].name())
                self.producer.abort_transaction()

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
