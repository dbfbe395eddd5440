"""The numbered records of a case: written at a steady rate, read back, and compared.

Record n has the value n and the key n mod 10. An application with a state store appends the count of the key.
"""

import collections
import threading
from collections.abc import Callable, Sequence
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from harness import Case, Failure

KEYS = 10
PARTITIONS = 2
FEED_INTERVAL = 0.05


def client_config(bootstrap: str) -> dict[str, Any]:
    """For the driver's own clients, which reconnect quickly so that the case waits only for the application."""
    return {
        "bootstrap.servers": bootstrap,
        "reconnect.backoff.max.ms": 300,
        "retry.backoff.max.ms": 300,
        "topic.metadata.refresh.interval.ms": 1000,
        "metadata.max.age.ms": 900_000,
        "log_level": 0,
    }


class Feed:
    """A thread that passes 0, 1, 2, ... to `write`, `rate` numbers a second, while they are below `limit()`.

    `count` is the next number.
    """

    def __init__(self, case: Case, rate: int, write: Callable[[range], None], limit: Callable[[], int]) -> None:
        self.rate, self.write, self.limit = rate, write, limit
        self.count = 0
        self.paused = False
        self.error: Exception | None = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        case.checks.append(self.check)
        case.callback(self.stop)

    def run(self) -> None:
        size = max(1, round(self.rate * FEED_INTERVAL))
        try:
            while not self.stopping.wait(size / self.rate):
                if not self.paused and self.count < self.limit():
                    # Counted first, so that no number from `count` on has been written yet.
                    self.count += size
                    self.write(range(self.count - size, self.count))
        except Exception as error:
            self.error = error

    def check(self) -> None:
        if self.error:
            raise Failure(f"the input could not be written: {self.error}")

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()


class TopicWriter:
    """Writes to the topic `in` with an idempotent producer."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.producer = Producer({**client_config(bootstrap), "enable.idempotence": True, "message.timeout.ms": 0})
        # Left open, it would create its topics on the next node that gets one of these ports.
        case.callback(self.producer.close)
        case.callback(self.producer.purge)

    def write(self, numbers: range) -> None:
        for number in numbers:
            self.send(number % KEYS, str(number))
        self.producer.poll(0)

    def send(self, key: int, value: str) -> None:
        self.producer.produce("in", value.encode(), str(key).encode(), key % PARTITIONS, on_delivery=self.delivered)

    @staticmethod
    def delivered(error: KafkaError | None, _record: Message) -> None:
        if error:
            raise Failure(str(error))


class Reader:
    """Reads the committed records of some topics from their beginning."""

    def __init__(self, case: Case, bootstrap: str, topics: Sequence[str]) -> None:
        self.values: list[str] = []
        self.unfinished = {(topic, partition) for topic in topics for partition in range(PARTITIONS)}
        self.bootstrap = bootstrap
        # Not OFFSET_BEGINNING: its lookup fails for good at a Kafka node that has just started.
        self.positions = dict.fromkeys(self.unfinished, 0)
        self.consumer = self.connect()
        case.callback(lambda: self.consumer.close())

    def reconnect(self) -> None:
        """Continues with a new consumer, so that the case does not depend on how the old one recovers."""
        self.consumer.close()
        self.consumer = self.connect()

    def connect(self) -> Consumer:
        consumer = Consumer(
            {
                **client_config(self.bootstrap),
                "group.id": "checker",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_committed",
                "auto.offset.reset": "error",
                "fetch.wait.max.ms": 100,
            }
        )
        consumer.assign([TopicPartition(*partition, offset) for partition, offset in self.positions.items()])
        return consumer

    def poll(self) -> list[str]:
        """All values so far."""
        while records := self.consumer.consume(1000, 0):
            for record in records:
                error = record.error()
                if error is None:
                    self.values.append((record.value() or b"").decode())
                    self.positions[str(record.topic()), record.partition() or 0] = (record.offset() or 0) + 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    self.unfinished -= {(record.topic(), record.partition())}
                elif error.code() == KafkaError._AUTO_OFFSET_RESET:
                    raise Failure(f"records that were read are gone: {error.str()}")
        return self.values

    def has(self, numbers: range) -> bool:
        return {int(value.split()[0]) for value in self.poll()}.issuperset(numbers)

    def reached_end(self) -> bool:
        self.poll()
        return not self.unfinished


def read_all(case: Case, bootstrap: str, topics: Sequence[str]) -> list[str]:
    reader = Reader(case, bootstrap, topics)
    case.wait(f"the end of {', '.join(topics)}", reader.reached_end)
    return reader.values


def compare(values: Sequence[str], count: int, counted: bool) -> list[str]:
    """How the values differ from the records 0 to count - 1, each stored once and, if `counted`, with its count."""
    expected = collections.Counter(f"{n} {n // KEYS + 1}" if counted else str(n) for n in range(count))
    stored = collections.Counter(values)
    differences = {
        "missing": [value for value in expected if value not in stored],
        "duplicated": [value for value, times in stored.items() if times > 1],
        "unexpected": [value for value in stored if value not in expected],
    }
    return [f"{len(found)} {kind} (first: {found[0]!r})" for kind, found in differences.items() if found]
