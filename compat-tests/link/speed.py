"""Times the link against a plain consumer of its source and a plain producer to Katomic, in paired rounds.

Both plain clients are librdkafka with batches of 1 MB. Each run on Katomic has a new cluster.
"""

import os
import statistics
import threading
import time
from collections.abc import Callable

from brokers import create_topics
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure, say
from harness.kafka import Kafka
from records import client_config
from sides import Katomic

TOPIC, PARTITIONS, RECORD_BYTES = "large", 8, 16 << 10
RATIO_MIN, EXTRA_MIB_MAX = 0.7, 256
REPORT_EVERY = 1 << 17


def produce(case: Case, bootstrap: str, count: int) -> None:
    errors = []
    settings = {
        "acks": "all",
        "linger.ms": 50,
        "queue.buffering.max.kbytes": 64 << 10,
        "delivery.report.only.error": True,
    }
    producer = Producer({**client_config(bootstrap), **settings, "on_delivery": lambda error, _: errors.append(error)})
    value, sent = os.urandom(RECORD_BYTES), 0
    while sent < count:
        try:
            producer.produce(TOPIC, value, partition=sent % PARTITIONS)
        except BufferError:
            producer.poll(0.005)
            continue
        sent += 1
        if sent % REPORT_EVERY == 0:
            say(f"produced {sent} of {count} records")
    producer.flush()
    if errors:
        raise Failure(f"{len(errors)} records were not written: {errors[0]}")


def consume(case: Case, bootstrap: str, count: int) -> None:
    settings = {"group.id": "plain", "enable.auto.commit": False, "fetch.queue.backoff.ms": 5}
    consumer = Consumer({**client_config(bootstrap), **settings})
    consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    while count > 0:
        records = consumer.consume(min(count, 500), case.patience)
        if not records or any(record.error() for record in records):
            raise Failure(f"the plain consumer misses {count} records")
        count -= len(records)
    consumer.close()


def copy(case: Case, katomic: Katomic, count: int) -> None:
    katomic.link("create", "--topics", TOPIC, "--groups", "none")
    consumer = Consumer({**client_config(katomic.bootstrap), "group.id": "plain"})
    case.wait("the mirror", lambda: consumer.list_topics(timeout=10).topics.get(TOPIC))
    copied, moved = 0, time.monotonic()
    while copied < count:
        time.sleep(0.1)
        ends = consumer.offsets_for_times([TopicPartition(TOPIC, at, -1) for at in range(PARTITIONS)], 30)
        before, copied = copied, sum(end.offset for end in ends)
        if copied // REPORT_EVERY > before // REPORT_EVERY:
            say(f"copied {copied} of {count} records")
        moved = time.monotonic() if copied > before else moved
        if time.monotonic() > moved + case.patience:
            raise Failure(f"the link stands still: {katomic.status()}")
    consumer.close()


def timed(work: Callable[[], None]) -> float:
    os.sync()
    began = time.monotonic()
    work()
    return time.monotonic() - began


def on_new_cluster(case: Case, source: str, count: int, is_link: bool) -> tuple[float, float]:
    """Returns the seconds, and the peak MiB of the largest node."""
    katomic, done, readings = Katomic(case, source), threading.Event(), [0.0]

    def watch() -> None:
        while not done.wait(0.1):
            readings.extend(katomic.anonymous_mib())

    if not is_link:
        create_topics(case, katomic.bootstrap, [NewTopic(TOPIC, PARTITIONS, 3)])
    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        took = timed(lambda: copy(case, katomic, count) if is_link else produce(case, katomic.bootstrap, count))
    finally:
        done.set()
        watcher.join()
    katomic.erase()
    return took, max(readings)


def run(case: Case, gib: float, rounds: int) -> str:
    """Fails for too much memory. The ratio is only reported, because no test may depend on the machine's speed."""
    count, mib = max(1, int(gib * 2**30 / RECORD_BYTES)), gib * 1024
    source = Kafka(case, 1).start().bootstrap
    create_topics(case, source, [NewTopic(TOPIC, PARTITIONS, 1)])
    produce(case, source, count)
    # This warms the source up.
    consume(case, source, count)
    ratios, extras = [], []
    for number in range(rounds):
        consumed = timed(lambda: consume(case, source, count))
        order = [False, True] if number % 2 == 0 else [True, False]
        runs = {is_link: on_new_cluster(case, source, count, is_link) for is_link in order}
        (produced, plain_mib), (copied, link_mib) = runs[False], runs[True]
        ratios.append(max(consumed, produced) / copied)
        extras.append(link_mib - plain_mib)
        rates = f"consumer {mib / consumed:.0f}, producer {mib / produced:.0f}, link {mib / copied:.0f} MiB/s"
        say(f"round {number + 1}: {rates}; peak {plain_mib:.0f} MiB with the producer, {link_mib:.0f} with the link")
    if max(extras) >= EXTRA_MIB_MAX:
        raise Failure(f"the link takes {max(extras):.0f} MiB more than a producer")
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}; target {RATIO_MIN})"
    return f"link ÷ the slower plain client: {ratio}; at most {max(extras):+.0f} MiB against the producer's"
