"""Transactional producers that speak as librdkafka 2 does, but send prepared batches, all at the same moment.

A real client needs too long to compress megabytes, so the leader would log its transaction.
"""

import functools
import gzip
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from harness import Cluster, Failure, Node, expect
from harness.batches import batch, sized, varint
from harness.wire import PRODUCE, Connection, one_partition, string

API_VERSIONS, INIT_PRODUCER_ID, ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT = 18, 22, 24, 25, 26, 28
# NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, the coordinator's three, NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS.
RETRIABLE = {6, 7, 14, 15, 16, 19, 51}
GZIP, TRANSACTIONAL = 0x01, 0x10
TIMEOUT_MS = 60_000
# A record's id, which goes into its header `id`, and its value.
Record = tuple[str, bytes]
# An API key, a version and a body, and where the response's body has its error code.
Request = tuple[int, int, bytes, int]


@dataclass(frozen=True)
class Payload:
    """The records of a batch, which several producers can send."""

    records: Sequence[Record]
    is_compressed: bool = False

    @functools.cached_property
    def encoded(self) -> bytes:
        data = b"".join(
            sized(b"\0\0" + varint(place) + b"\1" + sized(value) + varint(1) + sized(b"id") + sized(name.encode()))
            for place, (name, value) in enumerate(self.records)
        )
        return gzip.compress(data, 6) if self.is_compressed else data


class RawProducer:
    """It writes to one partition. Its name is its transactional id, and its group if it `has_offsets`."""

    connection: Connection | None = None
    # The producer id and the epoch, encoded.
    identity = b""

    def __init__(self, name: str, topic: str, partition: int, has_offsets: bool) -> None:
        self.name, self.partition, self.has_offsets = name, partition, has_offsets
        self.place, self.sequence = one_partition(topic, partition), 0

    def connect(self, node: Node) -> Connection:
        host, port = node.kafka.split(":")
        self.connection = node.case.enter_context(Connection((host, int(port)), "raw"))
        # The header's tagged fields, two compact strings, and the body's tagged fields.
        response = self.connection.request(API_VERSIONS, 3, b"\0\x0blibrdkafka\x072.16.0\0")
        expect("the error code of ApiVersions", response[:2], bytes(2))
        return self.connection

    def init(self) -> Request:
        return INIT_PRODUCER_ID, 0, string(self.name) + struct.pack(">i", TIMEOUT_MS), 4

    def add_partition(self) -> Request:
        return ADD_PARTITIONS, 0, string(self.name) + self.identity + self.place, -2

    def add_offsets(self) -> Request:
        return ADD_OFFSETS, 0, string(self.name) + self.identity + string(self.name), 4

    def offset(self, number: int) -> Request:
        offset = self.place + struct.pack(">qh", number, 0)
        return TXN_OFFSET_COMMIT, 0, string(self.name) + string(self.name) + self.identity + offset, -2

    def produce(self, payload: Payload) -> Request:
        """It takes the next sequence numbers, so the requests must be sent in the order of the calls."""
        count, attributes = len(payload.records), TRANSACTIONAL | GZIP * payload.is_compressed
        records = batch(payload.encoded, count, attributes, self.identity + struct.pack(">i", self.sequence))
        self.sequence += count
        body = string(self.name) + struct.pack(">hi", -1, TIMEOUT_MS) + self.place + struct.pack(">i", len(records))
        return PRODUCE, 7, body + records, len(self.place)

    def commit(self) -> Request:
        return END_TXN, 1, string(self.name) + self.identity + b"\1", 4


def exchange(
    cluster: Cluster, requests: dict[RawProducer, Request], meanwhile: Callable[[], object] = lambda: None
) -> dict[RawProducer, bytes]:
    """Sends all requests before it reads a response, and repeats them at the leader until each has succeeded."""
    responses: dict[RawProducer, bytes] = {}

    def attempt() -> bool:
        waiting = [it for it in requests if it not in responses]
        if unconnected := [it for it in waiting if it.connection is None]:
            leader = cluster.leader()
            for it in unconnected:
                it.connect(leader)
        sent = [it for it in waiting if send(it, requests[it])]
        meanwhile()
        responses.update({it: body for it in sent if (body := receive(it, requests[it])) is not None})
        return len(responses) == len(requests)

    cluster.case.wait("the responses", attempt, 0.05)
    return responses


def disconnect(producer: RawProducer) -> None:
    if producer.connection is not None:
        producer.connection.close()
    producer.connection = None


def send(producer: RawProducer, request: Request) -> bool:
    assert producer.connection is not None
    try:
        producer.connection.send(request[:3])
    except ConnectionError:
        disconnect(producer)
    return producer.connection is not None


def receive(producer: RawProducer, request: Request) -> bytes | None:
    """Returns the body of a success, or None if the request must be repeated."""
    assert producer.connection is not None
    try:
        body = producer.connection.receive()[4:]
    except ConnectionError:
        disconnect(producer)
        return None
    (code,) = struct.unpack_from(">h", body, request[3])
    if code in RETRIABLE:
        disconnect(producer)
    elif code != 0:
        raise Failure(f"{producer.name} got the error {code} for a request with the API key {request[0]}")
    return None if code else body
