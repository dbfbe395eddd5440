"""Has a released build write samples of what feature level 5 stores. See write.py, and the README of the samples.

    python compat-tests/operations/samples/level_5.py PROGRAM src/log/tests/samples/RELEASE

Also needs kafka-python. It fails if the machine stalls before a kill, because the leader logs a silent transaction.
"""

import json
import struct
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import expect
from level_1 import join, katomic
from level_2 import BACKUP, await_backup, await_base
from level_4 import BUSY_COMMITS
from raw_producer import RawProducer
from write import (
    ADMIN,
    ADVERTISED_RPC,
    ANSWER,
    Relay,
    address,
    admin,
    begin,
    client,
    create_topic,
    keep,
    move_leader,
    one_of_each_type,
    ready,
    running,
    send,
    stop,
    wait_for,
    write_history,
)

NODES = 1, 2, 3
SETTINGS = (
    "katomic.txn.logged.id.prefixes=open",
    "katomic.txn.restartable.id.prefixes=restartable",
    "katomic.checkpoint.interval.ms=3600000",
)
STANDBY_COPY, STANDBY_CHANGES, STANDBY_COLLECT = 9, 10, 12
# A frame's kind is at 8 and its body at 17. The body of these three begins with a term and a number.
KIND, TERM, MESSAGES = 8, slice(17, 25), slice(33, None)


class Nodes(ExitStack):
    """Three nodes, whose store is in the data directory of the first."""

    def __init__(self, data: Path, *settings: str) -> None:
        super().__init__()
        self.data, self.settings = data, (*SETTINGS, *settings)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, *nodes: int) -> None:
        seeds = ",".join(address(node, ADVERTISED_RPC) for node in NODES)
        for node in nodes:
            data = self.data if node == 1 else self.data.with_name(f"node-{node}")
            self.processes[node] = self.enter_context(running(data, node, *self.settings, seeds=seeds))
        for node in nodes:
            ready(node)

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.processes[node].kill()
        for node in nodes:
            self.processes[node].wait()


def metric(name: str, *nodes: int) -> float:
    total = 0.0
    for node in nodes:
        with urllib.request.urlopen(f"http://{address(node, ADMIN)}/metrics", timeout=30) as response:
            total += sum(float(line.split()[-1]) for line in response if line.startswith(name.encode()))
    return total


def lead_with_standby() -> None:
    move_leader(1)
    wait_for("the standby", lambda: metric("katomic_txn_standby_ready", 1))


class Busy:
    """Three busy producers: TV1 with begin markers, TV1 with a grant, and TV2. Their ids end with `fate`."""

    def __init__(self, fate: str) -> None:
        names = f"marked-{fate}", f"restartable-{fate}"
        self.tv1 = {name: Producer(client(**{"transactional.id": name, "linger.ms": 0})) for name in names}
        self.groups = {name: Consumer(client(**{"group.id": name})) for name in names}
        self.tv2_name = f"tv2-{fate}"
        self.tv2 = RawProducer(self.tv2_name.encode())
        for producer in self.tv1.values():
            producer.init_transactions(30)
            producer.list_topics(timeout=30)
            # The first use of a topic or a coordinator is slow.
            for topic in "busy", "kept":
                producer.list_topics(topic, 30)

    def open(self, topic: str, offset: int) -> None:
        """Each sends its id as a key. Those of TV1 add an offset for the group of that name."""
        for name, producer in self.tv1.items():
            producer.begin_transaction()
            send(producer, topic, name)
            metadata = self.groups[name].consumer_group_metadata()
            producer.send_offsets_to_transaction([TopicPartition("events", 0, offset)], metadata, 30)
        self.tv2.send(topic.encode(), self.tv2_name.encode())

    def commit_often(self) -> None:
        for _ in range(BUSY_COMMITS):
            self.open("busy", 1)
            for producer in self.tv1.values():
                producer.commit_transaction(30)
            self.tv2.commit()
        for name in *self.tv1, self.tv2_name:
            expect(f"why {name} was logged", json.loads(katomic(f"txn describe {name} --json"))[0]["logged"], None)


