"""Runs one node under callgrind, and compares its instructions per operation with the stored counts.

The client sends one request at a time, so the node does the same work however fast the machine is. Timers and
thread switches add a little to that, so the lowest count of several trials is taken.
"""

import json
import platform
import re
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Node, run
from pytest import approx, mark

EXPECTED = Path(__file__).with_name("expected.json")
BOUND = 0.05
TRIALS, WRITES = 6, 150
# The fetches read all that the produce trials wrote.
OPERATIONS = {"produce": WRITES, "transaction": WRITES, "fetch": TRIALS * WRITES, "fan_out": 50}
# The most that the commit ring may take of an operation.
RING_SHARES = {"produce": 0.003, "fan_out": 0.02}
BATCH_RECORDS = 10
VALUE = bytes(range(256)) * 2
TIMEOUT = 60
# Callgrind counts each byte of a `rep movsb` as an instruction, so the C library must copy with vector instructions.
TUNABLES = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff"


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


def start(case, *settings: str) -> Node:
    # Reading the debug information would take longer than the run.
    run("strip", "--wildcard", "--keep-symbol=*CommitRing*_apply*", "-o", "katomic", case.binary)
    node = Node(case, ["katomic.threads.network=1", "katomic.checkpoint.interval.ms=3600000", *settings])
    node.settings += ["katomic.raft.heartbeat.interval.ms=250", "katomic.raft.election.timeout.ms=1000"]
    node.program = ["valgrind", "-q", "--tool=callgrind", "--callgrind-out-file=counts", "--fair-sched=yes"]
    node.program += ["--compress-strings=no", f"--vgdb-prefix={case.home}/vgdb", "./katomic"]
    node.variables = {"GLIBC_TUNABLES": TUNABLES}
    node.start().cli("topic", "create", "plain", "transactions", "--partitions", 1)
    return node


def count(pid: int, folder: Path, work: Callable[[int], None]) -> tuple[int, int, int]:
    """Returns the node's instructions for each operation: all, and the commit ring's before and after apply."""
    vgdb = ["vgdb", f"--vgdb-prefix={folder}/vgdb", f"--pid={pid}"]
    run(*vgdb, "zero")
    operations = OPERATIONS[work.__name__]
    work(operations)
    # The segment writer is part of the cost. It waits 50 ms for more batches.
    time.sleep(0.1)
    run(*vgdb, "dump")
    newest = max(folder.glob("counts.*"), key=lambda file: int(file.suffix[1:]))
    profile = newest.read_text()
    total = re.search(r"^totals: (\d+)", profile, re.MULTILINE)
    assert total, f"{newest} has no total"

    def inclusive(method: str) -> int:
        calls = re.findall(rf"^cfn=.*CommitRing.*{method}[^'\n]*\ncalls=.*\n\S+ (\d+)", profile, re.MULTILINE)
        return sum(map(int, calls)) // operations

    return int(total[1]) // operations, inclusive("before_apply"), inclusive("after_apply")


@mark.stage("instructions", update="no")
@mark.extended
@mark.alone
@mark.profile("release")
@mark.needs("valgrind")
def test_each_count_is_near_the_stored_one(case, size):
    node = start(case)
    client, stored = Client(node.kafka), json.loads(EXPECTED.read_text())
    works = (client.produce, client.transaction, client.fetch)
    counts = {work.__name__: min(count(node.pid, case.home, work)[0] for _ in range(TRIALS)) for work in works}
    print(counts)
    if size.update == "yes":
        stored[platform.machine()] = counts
        EXPECTED.write_text(json.dumps(stored, indent=2) + "\n")
    expected = approx(stored.get(platform.machine(), {}), rel=BOUND)
    assert counts == expected, "if the change is intended, store it with --size update=yes"


@mark.stage("ring-instructions")
@mark.extended
@mark.profile("release")
@mark.needs("valgrind")
def test_the_commit_ring_takes_a_small_share(case):
    """Both counts are of the same run, because two runs differ by more than the ring costs."""
    node = start(case, "katomic.page.records=true")
    client = Client(node.kafka)
    for work in (client.produce, client.fan_out):
        total, before, after = min(count(node.pid, case.home, work) for _ in range(2))
        print(f"{work.__name__}: the ring takes {before + after} of {total} instructions")
        assert min(before, after) > 0, "the profile lacks a method of the ring"
        assert before + after <= RING_SHARES[work.__name__] * total
    newest = node.json("/v1/overview/entries?q=workers")["rows"][0]
    assert (newest["inputs"]["count"], newest["outputs"]["count"]) == (1, 2), "the ring was on"
