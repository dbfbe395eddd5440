"""Has a released build write the samples that src/log/tests/samples.rs opens.

    python compat-tests/operations/samples/write.py PROGRAM src/log/tests/samples/RELEASE

Needs confluent-kafka, and compat-tests on PYTHONPATH. Samples of a release are written once and never changed.
The loopback ports are fixed, because membership entries store them.
"""

import json
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import until

HOST = "127.0.0.1"
KAFKA, ADVERTISED_RPC, RPC, ADMIN = range(4)
BLOCK = 4096
HELLO, APPEND, APPENDED, ASK, ANSWER = 1, 4, 5, 6, 7
SMALL_ENTRIES = "katomic.txn.entry.bytes.max=1024"


def address(node: int, kind: int) -> str:
    return f"{HOST}:{25100 + 10 * node + kind}"


def admin(node: int, path: str, method: str = "GET", body: bytes | None = None) -> Any:
    request = urllib.request.Request(f"http://{address(node, ADMIN)}{path}", body, method=method)
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    until(what, condition, ignore=(OSError,))


@contextmanager
def running(data: Path, node: int, *settings: str, seeds: str = "") -> Iterator[subprocess.Popen[bytes]]:
    """Runs a node, and kills it at the end unless it was stopped."""
    command = [sys.argv[1], "serve", "--data-dir", str(data), "--node-id", str(node), "--log", "error,openraft=off"]
    flags = {"kafka-addr": KAFKA, "advertise-rpc-addr": ADVERTISED_RPC, "rpc-addr": RPC, "admin-addr": ADMIN}
    command += [f"--{flag}={address(node, kind)}" for flag, kind in flags.items()]
    command += [f"--set={setting}" for setting in settings] + ([f"--seeds={seeds}"] if seeds else [])
    with subprocess.Popen(command) as process:
        try:
            yield process
        finally:
            process.kill()


def ready(node: int) -> None:
    wait_for(f"node {node}", lambda: admin(node, "/v1/status/ready"))


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    if process.wait(30) != 0:
        sys.exit("the node did not stop cleanly")


def client(**config: Any) -> dict[str, Any]:
    return {"bootstrap.servers": address(1, KAFKA), "log_level": 0} | config


def create_topic(name: str, config: dict[str, str]) -> None:
    topics = AdminClient(client())
    topics.create_topics([NewTopic(name, 1, config={"retention.ms": "-1"} | config)])[name].result(30)


def send(producer: Producer, topic: str, *keys: str, size: int = 8) -> None:
    """Sends each record in a batch of its own."""
    for key in keys:
        producer.produce(topic, key=key, value=b"v" * size)
        if producer.flush(30):
            sys.exit(f"{key} was not acknowledged")


def begin(name: str, *keys: str, size: int = 8, offset: int | None = None) -> Producer:
    """Opens a transaction with these records, and with an offset for the group of the same name."""
    producer = Producer(client(**{"transactional.id": name}))
    producer.init_transactions(30)
    producer.begin_transaction()
    send(producer, "events", *keys, size=size)
    if offset is not None:
        consumer = Consumer(client(**{"group.id": name}))
        producer.send_offsets_to_transaction([TopicPartition("events", 0, offset)], consumer.consumer_group_metadata())
        consumer.close()
    return producer


def write_history() -> None:
    """Writes what every sample holds: plain records, an offset, and an aborted and a committed transaction."""
    create_topic("events", {})
    send(Producer(client(**{"enable.idempotence": True})), "events", "plain-0", "plain-1")
    consumer = Consumer(client(**{"group.id": "plain"}))
    consumer.commit(offsets=[TopicPartition("events", 0, 1)], asynchronous=False)
    consumer.close()
    begin("aborted", "aborted-0", offset=9).abort_transaction(30)
    begin("large", "large-0", "large-1", "large-2", size=700, offset=2).commit_transaction(30)


