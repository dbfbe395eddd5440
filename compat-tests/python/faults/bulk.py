"""A bulk producer beside a run's own clients, and the check of its records.

It sends bursts that are far larger than the leader's window, so the other clients' writes pass its queue.
"""

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

TOPIC = "bulk"
RECORD_BYTES, BURST_RECORDS = 250_000, 64
# The mean rate and the total are limited, because the nodes' disks are small.
BYTES_PER_SECOND, BYTES_MAX = 8_000_000, 2_500_000_000
PATIENCE = 120


def produce(bootstrap: str, stopping: threading.Event) -> dict[int, int]:
    """Returns the offset of each acknowledged record, by its number."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
    offsets: dict[int, int] = {}

    def note(error: KafkaError | None, record: Message) -> None:
        if error:
            raise RuntimeError(f"bulk: a record was refused: {error}")
        offset = record.offset()
        offsets[int(record.key() or b"")] = -1 if offset is None else offset

    value, sent, due = os.urandom(RECORD_BYTES), 0, 0.0
    while not stopping.is_set():
        if not len(producer) and time.monotonic() >= due and sent * RECORD_BYTES < BYTES_MAX:
            for number in range(sent, sent + BURST_RECORDS):
                producer.produce(TOPIC, value, str(number), partition=0, on_delivery=note)
            sent, due = sent + BURST_RECORDS, time.monotonic() + BURST_RECORDS * RECORD_BYTES / BYTES_PER_SECOND
        producer.poll(0.1)
    if producer.flush(PATIENCE):
        raise RuntimeError("bulk: records are not acknowledged")
    return offsets


def check(bootstrap: str, offsets: dict[int, int]) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": TOPIC, "enable.auto.commit": False,
                         "fetch.queue.backoff.ms": 10, "log_level": 0})  # fmt: skip
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    for number in range(len(offsets)):
        record = consumer.poll(PATIENCE)
        # The reply to a retry may have no offset.
        if record is None or record.key() != str(number).encode() or offsets[number] not in (-1, record.offset()):
            raise RuntimeError(f"bulk: record {number} is not at its offset")
    if not offsets or consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), PATIENCE) != (0, len(offsets)):
        raise RuntimeError(f"bulk: the topic does not end after the {len(offsets)} acknowledged records")
    consumer.close()


@contextlib.contextmanager
def beside(bootstrap: str) -> Iterator[None]:
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        offsets = pool.submit(produce, bootstrap, stopping)
        try:
            yield
        finally:
            stopping.set()
    check(bootstrap, offsets.result())
    print(f"bulk: {len(offsets.result()) * RECORD_BYTES / 1e6:,.0f} MB are stored once and in order", flush=True)
