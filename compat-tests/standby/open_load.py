"""Large open transactions in the leader's memory, with a small writer beside them, and the check of what is stored."""

import collections
import itertools
import json
import random
import signal
import threading
import time
import zlib
from collections.abc import Iterable, Sequence

from brokers import create_topics
from confluent_kafka import Consumer, Message, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import Case, Cluster, Failure, expect, say
from raw_producers import Payload, RawProducer, Record, exchange
from records import client_config

TOPIC = "load"
# Every partition has this record from the start.
ORIGINAL: Record = "original", b"original"
BATCH_RECORDS = 100
# A transaction may stay in memory for eight times the recent commit latency, up to 2 s. This latency reaches that.
SLOW_COMMIT_SECONDS = 0.3
# So few producers at a time keep their transactions short.
WARM_UP_GROUP, WARM_UP_ROUNDS_MAX = 40, 30
# A partition, an id, and the checksum of the value.
Stored = tuple[int, str, int]


def json_record(name: str, size: int) -> Record:
    """The same name gives the same value. gzip leaves about a sixth of it."""
    draw = random.Random(name)
    rows = [
        {"sku": draw.randrange(10**6), "count": draw.randrange(99), "cents": draw.randrange(10**4), "state": "shipped"}
        for _ in range(max(1, size // 62))
    ]
    return name, json.dumps(rows).encode()


def mixed(name: str, size: int, duplicate: Record = ORIGINAL) -> list[Record]:
    """Returns new records of `size` bytes together, with a duplicate in their middle."""
    records = [json_record(f"{name}-{number}", size // BATCH_RECORDS) for number in range(BATCH_RECORDS - 1)]
    records.insert(BATCH_RECORDS // 2, duplicate)
    return records


def as_stored(record: Message) -> Stored:
    name = dict(record.headers() or [])["id"]
    assert isinstance(name, bytes)
    return record.partition() or 0, name.decode(), zlib.crc32(record.value() or b"")


class SmallWriter:
    """A thread that writes one small record after the other, and notes when each is acknowledged."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.case, self.stopping = case, threading.Event()
        self.producer = Producer({**client_config(bootstrap), "enable.idempotence": True})
        self.moments: list[float] = []
        self.errors: list[object] = []
        thread = threading.Thread(target=self.write)
        thread.start()
        case.callback(self.producer.close)
        case.callback(self.producer.purge)
        case.callback(thread.join)
        case.callback(self.stopping.set)
        self.await_write()

    def write(self) -> None:
        while not self.stopping.wait(0.01):
            self.producer.produce("small", b"small", on_delivery=self.note)
            while self.producer.flush(0.5) and not self.stopping.is_set():
                pass

    def note(self, error: object, _record: object) -> None:
        if error:
            self.errors.append(error)
        else:
            self.moments.append(time.monotonic())

    def await_write(self) -> None:
        count = len(self.moments)
        self.case.wait("a small write", lambda: len(self.moments) > count, 0.01)

    def longest_pause(self, since: float) -> float:
        self.await_write()
        expect("the small writer's errors", self.errors, [])
        return max(later - earlier for earlier, later in itertools.pairwise(self.moments) if later > since)


class Load:
    """Three nodes on default settings, and a topic that has the original in each partition."""

    def __init__(self, case: Case, partitions: int, is_deduplicated: bool = True) -> None:
        self.case, self.cluster, self.partitions = case, Cluster(case).start(), partitions
        self.producers: list[RawProducer] = []
        self.expected: set[Stored] = set()
        config = {"katomic.dedupe.header": "id"} if is_deduplicated else {}
        create_topics(case, self.cluster.bootstrap, [NewTopic(TOPIC, partitions, config=config), NewTopic("small", 1)])
        with Producer(client_config(self.cluster.bootstrap)) as producer:
            for partition in range(partitions):
                self.produce(producer, partition, [ORIGINAL])
            expect("undelivered originals", producer.flush(case.patience), 0)
        self.writer = SmallWriter(case, self.cluster.bootstrap)

    def expect_records(self, partition: int, records: Iterable[Record]) -> None:
        self.expected |= {(partition, name, zlib.crc32(value)) for name, value in records}

    def produce(self, producer: Producer, partition: int, records: Sequence[Record]) -> None:
        self.expect_records(partition, records)
        for name, value in records:
            producer.produce(TOPIC, value, partition=partition, headers={"id": name})

    def add_producers(self, count: int) -> None:
        """Every other one commits offsets, and so holds a grant. The others write begin markers."""
        self.producers = [RawProducer(f"raw-{n}", TOPIC, n % self.partitions, n % 2 == 1) for n in range(count)]
        for it, response in exchange(self.cluster, {it: it.init() for it in self.producers}).items():
            it.identity = response[6:16]

    def begin(self, producers: Sequence[RawProducer], offset: int) -> None:
        with_offsets = [it for it in producers if it.has_offsets]
        exchange(self.cluster, {it: it.add_partition() for it in producers})
        exchange(self.cluster, {it: it.add_offsets() for it in with_offsets})
        exchange(self.cluster, {it: it.offset(offset) for it in with_offsets})

    def commit_slowly(self, producers: Sequence[RawProducer]) -> None:
        """Pauses the followers, so that the leader lets transactions stay in memory for as long as it can.

        After many such pauses, the followers would count as starved, and delay an election.
        """
        self.begin(producers, 0)
        leader = self.cluster.leader()
        followers = [node.process.child for node in self.cluster.nodes if node is not leader]

        def resume() -> None:
            time.sleep(SLOW_COMMIT_SECONDS)
            for child in followers:
                child.send_signal(signal.SIGCONT)

        for child in followers:
            child.send_signal(signal.SIGSTOP)
        exchange(self.cluster, {it: it.commit() for it in producers}, resume)

    def make_busy(self) -> None:
        """Commits transactions without records until all come from memory."""
        for _ in range(WARM_UP_ROUNDS_MAX):
            leader = self.cluster.await_standby()
            logged = leader.metric("katomic_txn_logged_commits_total")
            for first in range(0, len(self.producers), WARM_UP_GROUP):
                group = self.producers[first : first + WARM_UP_GROUP]
                self.begin(group, 0)
                exchange(self.cluster, {it: it.commit() for it in group})
            if leader.metric("katomic_txn_logged_commits_total") == logged:
                return
        raise Failure("the producers do not become busy")

    def open(self, batches: Sequence[Sequence[Payload]], wave: int = 0, share: float = 1) -> None:
        """Opens a transaction for each list of batches, and checks that a `share` of their bytes is in the standby.

        With `wave`, only so many producers send at a time. The first may then be on their way to the log at the end.
        """
        self.add_producers(len(batches))
        for it, payloads in zip(self.producers, batches, strict=True):
            self.expect_records(it.partition, (record for payload in payloads for record in payload.records))
        rounds = [
            {it: it.produce(payload) for it, payload in zip(self.producers, payloads, strict=True)}
            for payloads in zip(*batches, strict=True)
        ]
        sent = sum(len(payload.encoded) for payloads in batches for payload in payloads)
        self.make_busy()
        self.commit_slowly(self.producers[-WARM_UP_GROUP:])
        self.watch()
        promotions = self.leader.metric("katomic_txn_promotions_total")
        wave = wave or len(batches)
        for first in range(0, len(batches), wave):
            senders = self.producers[first : first + wave]
            self.begin(senders, 1)
            for requests in rounds:
                exchange(self.cluster, {it: requests[it] for it in senders})
        held, moved = self.leader.metrics("katomic_txn_standby_bytes", "katomic_txn_promotions_total")
        took = time.monotonic() - self.began
        say(f"{len(batches)} transactions opened in {took:.2f} s, with {held / 2**20:.1f} MiB in the standby")
        if held < share * sent or (share == 1 and moved > promotions):
            raise Failure(f"too little is in memory: {moved - promotions:.0f} have moved, and {sent} bytes were sent")

    def commit(self) -> None:
        exchange(self.cluster, {it: it.commit() for it in self.producers})
        say(f"all have committed after {time.monotonic() - self.began:.1f} s")

    def watch(self) -> None:
        """From now on, the term must not change and the small writer's pauses count."""
        self.leader = self.cluster.await_standby()
        self.term, self.began = self.leader.metric("katomic_raft_term"), time.monotonic()
        self.case.checks.append(self.check_term)

    def check_term(self) -> None:
        expect("the term", self.leader.metric("katomic_raft_term"), self.term)

    def kill_leader(self) -> None:
        self.case.checks.remove(self.check_term)
        self.leader.kill()
        # A split vote takes more than one term, so the first node that leads sets the term.
        self.leader = self.cluster.leader()
        self.term = self.leader.metric("katomic_raft_term")
        self.case.checks.append(self.check_term)

    def check_stored_once(self) -> None:
        stored: collections.Counter[Stored] = collections.Counter()
        settings = {"group.id": "checker", "enable.partition.eof": True, "enable.auto.commit": False}
        with Consumer({**client_config(self.cluster.bootstrap), **settings, "fetch.queue.backoff.ms": 10}) as consumer:
            consumer.assign([TopicPartition(TOPIC, number, 0) for number in range(self.partitions)])
            unread = set(range(self.partitions))

            def has_read_all() -> bool:
                for record in consumer.consume(10_000, 0.1):
                    if (error := record.error()) is None:
                        stored[as_stored(record)] += 1
                    elif error.name() == "_PARTITION_EOF":
                        unread.discard(record.partition())
                return not unread

            self.case.wait("the end of the topic", has_read_all, 0)
        expect("missing records", sorted(self.expected - set(stored))[:3], [])
        expect("surplus records", sorted(stored - collections.Counter(self.expected))[:3], [])
        say(f"{len(stored)} records are stored once")

    def check_offset(self) -> None:
        """Reads that of the last producer that has one."""
        producer = [it for it in self.producers if it.has_offsets][-1]
        with Consumer({**client_config(self.cluster.bootstrap), "group.id": producer.name}) as consumer:
            (committed,) = consumer.committed([TopicPartition(TOPIC, producer.partition)], self.case.patience)
        expect(f"the offset of {producer.name}", committed.offset, 1)
