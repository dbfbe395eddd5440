"""Transactional producers that send each request at the same moment, and go on when all have their responses."""

import struct

from harness.batches import batch, sized, varint
from harness.wire import PRODUCE, Connection, string

API_VERSIONS, INIT_PRODUCER_ID, END_TXN = 18, 22, 26
TRANSACTIONAL = 1 << 4
NO_TAGS = b"\0"


def compact_length(length: int) -> bytes:
    """Takes lengths below 16,383."""
    high, low = divmod(length + 1, 0x80)
    return bytes([low | 0x80, high] if high else [low])


def compact(data: bytes) -> bytes:
    return compact_length(len(data)) + data


class Producer:
    """Speaks the transaction protocol of KIP-890. Each transaction has one record for partition 0 of each topic."""

    def __init__(self, connection: Connection, name: str, topics: list[str], value: bytes) -> None:
        self.connection, self.name, self.topics = connection, compact(name.encode()), topics
        self.record = sized(b"\0\0\0\1" + sized(value) + varint(0))
        # Only the transactions of known clients are kept in memory.
        connection.request(API_VERSIONS, 3, NO_TAGS + compact(b"apache-kafka-java") + compact(b"4.1.0") + NO_TAGS)
        response = connection.request(INIT_PRODUCER_ID, 1, string(name) + struct.pack(">i", 60_000))
        assert response[4:6] == bytes(2), response
        self.id_and_epoch = response[6:16]

    def produce(self) -> tuple[int, int, bytes]:
        records = batch(self.record, attributes=TRANSACTIONAL, producer=self.id_and_epoch + bytes(4))
        partitions = compact_length(1) + bytes(4) + compact(records) + NO_TAGS
        topics = b"".join(compact(topic.encode()) + partitions + NO_TAGS for topic in self.topics)
        head = NO_TAGS + self.name + struct.pack(">hi", -1, 60_000)
        return PRODUCE, 12, head + compact_length(len(self.topics)) + topics + NO_TAGS

    def produced(self, response: bytes) -> None:
        for topic in self.topics:
            assert compact(topic.encode()) + compact_length(1) + bytes(6) in response, response

    def commit(self) -> tuple[int, int, bytes]:
        return END_TXN, 5, NO_TAGS + self.name + self.id_and_epoch + b"\1" + NO_TAGS

    def committed(self, response: bytes) -> None:
        assert response[9:11] == bytes(2), response
        self.id_and_epoch = response[11:21]


def commit_together(producers: list[Producer]) -> None:
    """Each producer commits one transaction."""
    for encode, check in (Producer.produce, Producer.produced), (Producer.commit, Producer.committed):
        requests = [encode(producer) for producer in producers]
        for producer, request in zip(producers, requests, strict=True):
            producer.connection.send(request)
        for producer in producers:
            check(producer, producer.connection.receive())
