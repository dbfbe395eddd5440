"""Topics whose keys count the records of each partition."""

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Cluster, Node, expect

RECORD_BYTES = 8000
VALUE = os.urandom(RECORD_BYTES)


class Topic:
    """A row is one record in each partition. `rows` counts those that a consumer is to get."""

    def __init__(
        self, cluster: Cluster, name: str, partitions: int = 4, factor: int = 3, settings: dict[str, Any] | None = None
    ) -> None:
        self.cluster, self.name, self.partitions, self.rows = cluster, name, range(partitions), 0
        self.config: dict[str, Any] = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "batch.num.messages": 16}
        self.config |= settings or {}
        admin = AdminClient(self.config)
        admin.create_topics([NewTopic(name, partitions, min(factor, len(cluster.nodes)))])[name].result(60)

    def listed_followers(self) -> list[Node]:
        listed = AdminClient(self.config).list_topics(self.name, 60).topics[self.name].partitions[0]
        return [node for node in self.cluster.nodes if node.id in listed.replicas and node.id != listed.leader]

    @contextlib.contextmanager
    def producer(self, **settings: Any) -> Iterator[Producer]:
        errors: list[object] = []
        reports = {"on_delivery": lambda error, _: errors.append(error), "enable.idempotence": True}
        producer = Producer(self.config | reports | settings)
        producer.list_topics(self.name, 60)
        yield producer
        expect("unacknowledged records", producer.flush(60), 0)
        expect("failed records", [*filter(None, errors)], [])

    def send(self, producer: Producer, rows: int, is_counted: bool = True) -> None:
        for _ in range(rows):
            for partition in self.partitions:
                producer.produce(self.name, VALUE, str(self.rows) if is_counted else "aborted", partition)
            self.rows += is_counted

    def fill(self, megabytes: float) -> Self:
        with self.producer() as producer:
            self.send(producer, int(megabytes * 1e6 / RECORD_BYTES / len(self.partitions)))
        return self

    def transact(self, count: int, rows: int) -> None:
        """Every fourth transaction is aborted."""
        with self.producer(**{"transactional.id": self.name}) as producer:
            producer.init_transactions(60)
            for number in range(count):
                commits = number % 4 != 1
                producer.begin_transaction()
                self.send(producer, rows, commits)
                producer.flush(60)
                (producer.commit_transaction if commits else producer.abort_transaction)(60)

    def row_seconds(self, megabits: float) -> float:
        return len(self.partitions) * RECORD_BYTES * 8 / (megabits * 1e6)

    def write_evenly(self, megabits: float, seconds: float) -> None:
        """Never exceeds the rate. `growing` sends a burst after its producer has waited, which can fill a link."""
        with self.producer() as producer:
            for _ in range(round(seconds / self.row_seconds(megabits))):
                due = time.monotonic() + self.row_seconds(megabits)
                self.send(producer, 1)
                producer.flush(60)
                time.sleep(max(due - time.monotonic(), 0))

    @contextlib.contextmanager
    def growing(self, megabits: float) -> Iterator[None]:
        """Writes at this rate, or as fast as the cluster acknowledges."""
        is_over, row_seconds = threading.Event(), self.row_seconds(megabits)

        def write() -> None:
            with self.producer() as producer:
                due = time.monotonic()
                while not is_over.wait(0.02):
                    producer.poll(0)
                    while due < time.monotonic() and len(producer) < 400:
                        self.send(producer, 1)
                        due += row_seconds

        with ThreadPoolExecutor() as pool:
            writing = pool.submit(write)
            try:
                yield
            finally:
                is_over.set()
            writing.result()
