"""Cases from public trackers (../../cases-log.md); librdkafka stands for all clients here, but where they meet in one group."""

import asyncio
import contextlib
import os
import queue
import threading
import time

import aiokafka
import kafka
import kit
import pytest
from aiokafka.coordinator.assignors.range import RangePartitionAssignor as AiokafkaRange
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka.coordinator.assignors.range import RangePartitionAssignor
from test_failover import PARTITIONS, Members, Watcher, fill, restored

three_nodes = pytest.mark.skipif(os.environ["NODES"] != "3", reason="needs three nodes")


def create_again(admin, name):
    """Deletes a topic and makes another one of that name."""
    admin.delete_topics([name])[name].result(60)
    for _ in range(600):
        try:
            return admin.create_topics([NewTopic(name, 1, int(os.environ["REPLICAS"]))])[name].result(30)
        except KafkaException:
            # Kafka deletes in the background.
            time.sleep(0.05)
    raise AssertionError("the name stays taken")


def test_public_gr15_a_topic_created_again_is_read_from_its_beginning():
    """Offsets of the old topic are gone with it: neither a member that goes on nor one that starts skips what is new."""
    name, groups = kit.create_topics("gr15"), [kit.unique("gr15") for _ in range(2)]
    kit.send(kit.plain_producer(), name, *[f"old{n}" for n in range(100)])
    members = [kit.consumer(group, **{"topic.metadata.refresh.interval.ms": 500}) for group in groups]
    for member in members:
        member.subscribe([name])
        for message in kit.polled(member):
            if kit.text(message) == "old99":
                break
        member.commit(asynchronous=False)
        assert kit.committed(member, name) == 100
    members.pop().close()
    admin = AdminClient({"bootstrap.servers": kit.BOOTSTRAP})
    create_again(admin, name)
    new = [f"new{n}" for n in range(10)]
    kit.send(kit.plain_producer(), name, *new)
    members.append(kit.consumer(groups[1]))
    members[1].subscribe([name])
    for member in members:
        read, told, end = [], None, time.monotonic() + kit.DEADLINE
        while read != new:
            assert time.monotonic() < end, f"read {read}, last told {told}"
            message = member.poll(0.1)
            if message is not None and message.error():
                told = message.error()
            elif message is not None:
                read.append(kit.text(message))
        member.close()


def test_public_fe06_a_reader_reaches_the_end_that_it_was_told():
    """What restores a state reads until its position is the end offset, whatever the last transaction came to."""
    for last in ("committed", "aborted"):
        topic, producer = kit.create_topics("fe06"), kit.transactional_producer(kit.unique("fe06"))
        producer.begin_transaction()
        kit.send(producer, topic, "a", "b", "c")
        kit.commit(producer)
        if last == "aborted":
            producer.begin_transaction()
            kit.send(producer, topic, "never")
            producer.abort_transaction(kit.DEADLINE)
        for isolation in ("read_committed", "read_uncommitted"):
            reader = kit.consumer(isolation=isolation, **{"enable.partition.eof": True})
            reader.assign([TopicPartition(topic, 0, 0)])
            end, at_end, deadline = kit.end_offset(reader, topic), False, time.monotonic() + kit.DEADLINE
            while not at_end:
                assert time.monotonic() < deadline, f"{isolation} after {last}: the end of the partition is not told"
                message = reader.poll(0.1)
                at_end = message is not None and message.error() and message.error().code() == KafkaError._PARTITION_EOF
            if kit.STRICT:
                # Kafka's end is behind the control record, where librdkafka's position never comes.
                assert (reader.position([TopicPartition(topic, 0)])[0].offset, end) == (3, 3), f"{isolation} after {last}"
            reader.close()


class Librdkafka:
    """A member of a group; what all have in common: `poll` for a moment, `owned` partitions, `close`."""

    def __init__(self, topic, group):
        self.one = kit.consumer(group, **{"partition.assignment.strategy": "range"})
        self.one.subscribe([topic])

    def poll(self):
        self.one.poll(0.05)

    def owned(self):
        return {of.partition for of in self.one.assignment()}

    def close(self):
        self.one.close()


class KafkaPython:
    def __init__(self, topic, group):
        self.one = kafka.KafkaConsumer(
            bootstrap_servers=kit.BOOTSTRAP.split(","),
            group_id=group,
            partition_assignment_strategy=[RangePartitionAssignor],
            session_timeout_ms=6000,
            heartbeat_interval_ms=300,
        )
        while not self.one.partitions_for_topic(topic):
            # One that joins before it has heard of its topics is given nothing.
            self.poll()
        self.one.subscribe([topic])

    def poll(self):
        self.one.poll(timeout_ms=50)

    def owned(self):
        return {of.partition for of in self.one.assignment()}

    def close(self):
        self.one.close()


class Aiokafka:
    def __init__(self, topic, group):
        self.loop = asyncio.new_event_loop()
        self.one = self.loop.run_until_complete(self.started(topic, group))

    async def started(self, topic, group):
        one = aiokafka.AIOKafkaConsumer(
            topic,
            bootstrap_servers=kit.BOOTSTRAP,
            group_id=group,
            partition_assignment_strategy=[AiokafkaRange],
            session_timeout_ms=6000,
            heartbeat_interval_ms=300,
        )
        await one.start()
        return one

    def poll(self):
        self.loop.run_until_complete(self.one.getmany(timeout_ms=50))

    def owned(self):
        return {of.partition for of in self.one.assignment()}

    def close(self):
        self.loop.run_until_complete(self.one.stop())
        self.loop.close()


