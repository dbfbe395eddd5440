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
OPERATIONS = {"produce": WRITES, "transaction": WRITES, "fetch": TRIALS * WRITES}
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

    def fetch(self, count: int) -> None:
        """Reads the produced batches, one for each Fetch."""
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False,
                             "max.partition.fetch.bytes": 1})  # fmt: skip
        consumer.assign([TopicPartition("plain", 0, 0)])
        records = consumer.consume(count * BATCH_RECORDS, TIMEOUT)
        assert [record.value() for record in records] == [VALUE] * count * BATCH_RECORDS
        consumer.close()


def count(pid: int, folder: Path, work: Callable[[int], None]) -> int:
    """Returns the node's instructions for each operation."""
    vgdb = ["vgdb", f"--vgdb-prefix={folder}/vgdb", f"--pid={pid}"]
    run(*vgdb, "zero")
    operations = OPERATIONS[work.__name__]
    work(operations)
    # The segment writer is part of the cost. It waits 50 ms for more batches.
    time.sleep(0.1)
    run(*vgdb, "dump")
    newest = max(folder.glob("counts.*"), key=lambda file: int(file.suffix[1:]))
    total = re.search(r"^totals: (\d+)", newest.read_text(), re.MULTILINE)
    assert total, f"{newest} has no total"
    return int(total[1]) // operations


@mark.stage("instructions", update="no")
@mark.extended
@mark.alone
@mark.profile("release")
@mark.needs("valgrind")
def test_each_count_is_near_the_stored_one(case, size):
    # Reading the debug information would take longer than the run.
    run("strip", "-o", "katomic", case.binary)
    node = Node(case, ["katomic.threads.network=1", "katomic.checkpoint.interval.ms=3600000"])
    node.settings += ["katomic.raft.heartbeat.interval.ms=250", "katomic.raft.election.timeout.ms=1000"]
    node.program = ["valgrind", "-q", "--tool=callgrind", "--callgrind-out-file=counts", "--fair-sched=yes"]
    node.program += [f"--vgdb-prefix={case.home}/vgdb", "./katomic"]
    node.variables = {"GLIBC_TUNABLES": TUNABLES}
    node.start().cli("topic", "create", "plain", "transactions", "--partitions", 1)
    client, stored = Client(node.kafka), json.loads(EXPECTED.read_text())
    works = (client.produce, client.transaction, client.fetch)
    counts = {work.__name__: min(count(node.pid, case.home, work) for _ in range(TRIALS)) for work in works}
    print(counts)
    if size.update == "yes":
        stored[platform.machine()] = counts
        EXPECTED.write_text(json.dumps(stored, indent=2) + "\n")
    expected = approx(stored.get(platform.machine(), {}), rel=BOUND)
    assert counts == expected, "if the change is intended, store it with --size update=yes"