class Relay:
    """Passes on a node's peer connections, and adds their frames to a list."""

    def __init__(self, node: int, frames: list[bytes]) -> None:
        self.node, self.frames = node, frames
        self.listener = socket.create_server((HOST, int(address(node, ADVERTISED_RPC).split(":")[1])))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            caller, _ = self.listener.accept()
            try:
                callee = socket.create_connection((HOST, int(address(self.node, RPC).split(":")[1])))
            except OSError:
                caller.close()
                continue
            for ends in (caller, callee), (callee, caller):
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError), source.makefile("rb") as stream:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while len(head := stream.read(8)) == 8:
                frame = head + stream.read(struct.unpack("<I", head[:4])[0])
                self.frames.append(frame)
                target.sendall(frame)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def frame_type(frame: bytes) -> tuple[int, ...]:
    """Returns the kind of a frame, and what distinguishes the frames of that kind."""
    kind, body = frame[8], frame[17:]
    if kind == HELLO:
        return kind, body[5], body[6]
    if kind in (ASK, ANSWER):
        return kind, body[4]
    if kind == APPEND:
        return kind, b"plain-0" in body
    return (kind, body[0]) if kind == APPENDED else (kind,)


def one_of_each_type(frames: list[bytes]) -> bytes:
    first = {frame_type(frame): frame for frame in reversed(frames)}
    return b"".join(frame for _, frame in sorted(first.items()))


def move_leader(to: int) -> None:
    body = json.dumps({"to": to}).encode()
    wait_for("a transfer", lambda: admin(1, "/v1/cluster/transfer_leadership", "POST", body))
    wait_for("the new leader", lambda: admin(1, "/v1/cluster/status")["leader"] == to)


def write_log_only(data: Path, out: Path) -> None:
    """Two nodes hand leadership over and back. Node 2 is removed, and node 1 is killed before any checkpoint."""
    frames: list[bytes] = []
    seeds = ",".join(address(node, ADVERTISED_RPC) for node in (1, 2))
    with ExitStack() as stack:
        for node, directory in (1, data), (2, data.with_name("second")):
            Relay(node, frames)
            stack.enter_context(running(directory, node, SMALL_ENTRIES, seeds=seeds))
        ready(1)
        ready(2)
        move_leader(1)
        write_history()
        producer = begin("lost", "lost-0", "lost-1", "lost-2", size=700)
        move_leader(2)
        move_leader(1)
        admin(2, "/v1/cluster/status")
        wait_for("the removal", lambda: admin(1, "/v1/cluster/nodes/2", "DELETE"))
        del producer
    (out / "peer-frames.bin").write_bytes(one_of_each_type(frames))


def write_checkpoint(data: Path, _out: Path) -> None:
    """One node stops while a transaction has chunks in the log."""
    with running(data, 1, SMALL_ENTRIES) as node:
        ready(1)
        write_history()
        producer = begin("lost", "lost-0", "lost-1", "lost-2", size=700)
        stop(node)
        del producer


def write_replicated(data: Path, _out: Path) -> None:
    """One node with a compacted topic, and two open transactions: one in the checkpoint, one in the log behind it."""
    settings = "katomic.txn.staging=replicated", "log.cleaner.backoff.ms=100"
    with running(data, 1, *settings) as node:
        ready(1)
        write_history()
        create_topic("table", {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0"})
        producer = Producer(client(**{"linger.ms": 0}))
        send(producer, "table", "a", "b", "a")
        time.sleep(1)
        send(producer, "table", "c")
        wait_for("the compaction", lambda: list(data.glob("topics/table-0/*.*.log")))
        producers = [begin("checkpointed", "checkpointed-0", "checkpointed-1", offset=3)]
        stop(node)
    with running(data, 1, *settings):
        ready(1)
        producers.append(begin("logged", "logged-0", offset=4))


def keep(data: Path, sample: Path) -> None:
    """Copies a data directory without its lock, and without the zeros ahead of the log's writer."""
    shutil.copytree(data, sample, ignore=shutil.ignore_patterns("*lock*", "*LOCK*", "*.spare", "*.tmp"))
    for path in sample.rglob("*.wal"):
        content = path.read_bytes()
        path.write_bytes(content[: (len(content.rstrip(b"\0")) // BLOCK + 2) * BLOCK])


def main() -> None:
    out = Path(sys.argv[2])
    out.mkdir(parents=True)
    for name, write in ("log-only", write_log_only), ("checkpoint", write_checkpoint), ("replicated", write_replicated):
        with tempfile.TemporaryDirectory() as scratch:
            data = Path(scratch) / "data"
            write(data, out)
            keep(data, out / name)


if __name__ == "__main__":
    main()
