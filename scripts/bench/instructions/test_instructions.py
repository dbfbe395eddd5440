"""Runs nodes under callgrind, and compares their instructions per operation with the stored counts.

A node gets one request at a time, so it does the same work however fast the machine is. Its timers add to that with
every second, so what it executes in the same time without requests is subtracted. Thread switches still vary, so the
median of several trials is taken. A cluster has more of them, and so a wider bound.

Concurrent producers share messages as their timing allows, so their instructions vary too much. What they share is
counted in appends instead.
"""

import json
import platform
import re
import statistics
import struct
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import lockstep
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Cluster, Node, run
from harness.batches import batch_of_one
from harness.wire import FETCH, Connection, one_partition, to_node
from pytest import approx, mark

EXPECTED = Path(__file__).with_name("expected.json")
BOUND, CLUSTER_BOUND = 0.05, 0.10
TRIALS, WRITES = 6, 150
PAUSES, PAUSE_SECONDS = 3, 2
# The most that a node's timers may execute in a second. A leader's take about 1,800,000 instructions.
TIMERS_BOUND = 2_500_000
# The fetches read all that the produce trials wrote.
OPERATIONS = {"produce": WRITES, "transaction": WRITES, "fetch": TRIALS * WRITES, "fan_out": 50}
OPERATIONS |= {"fetch_small_batches": 100, "fetch_small_batches_from_file": 100, "commit": 60}
# The most that the commit ring may take of an operation.
RING_SHARES = {"produce": 0.003, "fan_out": 0.02}
BATCH_RECORDS = 10
VALUE = bytes(range(256)) * 2
TIMEOUT = 60
# Callgrind counts each byte of a `rep movsb` as an instruction, so the C library must copy with vector instructions.
TUNABLES = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff"

SETTINGS = [
    "katomic.threads.network=1",
    "katomic.checkpoint.interval.ms=3600000",
    "katomic.raft.heartbeat.interval.ms=250",
    "katomic.raft.election.timeout.ms=1000",
]
# Callgrind slows a node so much that it would be unfit to lead. It also stalls the node while it translates new code.
IN_A_CLUSTER = ["katomic.leader.handover.enable=false", "katomic.raft.election.timeout.ms=4000"]


class Count(NamedTuple):
    total: int
    seconds: float
    profile: str


class Client:
    """Each method repeats one operation."""

    def __init__(self, address: str) -> None:
        self.address = address
        # Only flush and commit send a batch, so every batch has the same records.
        common: dict[str, str | int | float | bool] = {
            "bootstrap.servers": address,
            "linger.ms": 10_000,
            "log_level": 2,
        }
        self.plain = Producer(common | {"enable.idempotence": True})
        self.transactional = Producer(common | {"transactional.id": "counted"})
        self.transactional.init_transactions(TIMEOUT)

    def produce(self, count: int) -> None:
        for _ in range(count):
            for _ in range(BATCH_RECORDS):
                self.plain.produce("plain", VALUE, partition=0)
            assert self.plain.flush(TIMEOUT) == 0

    def transaction(self, count: int) -> None:
        for _ in range(count):
            self.transactional.begin_transaction()
            self.transactional.produce("transactions", VALUE, partition=0)
            self.transactional.commit_transaction(TIMEOUT)

    def fan_out(self, count: int) -> None:
        """Commits two outputs with a group's offset."""
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "workers"})
        group = consumer.consumer_group_metadata()
        consumer.close()
        for offset in range(count):
            self.transactional.begin_transaction()
            for topic in ("transactions", "plain"):
                self.transactional.produce(topic, VALUE, partition=0)
            self.transactional.send_offsets_to_transaction([TopicPartition("plain", 0, offset + 1)], group, TIMEOUT)
            self.transactional.commit_transaction(TIMEOUT)

    def fetch(self, count: int) -> None:
        """Reads the produced batches, one for each Fetch."""
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False,
                             "max.partition.fetch.bytes": 1})  # fmt: skip
        consumer.assign([TopicPartition("plain", 0, 0)])
        records = consumer.consume(count * BATCH_RECORDS, TIMEOUT)
        assert [record.value() for record in records] == [VALUE] * count * BATCH_RECORDS
        consumer.close()