class Polled(threading.Thread):
    """A member in a thread of its own, as each of them expects; it leaves when the block ends."""

    def __init__(self, kind, topic, group):
        super().__init__(daemon=True)
        self.make, self.left, self.failed = lambda: kind(topic, group), threading.Event(), queue.Queue()
        self.parts = set()
        self.start()

    def run(self):
        try:
            with contextlib.closing(self.make()) as member:
                while not self.left.is_set():
                    member.poll()
                    self.parts = member.owned()
        except Exception as error:  # told to the case, which fails by it
            self.failed.put(error)
        self.parts = set()

    def leave(self):
        self.left.set()
        self.join(kit.DEADLINE)
        assert not self.is_alive() and self.failed.empty(), list(self.failed.queue)


def test_public_gr05_members_of_three_clients_share_a_group():
    """A group grows from one member to three and shrinks to one, each of another client; every partition has one owner."""
    topic, group = kit.create_topics("gr05", partitions=6), kit.unique("gr05")
    members = []

    def shared():
        end = time.monotonic() + kit.DEADLINE
        while True:
            parts = [sorted(one.parts) for one in members]
            if all(parts) and sorted(sum(parts, [])) == list(range(6)):
                return
            assert all(one.failed.empty() for one in members), [list(one.failed.queue) for one in members]
            assert time.monotonic() < end, f"not shared: {parts}"
            time.sleep(0.02)

    for kind in (Librdkafka, KafkaPython, Aiokafka):
        members.append(Polled(kind, topic, group))
        shared()
    while len(members) > 1:
        members.pop(0).leave()
        shared()
    members.pop().leave()


@three_nodes
@pytest.mark.timeout(420)
def test_public_tx01_leader_lost_after_each_step():
    """The record and the offset of a transaction are both there: the first transaction of a producer outlives its leader."""
    for how in ("kill", "stop"):
        for step in ("init", "begin", "produce", "offsets"):
            with restored():
                out, source = kit.create_topics("tx01-out", "tx01-in")
                group = kit.unique("tx01")
                producer = kit.transactional_producer(kit.unique("tx01"))

                def done(this, step=step, how=how):
                    if this == step:
                        kit.broker(how, "main", "leader")

                done("init")
                producer.begin_transaction()
                done("begin")
                kit.send(producer, out, "record")
                done("produce")
                member = kit.consumer(group)
                producer.send_offsets_to_transaction(
                    [TopicPartition(source, 0, 7)], member.consumer_group_metadata(), kit.DEADLINE
                )
                done("offsets")
                kit.commit(producer)
                assert kit.read_all(out) == ["record"], (how, step)
                assert kit.committed(kit.consumer(group), source) == 7, (how, step)


@three_nodes
def test_public_co06_topic_ids_and_leader_epochs():
    """Topic ids outlive a leader, a topic created again has another; leader epochs grow, and consumers go on."""
    name, admins = kit.create_topics("co06"), []

    def admin():
        # A new one each time: librdkafka's waits for the controller that it knew, also while that is gone. Kept, since one
        # that nothing holds is closed under its own request.
        admins.append(AdminClient({"bootstrap.servers": kit.BOOTSTRAP}))
        return admins[-1]

    def topic_id():
        return str(admin().describe_topics(TopicCollection([name]), request_timeout=30)[name].result(60).topic_id)

    with restored():
        reader = Consumer(
            {"bootstrap.servers": kit.BOOTSTRAP, "group.id": kit.unique("co06"), "auto.offset.reset": "error"} | kit.QUICK
        )
        reader.assign([TopicPartition(name, 0, 0)])

        def one(value):
            kit.send(kit.plain_producer(), name, value)
            message = next(kit.polled(reader))
            assert kit.text(message) == value
            return message.leader_epoch()

        first, before = topic_id(), one("before")
        kit.broker("kill", "main", "leader")
        after = one("after")
        # Base64 of no bits set is a row of As.
        assert topic_id() == first and first.strip("A=")
        assert before is not None and after > before, (before, after)
        reader.close()
    create_again(admin(), name)
    assert topic_id() != first


@three_nodes
def test_public_ad08_a_fresh_topic_is_usable_at_any_node():
    nodes = kit.BOOTSTRAP.split(",")
    producers = [kit.plain_producer(node) for node in nodes]
    for n in range(30):
        name = kit.create_topics("ad08", bootstrap=nodes[n % 3])
        kit.send(producers[(n // 3) % 3], name, "first")
    assert kit.read_all(name) == ["first"]


@three_nodes
@pytest.mark.timeout(420)
def test_public_fe03_no_partition_is_left_behind():
    """Leaders come and go under three members: every record is read, every committed offset reaches the end."""
    topic, group = kit.create_topics("fe03", partitions=PARTITIONS), kit.unique("fe03")
    members = Members(topic, group, (None, None, None))
    # Members that look for their offsets while a leader dies may read from the beginning, by librdkafka's own timer (findings.md).
    members.until("every member has its partitions", lambda: all(one.assignment() for one in members.all))
    wanted = fill(topic, "before")
    members.until("all is read before", lambda: members.covers(wanted))
    watcher = Watcher(group, members)
    for n, how in enumerate(("stop", "kill", "stop", "kill")):
        with restored():
            struck = threading.Thread(target=kit.broker, args=(how, "main", "leader"))
            struck.start()
            wanted += fill(topic, f"round{n}")
            members.until(f"all is read through round {n}", lambda: members.covers(wanted))
            struck.join()
    wanted += fill(topic, "last")
    members.until("all is read in the end", lambda: members.covers(wanted))
    watcher.stop()
    for one in members.all:
        one.close()
    reader = kit.consumer(group)
    told = reader.committed([TopicPartition(topic, p) for p in range(PARTITIONS)], timeout=30)
    assert [one.offset for one in told] == [30] * PARTITIONS
