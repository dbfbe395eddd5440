"""Writes an invoice and a shipment for each order, exactly once: a transaction has the outputs and the offsets."""

import logging
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

CLUSTER = {
    "bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092"),
    # By default, the client waits a minute or two for a leader that has fallen silent.
    "socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 2000,
}
REFRESH = {"topic.metadata.refresh.interval.ms": 3000}  # By default, a new topic can go unnoticed for five minutes.
NAME = os.getenv("WORKER_NAME", "shipping-1")  # Unique to each instance, and the same after its restart.
FATAL = KafkaError._FATAL, KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED
ATTEMPTS, TIMEOUT = 5, 30


def retry(call: Callable[..., object], *arguments: object) -> None:
    """Repeats a transactional call until its outcome is known."""
    while True:
        try:
            call(*arguments, TIMEOUT)
            return
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise
            logging.warning("retrying: %s", failure)


def fill(batch: list[Message], consumer: Consumer) -> None:
    """Waits for one order, and adds those that have already arrived."""
    batch.clear()
    while len(batch) < 100:
        if (order := consumer.poll(0 if batch else 1)) is None:
            if batch:
                return
        elif (error := order.error()) is None:
            batch.append(order)
        elif error.fatal() or error.code() in FATAL:
            raise KafkaException(error)
        else:
            logging.warning("cannot read: %s", error)


def offsets(orders: list[Message], plus: int = 0) -> list[TopicPartition]:
    """Returns the offset of each partition's last order in the list."""
    last = {(order.topic() or "", order.partition() or 0): order.offset() or 0 for order in orders}
    return [TopicPartition(*partition, offset + plus) for partition, offset in last.items()]


def report(error: KafkaError | None, output: Message) -> None:
    if error is not None:
        logging.warning("cannot write %s: %s", output.topic(), error)


def main() -> None:
    producer = Producer({
        **CLUSTER, "transactional.id": NAME, "partitioner": "murmur2_random", "on_delivery": report,
        "message.max.bytes": 100_000_000, "batch.size": 16_384,  # Only a topic's own limit refuses an output.
        "connections.max.idle.ms": 10_000, **REFRESH,  # Together they end librdkafka's hang after a restart of Kafka.
    })
    retry(producer.init_transactions)  # Fences an earlier instance of this name, and ends its transaction.
    consumer = Consumer({
        **CLUSTER, "group.id": "shipping", "group.instance.id": NAME, "isolation.level": "read_committed",
        "enable.auto.commit": False, "auto.offset.reset": "earliest", **REFRESH,
    })
    batch: list[Message] = []
    # A rebalance revokes all partitions. Their next owners read the unfinished batch again.
    consumer.subscribe(["orders"], on_revoke=lambda *_: batch.clear())
    failures = 0
    while failures < ATTEMPTS:
        fill(batch, consumer)
        producer.begin_transaction()
        try:
            for order in batch:
                producer.produce("invoices", b"invoice for " + (order.value() or b""), order.key())
                producer.produce("shipments", b"parcel for " + (order.value() or b""), order.key())
            with suppress(SystemError):  # The client raises that for a fatal error, which the next call names.
                producer.flush(TIMEOUT)  # Otherwise the client cannot recover once its transactional id has expired.
            retry(producer.send_offsets_to_transaction, offsets(batch, plus=1), consumer.consumer_group_metadata())
            retry(producer.commit_transaction)  # Fails if any output was refused.
            logging.info("committed %d orders", len(batch))
            failures = 0
        except KafkaException as failure:
            if failure.args[0].fatal():
                raise
            logging.warning("aborting: %s; the batch begins at %s", failure, offsets(batch[::-1]))
            retry(producer.abort_transaction)
            for first in offsets(batch[::-1]):
                consumer.seek(first)  # An abort does not rewind. Without this, the batch is lost.
            failures += 1
            time.sleep(0.2 * failures)
    sys.exit(f"stopped: {ATTEMPTS} transactions in a row were aborted")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # It is safe to end at any moment.
    try:
        main()
    except KafkaException as fatal:
        sys.exit(f"stopped: {fatal}")