class Replay:
    """Reads batches of one record each, again and again. The tail has them all, and so has the file."""

    def __init__(self, connection: Connection) -> None:
        self.connection, self.batch = connection, batch_of_one(VALUE)
        for offset in range(600):
            assert connection.produce("small", 0, self.batch, TIMEOUT) == (0, offset)
        # A connection's first response is limited.
        self.fetch(600)

    def fetch(self, batches: int) -> int:
        """Returns the number of batches in the response."""
        place = one_partition("small") + struct.pack(">qi", 0, batches * len(self.batch))
        response = self.connection.request(FETCH, 4, struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0) + place)
        return response.count(self.batch[16:])

    def fetch_small_batches(self, count: int) -> None:
        assert [self.fetch(100) for _ in range(count)] == [100] * count

    def fetch_small_batches_from_file(self, count: int) -> None:
        assert [self.fetch(500) for _ in range(count)] == [500] * count


def under_callgrind(case, nodes: list[Node]) -> None:
    # Reading the debug information would take longer than the run.
    run("strip", "--wildcard", "--keep-symbol=*CommitRing*_apply*", "-o", "katomic", case.binary)
    for node in nodes:
        node.program = ["valgrind", "-q", "--tool=callgrind", "--callgrind-out-file=counts-%p", "--fair-sched=yes"]
        node.program += ["--compress-strings=no", f"--vgdb-prefix={case.home}/vgdb", "./katomic"]
        node.variables = {"GLIBC_TUNABLES": TUNABLES}


def start(case, *settings: str) -> Node:
    node = Node(case, [*SETTINGS, *settings])
    under_callgrind(case, [node])
    node.start().cli("topic", "create", "plain", "transactions", "--partitions", 1)
    return node


def start_with_producers(cluster: Cluster, count: int) -> list[lockstep.Producer]:
    """The first node leads."""
    cluster.start().transfer(cluster.nodes[0])
    cluster.await_standby()
    topics = ["invoices", "shipments", "mails"]
    cluster.cli("topic", "create", *topics, "--partitions", 1)
    connections = [cluster.case.enter_context(to_node(cluster.nodes[0], tls=False)) for _ in range(count)]
    return [lockstep.Producer(it, f"counted-{number}", topics, VALUE) for number, it in enumerate(connections)]


def control(node: Node, command: str) -> float:
    """Returns the time at which it gave the command."""
    now = time.monotonic()
    run("vgdb", f"--vgdb-prefix={node.case.home}/vgdb", f"--pid={node.pid}", command)
    return now


def dump(node: Node, since: float) -> Count:
    """Returns the node's instructions since they were set to zero."""
    seconds = control(node, "dump") - since
    newest = max(node.case.home.glob(f"counts-{node.pid}.*"), key=lambda file: int(file.suffix[1:]))
    profile = newest.read_text()
    total = re.search(r"^totals: (\d+)", profile, re.MULTILINE)
    assert total, f"{newest} has no total"
    return Count(int(total[1]), seconds, profile)


def measure(nodes: list[Node], work: Callable[[int], None], operations: int) -> list[Count]:
    began = [control(node, "zero") for node in nodes]
    work(operations)
    # The segment writer is part of the cost. It waits 50 ms for more batches.
    time.sleep(0.1)
    return [dump(node, since) for node, since in zip(nodes, began, strict=True)]


def per_operation(nodes: list[Node], work: Callable[[int], None]) -> list[int]:
    """Returns each node's instructions for one operation, without those of its timers."""
    operations = OPERATIONS[work.__name__]
    trials = [measure(nodes, work, operations) for _ in range(TRIALS)]
    # A rare timer can double one pause's count.
    pauses = [measure(nodes, time.sleep, PAUSE_SECONDS) for _ in range(PAUSES)]
    counts = []
    for node in range(len(nodes)):
        rate = statistics.median(pause[node].total / pause[node].seconds for pause in pauses)
        assert rate < TIMERS_BOUND, "the subtraction would hide how much an idle node executes"
        own = [round((trial[node].total - rate * trial[node].seconds) / operations) for trial in trials]
        print(f"{work.__name__}: {own}, after subtracting {rate:.0f} a second")
        counts.append(statistics.median_low(own))
    return counts


def of_the_ring(node: Node, work: Callable[[int], None]) -> tuple[int, int, int]:
    """Returns the node's instructions for each operation: all, and the commit ring's before and after apply."""
    operations = OPERATIONS[work.__name__]
    [count] = measure([node], work, operations)

    def inclusive(method: str) -> int:
        calls = re.findall(rf"^cfn=.*CommitRing.*{method}[^'\n]*\ncalls=.*\n\S+ (\d+)", count.profile, re.MULTILINE)
        return sum(map(int, calls)) // operations

    return count.total // operations, inclusive("before_apply"), inclusive("after_apply")


