"""A producer that writes its own requests, because librdkafka has no TV2 transactions."""

import socket
import struct
import time

from harness import expect
from kafka.record.default_records import DefaultRecordBatchBuilder
from write import KAFKA, address

PRODUCE, API_VERSIONS, INIT_PRODUCER_ID, END_TXN = 0, 18, 22, 26
NO_TAGS = b"\0"
# The length of a compact array with one element.
ONE = b"\2"


def compact(content: bytes | None) -> bytes:
    assert content is None or len(content) < 127, "the length must fit into one byte"
    return b"\0" if content is None else bytes([len(content) + 1]) + content


class RawProducer:
    """Is idempotent, and transactional if it has an id. It sends one record for each epoch."""

    def __init__(self, transactional_id: bytes | None = None) -> None:
        host, port = address(1, KAFKA).split(":")
        self.connection = socket.create_connection((host, int(port)), 30)
        self.name = transactional_id
        # Only the clients that the leader knows by name get grants. This is the name of franz-go.
        self.ask(API_VERSIONS, 3, compact(b"kgo") + compact(b"sample"))
        self.take_epoch(self.ask(INIT_PRODUCER_ID, 5, compact(self.name) + struct.pack(">iqh", 60_000, -1, -1)))

    def ask(self, key: int, version: int, body: bytes) -> bytes:
        """Returns the body of a response with a flexible header."""
        request = struct.pack(">hhih", key, version, 0, -1) + NO_TAGS + body + NO_TAGS
        self.connection.sendall(struct.pack(">i", len(request)) + request)
        with self.connection.makefile("rb") as stream:
            return stream.read(struct.unpack(">i", stream.read(4))[0])[5:]

    def take_epoch(self, response: bytes) -> None:
        _, error, self.id, self.epoch = struct.unpack_from(">ihqh", response)
        expect("the error code", error, 0)

    def send(self, topic: bytes, key: bytes) -> None:
        batch = DefaultRecordBatchBuilder(2, 0, bool(self.name), self.id, self.epoch, 0, 1024)
        batch.append(0, int(time.time() * 1000), key, b"v", [])
        partition = ONE + compact(topic) + ONE + struct.pack(">i", 0)
        head = compact(self.name) + struct.pack(">hi", -1, 30_000)
        response = self.ask(PRODUCE, 12, head + partition + compact(bytes(batch.build())) + NO_TAGS * 2)
        expect("the error code", struct.unpack_from(">h", response, len(partition))[0], 0)

    def commit(self) -> None:
        self.take_epoch(self.ask(END_TXN, 5, compact(self.name) + struct.pack(">qh?", self.id, self.epoch, True)))
