"""Follows docs/reference/migration.md with MirrorMaker 2, from Apache Kafka to Katomic, and checks the result."""

import contextlib
import re
import time
from collections.abc import Callable
from pathlib import Path

import harness
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from harness import COMPAT, ROOT, Case, Node, tools
from harness.kafka import Kafka
from harness.plugin import stage
from pytest import mark

# The topics with their partition counts and settings. `payments` is written in transactions.
TOPICS = {
    "orders": (2, {"retention.ms": "86400000", "max.message.bytes": "2000000", "compression.type": "lz4"}),
    "payments": (1, {"retention.bytes": "1000000000", "segment.bytes": "104857600"}),
    "customers": (1, {"cleanup.policy": "compact", "segment.ms": "3600000", "min.compaction.lag.ms": "3600000"}),
}
PARTITIONS = [(topic, index) for topic, (count, _) in TOPICS.items() for index in range(count)]
# Records of each partition: written before MirrorMaker starts, while it runs, and to Katomic after the move.
BACKLOG, LIVE, LATER = 5000, 5000, 100
BATCH = 100
# Each group is this many records behind in every partition when it moves.
LAGS = (0, 10, 100, 1000, 4000, 7500)
PATIENCE_SECONDS = 300

Partition = tuple[str, int]
Records = dict[Partition, list[Message]]


def until(what: str, condition: Callable[[], bool]) -> None:
    """Waits for a condition. A client's error counts as not yet: coordinators load, and topics appear."""
    harness.until(what, condition, PATIENCE_SECONDS, 1, (KafkaException,))


def group_of(lag: int) -> str:
    return f"behind-{lag}"


def consumer(broker: str, group: str) -> contextlib.closing[Consumer]:
    # With `error`, a partition without a committed offset fails the run.
    settings = {"enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"}
    return contextlib.closing(Consumer({"bootstrap.servers": broker, "group.id": group, **settings}))


def write(broker: str, numbers: range) -> None:
    """Writes the numbered records to each partition. An aborted transaction precedes each committed one."""
    plain = Producer({"bootstrap.servers": broker, "enable.idempotence": True})
    transactional = Producer({"bootstrap.servers": broker, "transactional.id": "payer"})
    transactional.init_transactions(PATIENCE_SECONDS)
    for first in numbers[::BATCH]:
        transactional.begin_transaction()
        transactional.produce("payments", b"aborted")
        transactional.flush(PATIENCE_SECONDS)
        transactional.abort_transaction(PATIENCE_SECONDS)
        transactional.begin_transaction()
        for topic, index in PARTITIONS:
            producer = transactional if topic == "payments" else plain
            for number in range(first, first + BATCH):
                producer.produce(topic, str(number), f"key-{number}", partition=index, headers={"id": str(number)})
        transactional.commit_transaction(PATIENCE_SECONDS)
        assert plain.flush(PATIENCE_SECONDS) == 0, "records were not acknowledged"


def read_to_end(reader: Consumer) -> Records:
    records: Records = {partition: [] for partition in PARTITIONS}
    unfinished, deadline = set(PARTITIONS), time.monotonic() + PATIENCE_SECONDS
    while unfinished:
        assert time.monotonic() < deadline, f"the end of {unfinished} was not reached"
        for message in reader.consume(1000, 0.2):
            partition, error = (message.topic() or "", message.partition() or 0), message.error()
            if error is None:
                records[partition].append(message)
            else:
                assert error.code() == KafkaError._PARTITION_EOF, f"reading {partition}: {error}"
                unfinished.discard(partition)
    return records


def read_all(broker: str) -> Records:
    """Returns the committed records of all partitions."""
    with consumer(broker, "reader") as reader:
        reader.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in PARTITIONS])
        return read_to_end(reader)


def numbers_of(records: list[Message]) -> list[int]:
    assert all(record.value() != b"aborted" for record in records), "an aborted record arrived"
    return [int(record.value() or b"") for record in records]


def commit(kafka: str, lag: int, records: Records, position: int) -> None:
    """Commits for a group that has read the first `position` records of each partition."""
    offsets = [TopicPartition(*key, (found[position - 1].offset() or 0) + 1) for key, found in records.items()]
    with consumer(kafka, group_of(lag)) as member:
        committed = member.commit(offsets=offsets, asynchronous=False)
        assert all(offset.error is None for offset in committed), f"a commit failed: {committed}"


def committed_offsets(katomic: str, lag: int) -> list[int]:
    with consumer(katomic, group_of(lag)) as member:
        return [found.offset for found in member.committed([TopicPartition(*it) for it in PARTITIONS], 30)]


def has_records(katomic: str, count: int) -> bool:
    with consumer(katomic, "reader") as reader:
        if not TOPICS.keys() <= reader.list_topics(timeout=30).topics.keys():
            return False
        return all(reader.get_watermark_offsets(TopicPartition(*it), 30)[1] >= count for it in PARTITIONS)