def compare(counts: dict[str, int], bound: float, update: str) -> None:
    print(counts)
    stored = json.loads(EXPECTED.read_text())
    of_machine = stored.setdefault(platform.machine(), {})
    if update == "yes":
        of_machine.update(counts)
        EXPECTED.write_text(json.dumps(stored, indent=2) + "\n")
    expected = approx({name: of_machine.get(name, 0) for name in counts}, rel=bound)
    assert counts == expected, "if the change is intended, store it with --size update=yes"


@mark.stage(
    "instructions",
    update="no",
    shows="Under callgrind, a produce, a transaction and three kinds of fetch stay within 5 % of their counts. A "
    "transaction stays within 10 % on a leader and on a follower, and ten commits share their appends. "
    "--size update=yes stores new counts.",
)
@mark.extended
@mark.alone
@mark.profile("release")
@mark.needs("valgrind")
def test_each_count_is_near_the_stored_one(case, size):
    node = start(case)
    client = Client(node.kafka)
    works = (client.produce, client.transaction, client.fetch)
    compare({work.__name__: per_operation([node], work)[0] for work in works}, BOUND, size.update)


@mark.stage("instructions", update="no")
@mark.extended
@mark.alone
@mark.profile("release")
@mark.needs("valgrind")
def test_the_counts_of_fetches_of_small_batches_are_near_the_stored_ones(case, size):
    node = start(case)
    node.cli("topic", "create", "small", "--partitions", 1)
    replay = Replay(case.enter_context(to_node(node, tls=False)))
    works = (replay.fetch_small_batches, replay.fetch_small_batches_from_file)
    compare({work.__name__: per_operation([node], work)[0] for work in works}, BOUND, size.update)


@mark.stage("instructions", update="no")
@mark.extended
@mark.alone
@mark.profile("release")
@mark.needs("valgrind")
def test_the_counts_of_a_transaction_in_a_cluster_are_near_the_stored_ones(case, size):
    cluster = Cluster(case, settings=[*SETTINGS, *IN_A_CLUSTER])
    under_callgrind(case, cluster.nodes[:2])
    producers = start_with_producers(cluster, 1)

    def commit(count: int) -> None:
        for _ in range(count):
            lockstep.commit_together(producers)
            # Without a next write, the leader announces a commit after 10 ms. Whether that happens must not vary.
            time.sleep(0.03)

    leader, follower = per_operation(cluster.nodes[:2], commit)
    assert cluster.leader() is cluster.nodes[0]
    compare({"transaction_on_a_leader": leader, "transaction_on_a_follower": follower}, CLUSTER_BOUND, size.update)


@mark.stage("instructions", update="no")
@mark.extended
@mark.profile("release")
@mark.needs("cc")
def test_the_commits_that_arrive_during_a_sync_share_one_append_on_the_leader_and_a_follower(case):
    cluster = Cluster(case, settings=[*SETTINGS, *IN_A_CLUSTER])
    run("cc", "-std=gnu23", "-O2", "-shared", "-fPIC", Path(__file__).parents[1] / "slow_sync.c", "-o", "slow_sync.so")
    for node in cluster.nodes:
        node.variables = {"LD_PRELOAD": str(case.home / "slow_sync.so"), "SLOW_SYNC_MICROS": "100000"}
    producers = start_with_producers(cluster, 10)

    def appends() -> list[float]:
        time.sleep(0.3)
        return [node.metric("katomic_aggregator_batch_requests_count") for node in cluster.nodes[:2]]

    def trial() -> float:
        before = appends()
        lockstep.commit_together(producers)
        return max(now - earlier for now, earlier in zip(appends(), before, strict=True))

    # The first commit begins a sync alone. A producer's first transactions are logged, and take more entries.
    assert 1 <= min(trial() for _ in range(8)) <= 2


@mark.stage(
    "ring-instructions",
    shows="Under callgrind, the commit ring takes at most 2 % of a transaction with two outputs and a group "
    "offset, and 0.3 % of a produce.",
)
@mark.extended
@mark.profile("release")
@mark.needs("valgrind")
def test_the_commit_ring_takes_a_small_share(case):
    """Both counts are of the same run, because two runs differ by more than the ring costs."""
    node = start(case, "katomic.page.records=true")
    client = Client(node.kafka)
    for work in (client.produce, client.fan_out):
        total, before, after = min(of_the_ring(node, work) for _ in range(2))
        print(f"{work.__name__}: the ring takes {before + after} of {total} instructions")
        assert min(before, after) > 0, "the profile lacks a method of the ring"
        assert before + after <= RING_SHARES[work.__name__] * total
    newest = node.json("/v1/overview/entries?q=workers")["rows"][0]
    assert (newest["inputs"]["count"], newest["outputs"]["count"]) == (1, 2), "the ring was on"
