"""Replays stored batches with clients that only receive, so that the server is the limit."""

import os
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import harness
from clients import Run, Sample
from harness import expect
from harness.batches import batch, sized, varint
from harness.wire import FETCH, PRODUCE, Connection, string
from servers import Katomic, Server

CLIENTS, PARTITIONS_PER_CLIENT = 2, 4
PARTITIONS = range(CLIENTS * PARTITIONS_PER_CLIENT)
FETCH_BYTES, VALUE_BYTES = 1 << 20, 512
REQUESTS_IN_FLIGHT = 50


@dataclass(frozen=True)
class Shape:
    """The records of each batch, and the size of the topic."""

    records: int
    megabytes: float


SHAPES = {"16 kB": Shape(31, 400), "one record": Shape(1, 140)}


def cpu_seconds(server: Server) -> float:
    """Reads each process's CPU clock, as clock_getcpuclockid(3) names it. A first replay lasts only a few ticks."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in server.pids)


class Topic:
    """A new topic of equal batches on a single node. So a client finds its next offset without parsing them."""

    def __init__(self, server: Server, shape: Shape, scale: float) -> None:
        self.server, self.records, self.name = server, shape.records, f"replay-{time.monotonic_ns():x}"
        values = (b"\0\0" + varint(at) + b"\1" + sized(os.urandom(VALUE_BYTES)) + b"\0" for at in range(shape.records))
        self.batch = batch(b"".join(map(sized, values)), shape.records)
        rounds = max(1, int(scale * shape.megabytes * 1e6) // (len(self.batch) * len(PARTITIONS) * REQUESTS_IN_FLIGHT))
        self.command("create", "--partitions", len(PARTITIONS))
        self.end = self.fill(rounds) * shape.records

    def command(self, *words: object) -> None:
        harness.run(os.environ["KATOMIC_BIN"], "topic", *words, self.name, "--bootstrap", self.server.address)

    def connect(self) -> Connection:
        host, _, port = self.server.address.rpartition(":")
        return Connection((host, int(port)), "replay")

    def of(self, partitions: list[bytes]) -> bytes:
        return struct.pack(">i", 1) + string(self.name) + struct.pack(">i", len(partitions)) + b"".join(partitions)

    def fill(self, rounds: int) -> int:
        """Returns the number of batches in each partition."""
        parts = [struct.pack(">ii", number, len(self.batch)) + self.batch for number in PARTITIONS]
        request, first = struct.pack(">hhi", -1, -1, 60_000) + self.of(parts), len(self.of([]))
        with self.connect() as connection:
            harness.until("Kafka's new partitions", lambda: self.has_leaders(connection))
            for _ in range(rounds):
                connection.send(*[(PRODUCE, 7, request)] * REQUESTS_IN_FLIGHT)
                for _ in range(REQUESTS_IN_FLIGHT):
                    results = struct.iter_unpack(">ihqqq", connection.receive()[4 + first : -4])
                    expect("the errors of Produce", {error for _, error, *_ in results}, {0})
        return rounds * REQUESTS_IN_FLIGHT

    def fetch(self, offsets: dict[int, int]) -> bytes:
        parts = [struct.pack(">iqi", number, offset, FETCH_BYTES) for number, offset in offsets.items()]
        return struct.pack(">iiiib", -1, 0, 0, 50 << 20, 0) + self.of(parts)

    def has_leaders(self, connection: Connection) -> bool:
        response = connection.request(FETCH, 4, self.fetch(dict.fromkeys(PARTITIONS, 0)))
        return not any(it[1] for it in struct.iter_unpack(">ihqqii", response[4 + len(self.of([])) :]))

    def cache(self) -> None:
        """Katomic's large writes bypass the page cache, where Kafka's stay."""
        if isinstance(self.server, Katomic):
            time.sleep(0.3)
            for file in self.server.cluster.nodes[0].directory.rglob(f"{self.name}-*/*.log"):
                file.read_bytes()

    def read(self, client: int, until: float) -> int:
        """Reads the client's partitions once, or again and again up to the time `until`. Returns the batches' bytes."""
        own, total = PARTITIONS[client::CLIENTS], 0
        offsets, buffer = dict.fromkeys(own, 0), bytearray((len(own) + 1) * FETCH_BYTES)
        with self.connect() as connection:
            # With a timeout, the socket would not wait for a whole response in one call.
            connection.socket.settimeout(None)
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 60, 0))
            while time.monotonic() < until if until else any(offset < self.end for offset in offsets.values()):
                offsets = {number: offset % self.end for number, offset in offsets.items()}
                connection.send((FETCH, 4, self.fetch(offsets)))
                size = int.from_bytes(connection.socket.recv(4, socket.MSG_WAITALL))
                expect("the response's size", connection.socket.recv_into(buffer, size, socket.MSG_WAITALL), size)
                at = 8 + len(self.of([]))
                for _ in own:
                    number, error, _, _, aborted, length, base = struct.unpack_from(">ihqqiiq", buffer, at)
                    expect("a Fetch's error and aborts", (error, aborted > 0), (0, False))
                    # Katomic's first responses on a connection are small, and may have nothing of a partition.
                    expect("a Fetch's first offset", base if length else offsets[number], offsets[number])
                    # Kafka ends with a part of a batch.
                    offsets[number] += length // len(self.batch) * self.records
                    total += length - length % len(self.batch)
                    at += 30 + length
        return total

    def replay(self, seconds: float = 0) -> Run:
        """Without seconds, it reads everything once. The server's CPU time is that for a MB."""
        begin, cpu_before = Sample.of(self.server), cpu_seconds(self.server)
        began = time.monotonic()
        with ThreadPoolExecutor(CLIENTS) as threads:
            megabytes = sum(threads.map(self.read, range(CLIENTS), [seconds and began + seconds] * CLIENTS)) / 1e6
        rate, cpu = megabytes / (time.monotonic() - began), cpu_seconds(self.server) - cpu_before
        metrics = {"mb_per_s": rate, "cpu_us": 1e6 * cpu / megabytes}
        return Run(metrics, stolen=Sample.of(self.server).stolen_since(begin))

    def repeated(self, warmup: float, seconds: float) -> Run:
        self.replay(warmup)
        return self.replay(seconds)


def first(server: Server, shape: Shape, scale: float, _warmup: float, _seconds: float) -> Run:
    """Reads a new topic once, from the page cache."""
    topic = Topic(server, shape, scale)
    topic.cache()
    os.sync()
    run = topic.replay()
    topic.command("delete")
    return run