def mirror_maker_command(kafka: str, katomic: str, exactly_once: bool) -> list[str]:
    """Writes the manual's properties file, in which only the two addresses are replaced."""
    page = (ROOT / "docs/reference/migration.md").read_text()
    recipe, transactions = re.findall(r"```properties\n(.*?)```", page, re.DOTALL)
    for shown, actual in (("kafka:9092", kafka), ("katomic:9092", katomic)):
        assert recipe.count(shown) == 1, f"the manual's file does not name {shown} once"
        recipe = recipe.replace(shown, actual)
    Path("mm2.properties").write_text(recipe + transactions if exactly_once else recipe)
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    return [*tools.JVM, "-cp", tools.class_path(COMPAT / "mirror"), main, "mm2.properties"]


def mirror(case: Case, kafka: str, katomic: str, exactly_once: bool) -> Records:
    """Fills Kafka before and while MirrorMaker runs, up to the cut-over. Returns Kafka's records."""
    admin, total = AdminClient({"bootstrap.servers": kafka}), BACKLOG + LIVE
    topics = [NewTopic(name, count, config=settings) for name, (count, settings) in TOPICS.items()]
    for created in admin.create_topics(topics).values():
        created.result()
    print(f"writing {BACKLOG} records to each of {len(PARTITIONS)} partitions")
    write(kafka, range(BACKLOG))
    records = read_all(kafka)
    until("Kafka serves groups", lambda: bool(committed_offsets(kafka, 0)))
    for lag in LAGS:
        commit(kafka, lag, records, min(BACKLOG, total - lag))
    command = mirror_maker_command(kafka, katomic, exactly_once)
    mirror_maker = case.spawn("mirror-maker", command)
    until("the backlog is mirrored", lambda: has_records(katomic, BACKLOG))
    print(f"writing {LIVE} more while MirrorMaker runs")
    write(kafka, range(BACKLOG, total - LIVE // 2))
    if exactly_once:
        print("killing and restarting MirrorMaker")
        mirror_maker.kill()
        mirror_maker = case.spawn("mirror-maker", command)
    write(kafka, range(total - LIVE // 2, total))
    records = read_all(kafka)
    for lag in sorted(LAGS, reverse=True):
        commit(kafka, lag, records, total - lag)
    until("all records are mirrored", lambda: has_records(katomic, total))
    until("the group without lag has none on Katomic", lambda: min(committed_offsets(katomic, 0)) >= total)
    until("all groups have offsets", lambda: all(min(committed_offsets(katomic, it)) >= 0 for it in LAGS))
    mirror_maker.stop(PATIENCE_SECONDS)
    ours = {topic for topic in admin.list_topics(timeout=30).topics if not topic.startswith("__")}
    assert ours == TOPICS.keys(), f"MirrorMaker created topics in Kafka: {ours}"
    return records


def check_topics(katomic: str, originals: Records) -> None:
    def content(record: Message) -> tuple[object, ...]:
        return record.key(), record.value(), record.headers(), record.timestamp()

    for partition, copies in read_all(katomic).items():
        assert numbers_of(copies) == list(range(BACKLOG + LIVE)), f"{partition} lacks, repeats or reorders records"
        assert list(map(content, copies)) == list(map(content, originals[partition])), f"{partition} differs"
    admin = AdminClient({"bootstrap.servers": katomic})
    for topic, described in admin.describe_configs([ConfigResource("topic", name) for name in TOPICS]).items():
        for name, value in TOPICS[topic.name][1].items():
            assert described.result()[name].value == value, f"{name} of {topic.name} was not copied"
    print("every record arrived once and in order, no aborted one did, and the topics have their settings")


def check_groups(katomic: str) -> None:
    """Resumes each group on Katomic, and prints how many records it reads for the second time."""
    total = BACKLOG + LIVE
    write(katomic, range(total, total + LATER))
    print(f"{'read twice, by lag':<20}" + "".join(f"{f'{topic}-{index}':>13}" for topic, index in PARTITIONS))
    for lag in LAGS:
        with consumer(katomic, group_of(lag)) as member:
            member.subscribe(list(TOPICS))
            records = read_to_end(member)
        twice = []
        for partition in PARTITIONS:
            numbers = numbers_of(records[partition])
            first = numbers[0] if numbers else total + LATER
            assert first <= total - lag, f"{group_of(lag)} skips {first - total + lag} records of {partition}"
            assert numbers == list(range(first, total + LATER)), f"{group_of(lag)} misses records of {partition}"
            twice.append(total - lag - first)
        print(f"{lag:<20}" + "".join(f"{count:>13}" for count in twice))
        assert lag > 0 or not any(twice), "the group without lag reads records twice"
    print("no group skipped a record")


@mark.full
@mark.needs("java")
@mark.parametrize("exactly_once", [stage("mirror", False), stage("mirror-exactly-once", True)])
def test_every_record_is_copied_once_and_no_group_skips_one(case, exactly_once):
    katomic = Node(case).start().kafka
    check_topics(katomic, mirror(case, Kafka(case, 1).start().bootstrap, katomic, exactly_once))
    check_groups(katomic)
