"""A link with 1,000 partitions and 1,000 groups."""

import time

from brokers import create_topics
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure, say
from harness.kafka import Kafka
from records import client_config
from sides import Katomic

TOPICS, PARTITIONS, GROUPS, RECORDS = 20, 50, 1000, 20


def offsets_of(group: int, generation: int) -> list[TopicPartition]:
    """Each group reads all partitions of one topic."""
    offsets = ((group + partition) % RECORDS + generation * RECORDS for partition in range(PARTITIONS))
    return [TopicPartition(f"t{group % TOPICS}", partition, offset) for partition, offset in enumerate(offsets)]


def write(case: Case, bootstrap: str, generation: int) -> None:
    """Appends to every partition, and moves every group."""
    producer = Producer({**client_config(bootstrap), "enable.idempotence": True})
    for number in range(TOPICS * PARTITIONS * RECORDS):
        producer.produce(f"t{number % TOPICS}", str(number).encode(), partition=number // TOPICS % PARTITIONS)
    case.wait("the records to be acknowledged", lambda: producer.flush(1) == 0)
    admin = AdminClient(client_config(bootstrap))
    for group in range(GROUPS):
        request = ConsumerGroupTopicPartitions(f"g{group}", offsets_of(group, generation))
        admin.alter_consumer_group_offsets([request])[request.group_id].result()


def check_offsets(bootstrap: str, generation: int) -> None:
    admin = AdminClient(client_config(bootstrap))
    for group in range(GROUPS):
        found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(f"g{group}")])[f"g{group}"].result()
        sides = found.topic_partitions, offsets_of(group, generation)
        ours, expected = (sorted((it.topic, it.partition, it.offset) for it in side) for side in sides)
        if ours != expected:
            raise Failure(f"the group g{group} has the offsets {ours} instead of {expected}")


def run(case: Case) -> str:
    kafka = Kafka(case, 1).start()
    create_topics(case, kafka.bootstrap, [NewTopic(f"t{number}", PARTITIONS, 1) for number in range(TOPICS)])
    write(case, kafka.bootstrap, 0)
    katomic = Katomic(case, kafka.bootstrap)
    began = time.monotonic()
    katomic.link("create", "--topics", "t.*", "--groups", "g.*")
    katomic.await_round()
    copied = time.monotonic() - began
    say(f"the first round has ended after {copied:.1f} s")
    leader = katomic.leader()
    leader.kill()
    write(case, kafka.bootstrap, 1)
    katomic.start()
    took = katomic.promote()
    verified = katomic.verify()
    say(verified)
    if f"{2 * TOPICS * PARTITIONS * RECORDS} records in {TOPICS * PARTITIONS} partitions" not in verified.replace(
        ",", ""
    ):
        raise Failure(f"records are missing: {verified}")
    check_offsets(katomic.bootstrap, 1)
    memory = max(katomic.anonymous_mib())
    return f"the first round took {copied:.1f} s and promote {took:.1f} s; the largest node has {memory:.0f} MiB"
