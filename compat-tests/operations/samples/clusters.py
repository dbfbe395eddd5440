"""Has release 0.6.0 write three nodes at each feature level. See write.py, and the README of the samples.

    python compat-tests/operations/samples/clusters.py PROGRAM src/log/tests/samples/RELEASE
"""

import shutil
import sys
import tempfile
from contextlib import nullcontext
from pathlib import Path

import write
from confluent_kafka import AcknowledgeType, Consumer, Producer, TopicPartition
from level_1 import SECURED, katomic, write_security
from level_2 import write_send_order
from level_3 import work
from level_5 import NODES, Nodes
from write import ADMIN, KAFKA, address, admin, client, create_topic, move_leader, send, wait_for

SOURCE = 4


def commit(group: str, topic: str, offset: int, node: int = 1) -> None:
    consumer = Consumer(client(**{"group.id": group, "bootstrap.servers": address(node, KAFKA)}))
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    consumer.close()


def write_settings() -> None:
    create_topic("configured", {"max.message.bytes": "12345"})
    admin(1, "/v1/cluster_config", "PUT", b'{"upsert": {"message.max.bytes": 2345678}, "remove": []}')


def write_evicted(home: Path) -> None:
    create_topic("tiered", {"remote.storage.enable": "true", "segment.bytes": "100", "local.retention.bytes": "1"})
    send(Producer(client()), "tiered", "tiered-0", "tiered-1", "tiered-2")
    wait_for("the eviction", lambda: {int(it.stem) for it in home.glob("node-*/topics/tiered-0/*.log")} == {2})


def write_promoted_link() -> None:
    """After the promotion, an idempotent producer adds a record with an id that the source may have given too."""
    write_send_order("mirror", SOURCE)
    commit("reader", "mirror", 3, SOURCE)
    at = f"--admin-addr {address(1, ADMIN)}"
    katomic(f"link create --topics mirror --groups reader --no-schemas {at}")
    consumer = Consumer(client(**{"group.id": "reader"}))
    wait_for("the group's offset", lambda: consumer.committed([TopicPartition("mirror", 0)], 30)[0].offset == 3)
    consumer.close()
    katomic(f"link promote {at}")
    send(Producer(client(**{"enable.idempotence": True})), "mirror", "promoted-0")


def write_added_partition() -> None:
    """No worker sees the second partition. Only from level 4 on, it gets a queue all the same."""
    create_topic("jobs", {})
    katomic("group config mailers share.auto.offset.reset=earliest")
    send(Producer(client()), "jobs", "job-0")
    work("mailers", {0: AcknowledgeType.ACCEPT})
    katomic("topic add-partitions jobs --num 1")
    producer = Producer(client())
    producer.produce("jobs", key="job-1", partition=1)
    producer.flush(30)


def start(home: Path, level: int, *settings: str) -> Nodes:
    nodes = Nodes(home / "node-1", f"katomic.feature.level.max={level}", *settings)
    nodes.start(*NODES)
    move_leader(1)
    wait_for("the level", lambda: admin(1, "/v1/cluster/status")["feature_level"]["current"] == level)
    return nodes


def write_cluster(home: Path, level: int) -> None:
    """Stops the cluster once, for a checkpoint. Then kills node 3, writes a last record, and kills the others."""
    own = {
        1: ("remote.log.storage.system.enable=true", f"katomic.store.url={home / 'store'}"),
        2: (f"katomic.link.bootstrap.servers={address(SOURCE, KAFKA)}",),
    }
    settings = (*(SECURED if level else ()), *own.get(level, ()))
    # From level 3 on, the first topics are older than their cluster's level.
    with start(home, min(level, 2), *settings, "katomic.checkpoint.interval.ms=500") as nodes:
        write.write_history()
        write_settings()
        if level:
            write_security()
        if level == 1:
            write_evicted(home)
        for process in nodes.processes.values():
            write.stop(process)
    with start(home, level, *settings) as nodes:
        if level == 2:
            write_promoted_link()
            move_leader(1)
        if level >= 3:
            write_added_partition()
        create_topic("behind", {})
        commit("behind", "events", 4)
        producer, plain = write.begin("open", "open-0", "open-1", offset=3), Producer(client())
        send(plain, "behind", "behind-0")
        nodes.kill(3)
        send(plain, "behind", "behind-1")
        nodes.kill(1, 2)
    del producer


def main() -> None:
    # No frames are recorded, so the nodes call each other directly.
    write.RPC = write.ADVERTISED_RPC
    for level in range(6):
        # Memberships store the addresses. With one host for each sample, their tests can run at the same time.
        write.HOST, out = f"127.0.6.{10 + level}", Path(sys.argv[2]) / f"level-{level}"
        with tempfile.TemporaryDirectory() as scratch:
            home = Path(scratch)
            with write.running(home / "source", SOURCE) if level == 2 else nullcontext():
                write_cluster(home, level)
            for data in home.glob("node-*"):
                # It names the folder of the store on this machine.
                (data / "store.json").unlink(missing_ok=True)
                write.keep(data, out / data.name)
            if level == 1:
                shutil.copytree(home / "store", out / "store")


if __name__ == "__main__":
    main()
