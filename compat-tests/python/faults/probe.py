"""Writes single records to every node, to measure whether the cluster accepts writes.

Each node has its own thread and connection, and whichever node leads acknowledges. So no metadata refresh, back-off or
silent node delays the first write that can succeed. The writes go into a history, and are checked like any other.
"""

import collections
import contextlib
import pathlib
import struct
import threading
import time
from collections.abc import Iterator

from harness.wire import Closed, Connection
from kafka.errors import for_code
from kafka.record.default_records import DefaultRecordBatchBuilder
from progress import Ack

TOPIC = "faults-plain"
PARTITION = 0
INTERVAL_SECONDS = 0.2
CONNECT_TIMEOUT_SECONDS = 2.0
TIMEOUT_SECONDS = 5.0


def record_batch(value: str) -> bytes:
    """Encodes an uncompressed batch of one record, without a producer id."""
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, batch_size=1024)
    builder.append(0, int(time.time() * 1000), None, value.encode(), [])
    return bytes(builder.build())


class Probe:
    """Owns the writer threads, and collects their acknowledgements and errors."""

    def __init__(self, addresses: dict[int, tuple[str, int]], history: pathlib.Path) -> None:
        self.acks: list[Ack] = []
        self.timeout = TIMEOUT_SECONDS
        self._errors: collections.Counter[str] = collections.Counter()
        self._history = history.open("w")
        self._lock = threading.Lock()
        self._paused = False
        self._stopped = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=item, daemon=True) for item in addresses.items()]

    def start(self) -> None:
        """Starts writing."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stops writing, and waits for the requests in flight. A second call does nothing."""
        self._stopped.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join()
        self._history.close()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Sends nothing inside the context."""
        self._paused = True
        try:
            yield
        finally:
            self._paused = False

    def take_errors(self) -> dict[str, int]:
        """Returns the failures since the last call, counted by node and cause."""
        with self._lock:
            errors, self._errors = self._errors, collections.Counter()
        return dict(sorted(errors.items()))

    def _record(self, *words: object) -> None:
        with self._lock:
            print(time.monotonic_ns(), *words, sep="\t", file=self._history, flush=True)

    def _count_error(self, node: int, cause: str) -> None:
        with self._lock:
            self._errors[f"node {node}: {cause}"] += 1

    def _write(self, node: int, address: tuple[str, int]) -> None:
        # Each connection is a new producer instance in the history: a write that timed out may land after later ones.
        instance = 0
        while not self._stopped.wait(INTERVAL_SECONDS):
            if self._paused:
                continue
            instance += 1
            try:
                with Connection(address, "faults-probe", seconds=CONNECT_TIMEOUT_SECONDS) as connection:
                    self._write_until_error(node, instance, connection)
            except (Closed, struct.error):
                self._count_error(node, "connection closed")
            except OSError as error:
                self._count_error(node, type(error).__name__)

    def _write_until_error(self, node: int, instance: int, connection: Connection) -> None:
        name, number = f"probe{node}", 0
        while not self._paused:
            value, sent = f"{name}.{instance}|{number}", time.monotonic()
            self._record("send", name, TOPIC, PARTITION, value)
            error, offset = connection.produce(TOPIC, PARTITION, record_batch(value), self.timeout)
            if error:
                self._count_error(node, for_code(error).__name__)
                return
            self.acks.append(Ack(sent, time.monotonic()))
            self._record("acked", name, TOPIC, PARTITION, value, offset)
            number += 1
            if self._stopped.wait(INTERVAL_SECONDS):
                return
