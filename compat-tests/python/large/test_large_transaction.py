"""A very large transaction across a leader kill, with small ones beside it.

Each node needs three times the transaction's size on disk. With `kills=2`, the leader is killed again right after the
commit, while it copies the records to their partitions.
"""

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import harness
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure, Node, retry, say, until
from harness.processes import memory_mib
from pytest import mark

LARGE_TOPIC, SMALL_TOPIC = "large", "small"
PARTITIONS = 4
RECORD_BYTES = 4000
MIB = 1 << 20
# How long any single wait may take, in seconds.
PATIENCE = 300
NOISE = random.Random(1).randbytes(MIB)


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    until(what, condition, PATIENCE, 0.2, ignore=(KafkaException,))


def large_value(number: int) -> bytes:
    start = number * 7919 % (MIB - RECORD_BYTES)
    return b"%012d" % number + NOISE[start : start + RECORD_BYTES - 12]


class Cluster(harness.Cluster):
    """Tracks the nodes' peak resident memory across restarts."""

    def __init__(self, case: Case, count: int) -> None:
        super().__init__(case, count)
        self.peak_mib = dict.fromkeys(self.start().nodes, 0)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})

    def sample_memory(self) -> None:
        for node, peak in self.peak_mib.items():
            with contextlib.suppress(OSError):
                self.peak_mib[node] = max(peak, int(memory_mib(node.pid, "VmHWM")))

    def watch_memory(self, over: threading.Event) -> None:
        while not over.wait(0.2):
            self.sample_memory()

    def memory(self) -> str:
        return "/".join(map(str, self.peak_mib.values()))

    def create_topics(self) -> None:
        self.leader()
        for created in self.admin.create_topics([NewTopic(LARGE_TOPIC, PARTITIONS), NewTopic(SMALL_TOPIC, 1)]).values():
            created.result(PATIENCE)
        wait_until("all nodes are in sync", self.is_in_sync)

    def is_in_sync(self) -> bool:
        partitions = self.admin.list_topics(LARGE_TOPIC, timeout=10).topics[LARGE_TOPIC].partitions
        return bool(partitions) and len(partitions[0].isrs) == len(self.peak_mib)

    def crash(self, node: Node) -> None:
        self.sample_memory()
        node.kill()
        say(f"killed the leader, node {node.id}")

    def restart(self, node: Node) -> None:
        time.sleep(3)
        say(f"started node {node.launch().id}")

    def nodes_with_a_stage_on_disk(self) -> int:
        return sum(any(node.directory.glob("topics/@stage-*")) for node in self.nodes)


def retried(call: Callable[[float], object]) -> None:
    retry(lambda: call(30), KafkaException, PATIENCE)


