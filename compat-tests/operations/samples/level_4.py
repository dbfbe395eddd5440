"""Has a released build write samples of what feature level 4 stores. See write.py, and the README of the samples.

    python compat-tests/operations/samples/level_4.py PROGRAM src/log/tests/samples/RELEASE

Also needs kafka-python and libfaketime. It takes some minutes, because the leader evicts only once a minute.
"""

import json
import os
import sys
import tempfile
import urllib.request
from pathlib import Path
from unittest import mock

from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from harness import expect, until
from level_1 import join, katomic
from level_2 import BACKUP, await_backup, await_base
from level_3 import write_samples
from raw_producer import RawProducer
from write import ADMIN, address, begin, client, create_topic, keep, ready, running, send, stop, wait_for, write_history

SETTINGS = (
    "katomic.txn.logged.id.prefixes=open",
    "katomic.txn.restartable.id.prefixes=restartable",
    "katomic.producer.state.bytes.max=65536",
    "log.cleaner.backoff.ms=100",
    "katomic.checkpoint.interval.ms=3600000",
)
# The sequences of so many producers exceed the budget.
CROWD = 56
# Three short commits in a row give a grant. The others are for a busy machine.
BUSY_COMMITS = 8


def an_hour_ago() -> dict[str, str]:
    """Returns the variables that set a program's clock back. A producer is not evicted within 15 minutes."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
    return {"LD_PRELOAD": str(library), "FAKETIME": "-1h", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}


def write_idle_producers() -> None:
    create_topic("evicted", {})
    RawProducer().send(b"evicted", b"idempotent")
    producer = begin("idle")
    send(producer, "evicted", "transactional")
    producer.commit_transaction(30)


def write_crowd() -> None:
    create_topic("crowd", {})
    for number in range(CROWD):
        RawProducer().send(b"crowd", b"%d" % number)


def evictions() -> float:
    with urllib.request.urlopen(f"http://{address(1, ADMIN)}/metrics", timeout=30) as response:
        return sum(float(line.split()[-1]) for line in response if line.startswith(b"katomic_state_evictions_total"))


def write_merge(data: Path) -> None:
    """Gives each of 58 records a segment. Compaction removes the first, and those at offsets 1 to 32 are merged."""
    create_topic("table", {"cleanup.policy": "compact", "segment.bytes": "100", "min.cleanable.dirty.ratio": "1"})
    keys = [f"key-{number}" for number in range(56)]
    send(Producer(client(**{"linger.ms": 0})), "table", *keys, "key-0", "last")
    katomic("topic alter-config table --set min.cleanable.dirty.ratio=0")
    wait_for("the compaction", lambda: katomic("topic consume table --format %k,").startswith("key-1,"))
    katomic("topic alter-config table --set segment.bytes=1000000")
    wait_for("the merge", lambda: any(path.stat().st_size > 1000 for path in data.glob("topics/table-0/*.log")))


def write_groups() -> None:
    """Group `left` loses its member, and `deleted` leaves tombstones."""
    left = Consumer(client(**{"group.id": "left", "enable.auto.commit": False}))
    left.subscribe(["events"])
    wait_for("an assignment", lambda: left.poll(1) is None and left.assignment())
    for consumer in left, Consumer(client(**{"group.id": "deleted"})):
        consumer.commit(offsets=[TopicPartition("events", 0, 4)], asynchronous=False)
        consumer.close()
    katomic("group delete deleted")


def write_awaited_topic(data: Path) -> None:
    with ShareConsumer(client(**{"group.id": "early"})) as worker:
        worker.subscribe(["awaited"])
        wait_for("the entry", lambda: not worker.poll(1) and b"awaited" in next(data.glob("log/*.wal")).read_bytes())


def write_grants() -> Producer:
    """Makes a TV2 producer and a restartable TV1 producer busy. Their grants last for 9 s."""
    create_topic("busy", {})
    busy, restartable = RawProducer(b"busy"), Producer(client(**{"transactional.id": "restartable", "linger.ms": 0}))
    restartable.init_transactions(30)
    restartable.list_topics("busy", 30)
    for _ in range(BUSY_COMMITS):
        restartable.begin_transaction()
        send(restartable, "busy", "tv1")
        restartable.commit_transaction(30)
    for _ in range(BUSY_COMMITS):
        busy.send(b"busy", b"tv2")
        busy.commit()
    for name in "busy", "restartable":
        expect(f"why {name} was logged", json.loads(katomic(f"txn describe {name} --json"))[0]["logged"], None)
    return restartable


def write(data: Path, is_killed: bool) -> None:
    settings = (*SETTINGS, BACKUP) if is_killed else SETTINGS
    with mock.patch.dict(os.environ, an_hour_ago()), running(data, 1, *settings):
        ready(1)
        if is_killed:
            await_base(data)
        write_idle_producers()
    # This node is killed in any case, because a planned stop would revoke the grants.
    with running(data, 1, *settings):
        ready(1)
        write_crowd()
        write_history()
        write_merge(data)
        write_groups()
        write_awaited_topic(data)
        until("the eviction", lambda: evictions() == 2, 150, 1)
        clients = [join("classic"), join("consumer"), begin("open", "open-0", "open-1", offset=3), write_grants()]
        if is_killed:
            await_backup(data)
    if not is_killed:
        with running(data, 1, *SETTINGS, BACKUP) as node:
            ready(1)
            await_base(data)
            await_backup(data)
            stop(node)
    del clients


def main() -> None:
    out = Path(sys.argv[2])
    write_samples(out, "promoted")
    for name in "checkpoint", "killed":
        with tempfile.TemporaryDirectory() as scratch:
            data = Path(scratch) / name
            write(data, is_killed=name == "killed")
            # It names the folder of the store on this machine.
            (data / "store.json").unlink(missing_ok=True)
            keep(data, out / name)


if __name__ == "__main__":
    main()
