"""Has a released build write samples of what feature level 1 stores. See write.py, and the README of the samples.

    python compat-tests/operations/samples/level_1.py PROGRAM src/log/tests/samples/RELEASE
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer
from write import (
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

SECURED = "authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS"
TIERED = (*SECURED, "remote.log.storage.system.enable=true")
BACKED_UP = (*TIERED, "katomic.backup.retention.ms=-1", "katomic.checkpoint.interval.ms=500")


def katomic(words: str) -> str:
    variables = os.environ | {"KATOMIC_BOOTSTRAP": address(1, KAFKA)}
    return subprocess.check_output([sys.argv[1], *words.split()], env=variables, text=True)


def join(protocol: str) -> Consumer:
    """Joins the group that is named after its protocol."""
    config = {"group.id": protocol, "group.protocol": protocol, "client.id": "sample", "enable.auto.commit": False}
    consumer = Consumer(client(**config))
    consumer.subscribe(["events"])
    wait_for("an assignment", lambda: consumer.poll(1) is None and consumer.assignment())
    return consumer


def write_security() -> None:
    katomic("user create ann --new-password sample-password")
    katomic("acl create --allow-principal ann --operation read --topic events")
    katomic("quota set --for-user ann producer_byte_rate=123456")


def write_tiered(data: Path) -> None:
    create_topic("tiered", {"remote.storage.enable": "true", "segment.bytes": "100", "local.retention.bytes": "1"})
    send(Producer(client()), "tiered", "tiered-0", "tiered-1", "tiered-2")
    wait_for("an upload", lambda: list(data.glob("store/*/data/*/*/*")))


def write_backup(data: Path) -> None:
    """Adds a large batch, and waits until the tiered segments are evicted and the backup has everything."""
    create_topic("big", {})
    send(Producer(client()), "big", "big-0", size=270_000)
    wait_for("the eviction", lambda: len(list(data.glob("topics/tiered-0/*.log"))) == 1)
    now_ms = time.time() * 1000
    create_topic("last", {})
    ranges = f"backup list --json --from {data / 'store'}"
    wait_for("the backup", lambda: any(found["to_ms"] >= now_ms for found in json.loads(katomic(ranges))))


def write(data: Path, settings: tuple[str, ...], is_killed: bool) -> None:
    if settings == BACKED_UP:
        # The first base then refers to archived segments.
        with running(data, 1, *TIERED) as node:
            ready(1)
            write_tiered(data)
            stop(node)
    with running(data, 1, "katomic.txn.logged.id.prefixes=open", *settings) as node:
        ready(1)
        if settings == TIERED:
            write_tiered(data)
        write_history()
        if settings:
            write_security()
        members = [join("classic"), join("consumer")]
        producer = begin("open", "open-0", "open-1", offset=3)
        if settings == BACKED_UP:
            write_backup(data)
        if not is_killed:
            stop(node)
    del members, producer


def main() -> None:
    out = Path(sys.argv[2])
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        for name, settings in ("groups", ()), ("secured", SECURED), ("killed", TIERED), ("backed-up", BACKED_UP):
            data = Path(scratch) / name
            write(data, settings, is_killed=name == "killed")
            keep(data, out / name)
        write_log_only(Path(scratch) / "first", out)


if __name__ == "__main__":
    main()