class SmallWriter:
    """Commits one record after another to partition 0 of a topic, each in its own transaction."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.topic = topic
        config = {"bootstrap.servers": bootstrap, "transactional.id": f"small-{topic}", "linger.ms": 0, "log_level": 0}
        self.producer = Producer({**config, "reconnect.backoff.max.ms": 500})
        self.committed: list[bytes] = []
        self.commit_times: list[float] = []
        self.aborted = 0
        retried(self.producer.init_transactions)

    def run(self, over: threading.Event) -> None:
        self.commit_times.append(time.monotonic())
        for number in itertools.count():
            value = b"small %d" % number
            try:
                self.producer.begin_transaction()
                self.producer.produce(self.topic, value, partition=0)
                retried(self.producer.commit_transaction)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                retried(self.producer.abort_transaction)
                self.aborted += 1
                continue
            self.committed.append(value)
            self.commit_times.append(time.monotonic())
            if over.wait(0.02):
                return

    def worst_gap(self) -> tuple[float, float]:
        """Returns the longest time between two commits, and when it began."""
        return max(
            (after - before, before - self.commit_times[0]) for before, after in itertools.pairwise(self.commit_times)
        )


def write_large(cluster: Cluster, pool: ThreadPoolExecutor, records: int, size: SimpleNamespace) -> None:
    """Sends the records in one transaction, kills the leader halfway, and commits."""
    producer = Producer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "transactional.id": "large",
            "transaction.timeout.ms": 900_000,
            "batch.size": size.batch_kib << 10,
            "linger.ms": 20,
            "queue.buffering.max.kbytes": 32 << 10,
            "reconnect.backoff.max.ms": 500,
            "log_level": 0,
        }
    )
    retried(producer.init_transactions)
    producer.begin_transaction()
    leader, restarts = None, []
    for number in range(records):
        while True:
            try:
                producer.produce(LARGE_TOPIC, large_value(number), partition=number % PARTITIONS)
                break
            except BufferError:
                producer.poll(0.01)
        if number == records * 2 // 5:
            leader = cluster.leader()
        if number == records // 2:
            cluster.crash(leader)
            restarts.append(pool.submit(cluster.restart, leader))
        if (number + 1) % max(1, records // 10) == 0:
            say(f"sent {(number + 1) * RECORD_BYTES // MIB} MiB; peak resident {cluster.memory()} MiB")
    for restart in restarts:
        restart.result()
    producer.flush(PATIENCE)
    say(f"all is acknowledged; {cluster.nodes_with_a_stage_on_disk()} nodes have the transaction on disk")
    if any(True for _ in read_all(cluster.bootstrap, LARGE_TOPIC, range(1, PARTITIONS))):
        raise Failure("records of the open transaction are visible")
    leader = cluster.leader()
    began = time.monotonic()
    retried(producer.commit_transaction)
    say(f"committed in {time.monotonic() - began:.2f} s")
    if size.kills > 1:
        cluster.crash(leader)
        cluster.restart(leader)


def end_offset(consumer: Consumer, topic: str, partition: int) -> int:
    watermarks = partial(consumer.get_watermark_offsets, TopicPartition(topic, partition), 30)
    return until("the partition's end offset", watermarks, PATIENCE, 0.2, ignore=(KafkaException,))[1]


def read_all(bootstrap: str, topic: str, partitions: range) -> Iterator[Message]:
    """Yields the records of the partitions, at least up to the end that each has now.

    librdkafka reports an end only after an empty Fetch response, which a partition with a busy writer never gets.
    """
    config = {"bootstrap.servers": bootstrap, "group.id": "check", "enable.auto.commit": False, "log_level": 0}
    consumer = Consumer({**config, "enable.partition.eof": True, "check.crcs": True, "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
    unfinished: set[int | None] = set(partitions)
    progressed = time.monotonic()
    with contextlib.closing(consumer):
        ends = {partition: end_offset(consumer, topic, partition) for partition in partitions}
        while unfinished:
            if time.monotonic() - progressed > PATIENCE:
                raise Failure(f"partitions {unfinished} of {topic} cannot be read to their end")
            for message in consumer.consume(1000, 0.1):
                error = message.error()
                if error is None:
                    progressed = time.monotonic()
                    yield message
                    if message.offset() >= ends[message.partition()]:
                        unfinished.discard(message.partition())
                elif error.code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                elif error.code() == KafkaError._BAD_MSG:
                    raise KafkaException(error)


def check_large(bootstrap: str, records: int) -> None:
    """Checks that every large record is there once, in order and in one piece."""
    expected = list(range(PARTITIONS))
    first_offsets: dict[int, int] = {}
    count = 0
    for message in read_all(bootstrap, LARGE_TOPIC, range(PARTITIONS)):
        value, partition, offset = message.value() or b"", message.partition() or 0, message.offset() or 0
        if value.startswith(b"small"):
            continue
        number = expected[partition]
        if value != large_value(number) or offset != first_offsets.setdefault(partition, offset) + number // PARTITIONS:
            raise Failure(f"offset {offset} of partition {partition} is not record {number} in its place")
        expected[partition] += PARTITIONS
        count += 1
        if count % max(1, records // 4) == 0:
            say(f"read and checked {count * RECORD_BYTES // MIB} MiB")
    if count != records:
        raise Failure(f"{count} of {records} records are there")


def check_small(bootstrap: str, writer: SmallWriter, aborts_max: int) -> None:
    values = (message.value() or b"" for message in read_all(bootstrap, writer.topic, range(1)))
    stored = [value for value in values if value.startswith(b"small")]
    gap, at = writer.worst_gap()
    say(
        f"small transactions to {writer.topic}/0: {len(writer.committed)} committed, {writer.aborted} aborted, "
        f"worst gap {gap:.2f} s (from {at:.1f} s on)"
    )
    if stored != writer.committed:
        raise Failure(f"{writer.topic}/0 has {len(stored)} small records that differ from the committed ones")
    if writer.aborted > aborts_max:
        raise Failure(f"{writer.aborted} small transactions to {writer.topic} were aborted")


@mark.stage(
    "large-transaction",
    gib=(4.0, 0.25),
    nodes=3,
    batch_kib=512,
    resident_mib=1024,
    kills=1,
    shows="A 4 GiB transaction commits across a kill of the leader.",
)
@mark.full
@mark.profile("release")
def test_it_commits_whole_and_in_bounded_memory(case, size):
    case.patience = PATIENCE
    cluster = Cluster(case, size.nodes)
    cluster.create_topics()
    records = int(size.gib * 1024 * MIB) // RECORD_BYTES + 1
    writers = [SmallWriter(cluster.bootstrap, topic) for topic in (LARGE_TOPIC, SMALL_TOPIC)]
    over = threading.Event()
    with ThreadPoolExecutor(max_workers=4) as pool:
        tasks = [pool.submit(cluster.watch_memory, over), *(pool.submit(writer.run, over) for writer in writers)]
        try:
            write_large(cluster, pool, records, size)
            # At once, so that reading overlaps the copy.
            check_large(cluster.bootstrap, records)
            wait_until("all nodes are in sync", cluster.is_in_sync)
            wait_until("all nodes have copied the transaction", lambda: cluster.nodes_with_a_stage_on_disk() == 0)
            say("all nodes are in sync and have copied the transaction")
        finally:
            over.set()
        for task in tasks:
            task.result()
    for writer in writers:
        # A single node has no standby, so its crash may abort the transaction that a busy producer has in memory.
        check_small(cluster.bootstrap, writer, size.kills if size.nodes == 1 else 0)
    cluster.sample_memory()
    if not all(0 < peak < size.resident_mib for peak in cluster.peak_mib.values()):
        raise Failure(f"peak resident memory is {cluster.memory()} MiB, and the limit is {size.resident_mib}")
    small, gap = sum(len(writer.committed) for writer in writers), max(writer.worst_gap()[0] for writer in writers)
    say(f"gib={size.gib:g} resident_mib={cluster.memory()} small={small} worst_gap_s={gap:.2f}")