def lose(nodes: Nodes) -> None:
    """All nodes are killed, so no standby is left. Two grants and a begin marker stay unsettled."""
    lead_with_standby()
    busy = Busy("lost")
    busy.commit_often()
    busy.open("kept", 2)
    nodes.kill(*NODES)
    nodes.start(*NODES)
    wait_for("the loss", lambda: metric("katomic_txn_lost_total", *NODES))
    expect("the lost producers", metric("katomic_txn_lost_total", *NODES), 3)


def recover(nodes: Nodes) -> int:
    """The leader is killed. The next one logs three transactions and revokes two idle grants. Returns the old term."""
    lead_with_standby()
    term = admin(1, "/v1/cluster/status")["term"]
    idle, busy = Busy("idle"), Busy("recovered")
    idle.commit_often()
    busy.commit_often()
    busy.open("kept", 2)
    nodes.kill(1)
    wait_for("the recovery", lambda: metric("katomic_txn_recovered_total", 2, 3))
    expect("the recovered transactions", metric("katomic_txn_recovered_total", 2, 3), 3)
    nodes.start(1)
    return int(term)


def write(data: Path, is_killed: bool, add: Callable[[Path], None]) -> int:
    """Returns the term whose standby was recovered."""
    backup = BACKUP, f"katomic.store.url={data / 'store'}"
    with Nodes(data, *(backup if is_killed else ())) as nodes:
        nodes.start(*NODES)
        lead_with_standby()
        if is_killed:
            await_base(data)
        write_history()
        create_topic("busy", {})
        create_topic("kept", {})
        add(data)
        lose(nodes)
        term = recover(nodes)
        lead_with_standby()
        wait_for("the removal", lambda: admin(1, "/v1/cluster/nodes/3", "DELETE"))
        wait_for("the removal", lambda: admin(1, "/v1/cluster/nodes/2", "DELETE"))
        clients = [join("classic"), join("consumer"), begin("open", "open-0", "open-1", offset=3)]
        # The node is killed within the 9 s that their grants last, so its next start looks for their standby.
        Busy("last").commit_often()
        if is_killed:
            await_backup(data)
    if not is_killed:
        with running(data, 1, *SETTINGS, BACKUP) as node:
            ready(1)
            await_base(data)
            await_backup(data)
            stop(node)
    del clients
    return term


def standby_frames(frames: list[bytes], term: int) -> list[bytes]:
    """Returns a follower's stream of this term without its empty changes, the collection, and the answer to that."""
    kinds = STANDBY_COPY, STANDBY_CHANGES, STANDBY_COLLECT
    of_term = [frame for frame in frames if frame[KIND] in kinds and frame[TERM] == struct.pack("<Q", term)]
    return [frame for frame in of_term if frame[KIND] != STANDBY_CHANGES or frame[MESSAGES]]


def main(add: Callable[[Path], None] = lambda _data: None) -> None:
    """`add` writes what a later release has added, into the running cluster of a data directory."""
    out = Path(sys.argv[2])
    out.mkdir(parents=True)
    relays = [Relay(node, []) for node in NODES]
    for name in "killed", "checkpoint":
        for relay in relays:
            relay.frames.clear()
        with tempfile.TemporaryDirectory() as scratch:
            data = Path(scratch) / name
            term = write(data, name == "killed", add)
            # It names the folder of the store on this machine.
            (data / "store.json").unlink(missing_ok=True)
            keep(data, out / name)
    frames = [frame for relay in relays for frame in relay.frames if frame[KIND] <= ANSWER]
    (out / "peer-frames.bin").write_bytes(one_of_each_type(frames))
    streams = (standby_frames(relay.frames, term) for relay in relays[1:])
    collected = next(stream for stream in streams if stream[-2][KIND] == STANDBY_COLLECT)
    (out / "standby-frames.bin").write_bytes(b"".join(collected))


if __name__ == "__main__":
    main()
