"""Consumers that take their time between fetches, on a free link. All clients have their default settings."""

import functools
import os
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fan_readers import HERE
from harness import COMPAT, Node, run, say, tools
from harness.kafka import LAUNCHER
from harness.measuring import paired, show
from harness.processes import cpu_seconds
from pytest import fixture, mark

LARGE, SMALL_RECORDS, BLOCK_BYTES = os.urandom(10_000), 3_000_000, 4 << 20
RATE = "records a second"


def benchmark(test):
    stage = mark.stage("bench-readers", rounds=(5, 1), seconds=30)
    return stage(mark.full(mark.alone(mark.profile("release")(mark.needs("java", "node")(test)))))


def fill(address, partitions, values, settings=None, compression="none"):
    admin, errors = AdminClient({"bootstrap.servers": address}), []
    admin.create_topics([NewTopic("backlog", partitions, 1, config=settings or {})])["backlog"].result(60)
    own = {"compression.type": compression, "linger.ms": 1000, "delivery.report.only.error": True}
    producer = Producer(own | {"bootstrap.servers": address, "on_delivery": lambda error, _: errors.append(error)})
    for number, value in enumerate(values, 1):
        producer.produce("backlog", value, partition=number % partitions)
        if number % 24_000 == 0:
            producer.flush(120)
    assert (producer.flush(120), errors) == (0, [])


def slow_sink():
    path = tools.class_path(COMPAT / "java/kafka-clients", HERE / "SlowSink.java", profile="4.4")
    return [*tools.JVM, "-cp", path, "SlowSink"]


@fixture
def brokers(case):
    """The address and the process of one node of each."""
    node, data = Node(case, ["group.initial.rebalance.delay.ms=0"]).start(), case.home / "kafka"
    case.callback(run, LAUNCHER / "down", "--data", data)
    kafka = run(LAUNCHER / "up", "--single", "--data", data, "--port", *case.ports()).strip()
    return {"Katomic": (node.kafka, node.pid), "Kafka": (kafka, int((data / "node-1/pid").read_text()))}


@benchmark
def test_kafkajs_with_concurrent_partitions_and_a_slow_java_sink_reach_nine_tenths_of_kafkas_rate(brokers, size):
    programs = {"KafkaJS": [*tools.kafkajs(), HERE / "concurrent_reader.js"], "Java": slow_sink()}
    for address, _ in brokers.values():
        fill(address, 8, [LARGE] * 480 * (size.seconds + 5))

    def together(seconds):
        """These clients mostly sleep, so all take their turns at the same time."""
        with ThreadPoolExecutor(4) as pool:
            runs = {
                f"{client} on {name}": pool.submit(run, *program, address, "backlog", seconds)
                for client, program in programs.items()
                for name, (address, _) in brokers.items()
            }
        return {name: float(it.result().split()[0]) for name, it in runs.items()}

    together(3)
    rounds = [it[RATE] for it in paired("slow clients", size.rounds, {RATE: lambda: together(size.seconds)})]
    ratios = {name: [it[f"{name} on Katomic"] / it[f"{name} on Kafka"] for it in rounds] for name in programs}
    assert min([show(f"{name}: Katomic ÷ Kafka", values) for name, values in ratios.items()]) >= 0.9


def replay(address, pid):
    consumer = Consumer({"bootstrap.servers": address, "group.id": "replay"})
    consumer.list_topics("backlog", 60)
    began, cpu = time.monotonic(), cpu_seconds(pid)
    consumer.assign([TopicPartition("backlog", it, OFFSET_BEGINNING) for it in range(24)])
    for _ in range(SMALL_RECORDS):
        assert not consumer.poll(60).error()
    figures = {RATE: SMALL_RECORDS / (time.monotonic() - began), "server CPU, s": cpu_seconds(pid) - cpu}
    consumer.close()
    return figures


@benchmark
def test_librdkafka_with_small_compressed_records_reaches_nine_tenths_of_kafkas_rate(brokers, size):
    for address, pid in brokers.values():
        orders = (b'{"order":%d,"status":"paid","cents":%d}' % (it, it * it % 9973) for it in range(SMALL_RECORDS))
        fill(address, 24, orders, compression="zstd")
        replay(address, pid)
    # One of the client's pauses more or less changes a round by a tenth, so even the short form needs a median.
    sides = {name: functools.partial(replay, *it) for name, it in brokers.items()}
    rounds = paired("librdkafka", max(size.rounds, 5), sides)
    assert show("Katomic ÷ Kafka", (it["Katomic"][RATE] / it["Kafka"][RATE] for it in rounds)) >= 0.9


@mark.stage("cold-sink", seconds=(20, 10))
@mark.extended
@mark.needs("java")
def test_a_slow_sink_of_a_tiered_topic_causes_few_downloads_with_a_small_cache(case, size):
    partitions, store = 64, case.home / "store"
    store.mkdir()
    tiering = [f"katomic.store.url={store}", "remote.log.storage.system.enable=true"]
    node = Node(case, [*tiering, "katomic.store.cache.bytes=200000000", "katomic.checkpoint.interval.ms=1000"]).start()
    topic = {"remote.storage.enable": "true", "local.retention.bytes": "1", "segment.bytes": "7500000"}
    fill(node.kafka, partitions, [LARGE] * 800 * partitions, topic)
    case.patience = 180
    case.wait("the eviction", lambda: node.metric("katomic_archive_evicted_bytes_total") > partitions * 6.5e6)
    series = 'katomic_store_bytes_total{operation="get"}'
    before = node.metric(series)
    read = len(LARGE) * int(run(*slow_sink(), node.kafka, "backlog", size.seconds).split()[1])
    downloaded = node.metric(series) - before
    say(f"the node downloaded {downloaded / 1e6:.0f} MB to deliver {read / 1e6:.0f} MB")
    assert read / 2 < downloaded <= 2 * read + partitions * BLOCK_BYTES
