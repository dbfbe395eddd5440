"""A transactional producer and a read_committed consumer that keep running, and can move to another listener."""

import logging
import threading
from collections import Counter
from collections.abc import Callable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import Failure, expect, retry, until

PATIENCE_S = 60
TOPIC, PARTITIONS, ABORT_EVERY = "orders", 3, 5
# librdkafka reports these while a node restarts, and recovers from them by itself.
PASSING = {KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN}
LOG = logging.getLogger("clients")


def secured_client(user: str, password: str) -> dict[str, str]:
    """Returns the client settings that docs/security.md names."""
    login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": "ca.pem", **login}


def retried(call: Callable[[float], object]) -> None:
    retry(lambda: call(PATIENCE_S), KafkaException, PATIENCE_S)


class Load:
    def __init__(self) -> None:
        self.begun = 0
        self.committed: list[int] = []
        self.failed: list[str] = []
        self.read: Counter[bytes | None] = Counter()
        self.positions: dict[int | None, int] = {}
        self.crashes: list[str] = []
        self.stop_writing, self.stop_reading = threading.Event(), threading.Event()
        self.threads: list[threading.Thread] = []

    def start(self, client: dict[str, str]) -> None:
        self.stop_writing.clear()
        self.stop_reading.clear()
        works = (self.write, self.consume)
        self.threads = [threading.Thread(target=self.guarded, args=(work, client), daemon=True) for work in works]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        self.stop_writing.set()
        self.stop_reading.set()
        until("the clients stop", lambda: not any(thread.is_alive() for thread in self.threads))
        expect("errors that ended a client", self.crashes, [])

    def guarded(self, work: Callable[[dict[str, str]], None], client: dict[str, str]) -> None:
        try:
            work(client)
        except Exception as error:
            self.crashes.append(f"{work.__name__}: {error!r}")

    def write(self, client: dict[str, str]) -> None:
        producer = Producer({**client, "transactional.id": "app-writer", "logger": LOG})
        retried(producer.init_transactions)
        while not self.stop_writing.wait(0.02):
            self.begun += 1
            try:
                self.transact(producer, self.begun)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                self.failed.append(f"transaction {self.begun}: {error.args[0]}")
                retried(producer.abort_transaction)

    def transact(self, producer: Producer, number: int) -> None:
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, f"{number}/{partition}".encode(), partition=partition)
        if number % ABORT_EVERY == 0:
            # Without the flush, the records would never reach the broker.
            producer.flush(PATIENCE_S)
            retried(producer.abort_transaction)
        else:
            retried(producer.commit_transaction)
            self.committed.append(number)

    def consume(self, client: dict[str, str]) -> None:
        settings = {"group.id": "app-reader", "isolation.level": "read_committed", "auto.offset.reset": "error"}
        consumer = Consumer({**client, **settings, "auto.commit.interval.ms": 500, "logger": LOG})
        try:
            consumer.subscribe([TOPIC], on_assign=self.resume)
            while not self.stop_reading.is_set():
                message = consumer.poll(0.1)
                if message is None:
                    continue
                if error := message.error():
                    if error.code() not in PASSING:
                        raise KafkaException(error)
                    continue
                self.read[message.value()] += 1
                self.positions[message.partition()] = (message.offset() or 0) + 1
        finally:
            consumer.close()

    def resume(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        """Continues from the consumer's own positions, so that a record read twice is in the log twice."""
        at = [(one.partition, self.positions.get(one.partition, OFFSET_BEGINNING)) for one in partitions]
        consumer.assign([TopicPartition(TOPIC, partition, offset) for partition, offset in at])

    def wait_for_progress(self, transactions: int = 3) -> None:
        """Waits until so many more transactions are committed and read."""
        wanted = len(self.committed) + transactions

        def has_progressed() -> bool:
            expect("errors that ended a client", self.crashes, [])
            return len(self.committed) >= wanted and all(map(self.read.get, records_of(self.committed[wanted - 1])))

        until("transactions are committed and read", has_progressed)

    def finish(self) -> None:
        """Stops the clients, and compares what was read with what was committed."""
        self.stop_writing.set()
        until("the producer stops", lambda: not self.threads[0].is_alive())
        committed = {record for number in self.committed for record in records_of(number)}
        until("the last transaction is read", lambda: all(map(self.read.get, records_of(self.committed[-1]))))
        self.stop()
        expect("committed records that were not read", sorted(committed - self.read.keys()), [])
        expect("records that were read but not committed", [one for one in self.read if one not in committed], [])
        expect("records that were read twice", [one for one, times in self.read.items() if times > 1], [])
        if self.failed:
            raise Failure(f"{len(self.failed)} of {self.begun} transactions failed: {self.failed}")


def records_of(number: int) -> list[bytes]:
    return [f"{number}/{partition}".encode() for partition in range(PARTITIONS)]
