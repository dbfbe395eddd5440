"""Has a released build write samples of what feature level 2 stores. See write.py, and the README of the samples.

    python compat-tests/operations/samples/level_2.py PROGRAM src/log/tests/samples/RELEASE
"""

import json
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from level_1 import join, katomic, write_tiered
from write import (
    ADMIN,
    KAFKA,
    address,
    begin,
    client,
    create_topic,
    keep,
    ready,
    running,
    send,
    stop,
    wait_for,
    write_history,
    write_log_only,
)

SOURCE = 3
PROXY, REGISTRY = address(1, 4), address(1, 5)
SETTINGS = (
    "remote.log.storage.system.enable=true",
    "katomic.txn.logged.id.prefixes=open",
    # A receipt stores when it expires.
    "katomic.atomic.receipt.ms=100000000000000",
    f"katomic.http.proxy.addr={PROXY}",
    f"katomic.registry.addr={REGISTRY}",
    f"katomic.link.bootstrap.servers={address(SOURCE, KAFKA)}",
)
BACKUP = "katomic.backup.retention.ms=-1"
# How many of the steps in `main` each sample has.
SAMPLES = {"tiered": 0, "receipts": 1, "send-order": 2, "linked": 3, "killed": 3, "promoted": 4}


def ask(method: str, url: str, body: object = None, key: str = "") -> None:
    headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
    data = None if body is None else json.dumps(body).encode()
    urllib.request.urlopen(urllib.request.Request(f"http://{url}", data, headers, method=method), timeout=30).close()


def write_receipt_and_schemas() -> None:
    create_topic("stock", {})
    ask("POST", f"{PROXY}/v1/atomic", {"records": [{"topic": "stock", "key": "stock-0", "value": "v"}]}, "sample")
    for subject, schema in ("kept", '"string"'), ("deleted", '"long"'):
        ask("POST", f"{REGISTRY}/subjects/{subject}/versions", {"schema": schema})
    ask("DELETE", f"{REGISTRY}/subjects/deleted")


def write_send_order(topic: str = "sent", node: int = 1) -> None:
    """Writes an aborted record, a plain one and a committed one, at offsets 0, 2 and 3."""
    at = f"--bootstrap {address(node, KAFKA)}"
    katomic(f"topic create {topic} {at}")
    katomic(f"topic alter-config {topic} --set katomic.txn.order=send --set retention.ms=-1 {at}")
    config = client() | {"bootstrap.servers": address(node, KAFKA)}
    producer = Producer(config | {"transactional.id": topic})
    producer.init_transactions(30)
    producer.begin_transaction()
    send(producer, topic, "aborted-0")
    producer.abort_transaction(30)
    send(Producer(config), topic, "plain-0")
    producer.begin_transaction()
    send(producer, topic, "committed-0")
    producer.commit_transaction(30)


def write_source() -> None:
    write_send_order("mirror", SOURCE)
    consumer = Consumer(client() | {"bootstrap.servers": address(SOURCE, KAFKA), "group.id": "reader"})
    consumer.commit(offsets=[TopicPartition("mirror", 0, 3)], asynchronous=False)
    consumer.close()


def write_link() -> None:
    katomic(f"link create --topics mirror --groups reader --no-schemas --admin-addr {address(1, ADMIN)}")
    consumer = Consumer(client(**{"group.id": "reader"}))
    wait_for("the group's offset", lambda: consumer.committed([TopicPartition("mirror", 0)], 30)[0].offset == 3)
    consumer.close()


def promote() -> None:
    katomic(f"link promote --admin-addr {address(1, ADMIN)}")


def await_base(data: Path) -> None:
    wait_for("a base", lambda: list(data.glob("store/*/bases/*")))


def await_backup(data: Path) -> None:
    now_ms = time.time() * 1000
    create_topic("last", {})
    ranges = f"backup list --json --from {data / 'store'}"
    wait_for("the backup", lambda: any(found["to_ms"] >= now_ms for found in json.loads(katomic(ranges))))


def write(data: Path, name: str, steps: list[Callable[[], None]]) -> None:
    with running(data, 1, *SETTINGS, *([BACKUP] if name == "killed" else [])) as node:
        ready(1)
        if name == "killed":
            await_base(data)
        write_tiered(data)
        write_history()
        for step in steps:
            step()
        members = [join("classic"), join("consumer")]
        producer = begin("open", "open-0", "open-1", offset=3)
        if write_send_order in steps:
            send(producer, "sent", "open-0")
        if name == "killed":
            await_backup(data)
        else:
            stop(node)
    if name == "linked":
        with running(data, 1, *SETTINGS, BACKUP) as node:
            ready(1)
            await_base(data)
            await_backup(data)
            stop(node)
    del members, producer


def main() -> None:
    out = Path(sys.argv[2])
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch, running(Path(scratch) / "source", SOURCE):
        ready(SOURCE)
        write_source()
        for name in SAMPLES:
            data = Path(scratch) / name
            write(data, name, [write_receipt_and_schemas, write_send_order, write_link, promote][: SAMPLES[name]])
            # It names the folder of the store on this machine.
            (data / "store.json").unlink(missing_ok=True)
            keep(data, out / name)
        write_log_only(Path(scratch) / "first", out)


if __name__ == "__main__":
    main()
