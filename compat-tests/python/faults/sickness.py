"""Makes one running node sick, and measures a bulk writer and a reader of old records meanwhile."""

import contextlib
import os
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from nemesis import Cannot
from nodes import Node
from progress import Ack

TOPIC = "faults-sick-node"
RECORD_BYTES = 200_000
BYTES_PER_SECOND = 4_500_000
# Below the smallest `katomic.disk.free.bytes.min`, so that the node is full, and still has its reserve.
LEFT_FREE_BYTES = 60 << 20
RUN_SECONDS, STOP_SECONDS = 0.02, 0.18
PATIENCE_SECONDS = 60


@contextlib.contextmanager
def running(work: Callable[[threading.Event], None]) -> Iterator[None]:
    """Runs `work` on a thread until the context ends, which sets its argument. Raises what it has raised."""
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(work, stopping)
        try:
            yield
        finally:
            stopping.set()
    result.result()


@contextlib.contextmanager
def full_disk(node: Node) -> Iterator[None]:
    """Fills a node's own file system, as another program would."""
    volume = node.data.parent
    if not os.path.ismount(volume):
        raise Cannot("a full disk needs a file system for each node")
    filler = volume / "filler"
    try:
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(volume).free - LEFT_FREE_BYTES)
        yield
    finally:
        filler.unlink()


def starve(pid: int, stopping: threading.Event) -> None:
    """Lets a process run for only a tenth of the time."""
    while not stopping.wait(RUN_SECONDS):
        os.kill(pid, signal.SIGSTOP)
        time.sleep(STOP_SECONDS)
        os.kill(pid, signal.SIGCONT)


class HeavyClients:
    """A bulk writer and a reader of the oldest record. Both are librdkafka on its default settings."""

    def __init__(self, bootstrap: str) -> None:
        self._settings: dict[str, str | int] = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.writes: list[Ack] = []
        self.reads: list[Ack] = []

    @contextlib.contextmanager
    def at_work(self) -> Iterator[None]:
        """Runs both clients. Enters the context once each has made progress."""
        with running(self._write), running(self._read):
            deadline = time.monotonic() + PATIENCE_SECONDS
            while not (self.writes and self.reads):
                if time.monotonic() > deadline:
                    raise RuntimeError("the bulk writer or its reader does not start")
                time.sleep(0.1)
            yield

    def _note_write(self, sent: float, error: KafkaError | None, _: Message) -> None:
        if error:
            raise RuntimeError(f"the bulk writer lost a record: {error}")
        self.writes.append(Ack(sent, time.monotonic()))

    def _write(self, stopping: threading.Event) -> None:
        producer = Producer(dict(self._settings))
        value = os.urandom(RECORD_BYTES)
        while not stopping.wait(RECORD_BYTES / BYTES_PER_SECOND):
            producer.produce(TOPIC, value, partition=0, on_delivery=partial(self._note_write, time.monotonic()))
            producer.poll(0)
        if producer.flush(PATIENCE_SECONDS):
            raise RuntimeError("the bulk writer's records are not acknowledged")

    def _read(self, stopping: threading.Event) -> None:
        with contextlib.closing(Consumer({**self._settings, "group.id": TOPIC})) as consumer:
            while not stopping.wait(0.5):
                if not self.writes:
                    continue
                asked = time.monotonic()
                consumer.assign([TopicPartition(TOPIC, 0, 0)])
                while not stopping.is_set():
                    record = consumer.poll(0.2)
                    if record is not None and not record.error():
                        self.reads.append(Ack(asked, time.monotonic()))
                        break
                consumer.unassign()
