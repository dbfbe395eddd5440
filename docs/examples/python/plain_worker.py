"""Writes an invoice and a shipment for each order, at least once: it produces, checks the reports, and commits."""

import logging
import os
import signal
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

NAME = os.getenv("WORKER_NAME", "shipping-1")  # Unique to each instance, and the same after its restart.
# This client.id asks for the fused mode. It has no effect unless the nodes enable that mode.
CLUSTER = {
    "bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092"), "client.id": f"outbox.{NAME}",
    # By default, the client waits a minute or two for a leader that has fallen silent.
    "socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 2000,
}
FATAL = KafkaError._FATAL, KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED
ATTEMPTS, TIMEOUT = 5, 30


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


def send(batch: list[Message], producer: Producer) -> None:
    """Returns only if every output was acknowledged."""
    reports: list[tuple[KafkaError | None, Message]] = []
    for order in batch:
        source = f"{order.topic()}-{order.partition()}-{order.offset()}"  # A deduplicated topic drops repeats by it.
        for topic, prefix in ("invoices", b"invoice for "), ("shipments", b"parcel for "):
            value = prefix + (order.value() or b"")
            producer.produce(topic, value, order.key(), headers={"id": source}, callback=lambda *it: reports.append(it))
    while waiting := producer.flush(TIMEOUT):
        logging.warning("waiting for %d outputs", waiting)
    for error, output in reports:  # flush() also returns 0 if every output was refused.
        if error is not None:
            sys.exit(f"stopped: cannot write to {output.topic()}: {error}")


def rewind(consumer: Consumer, partitions: list[TopicPartition]) -> None:
    """Goes back to the committed offsets. Asking for them also makes the leader drop a fused batch."""
    while True:
        try:
            for partition in consumer.committed(partitions, TIMEOUT):
                if partition.error is not None:
                    raise KafkaException(partition.error)
                partition.offset = partition.offset if partition.offset >= 0 else OFFSET_BEGINNING
                consumer.seek(partition)
            return
        except KafkaException as failure:
            if failure.args[0].code() in FATAL:
                raise
            logging.warning("retrying: %s", failure)
            time.sleep(1)


def main() -> None:
    # With this partitioner, a repeat goes to the partition of its original even if it has no key.
    producer = Producer({
        **CLUSTER, "enable.idempotence": True, "partitioner": "murmur2",
        "message.max.bytes": 100_000_000, "batch.size": 16_384,  # Only a topic's own limit refuses an output.
    })
    consumer = Consumer({
        **CLUSTER, "group.id": "shipping", "group.instance.id": NAME, "isolation.level": "read_committed",
        "enable.auto.commit": False, "auto.offset.reset": "earliest",
        "topic.metadata.refresh.interval.ms": 3000,  # By default, a new topic can go unnoticed for five minutes.
    })
    batch: list[Message] = []
    # A rebalance revokes all partitions. Their next owners read the unfinished batch again.
    consumer.subscribe(["orders"], on_revoke=lambda *_: batch.clear())
    failures = 0
    while failures < ATTEMPTS:
        fill(batch, consumer)
        send(batch, producer)
        last = {(order.topic() or "", order.partition() or 0): order.offset() or 0 for order in batch}
        offsets = [TopicPartition(*partition, offset + 1) for partition, offset in last.items()]
        try:
            if errors := [it.error for it in consumer.commit(offsets=offsets, asynchronous=False) if it.error]:
                raise KafkaException(errors[0])
            logging.info("committed %d orders", len(batch))
            failures = 0
        except KafkaException as failure:
            logging.warning("rewinding: %s", failure)
            rewind(consumer, offsets)
            failures += 1
    sys.exit(f"stopped: {ATTEMPTS} commits in a row failed")


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # It is safe to end at any moment.
    try:
        main()
    except KafkaException as fatal:
        sys.exit(f"stopped: {fatal}")
