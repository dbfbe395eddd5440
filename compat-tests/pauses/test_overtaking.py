"""An idempotent librdkafka producer keeps its epoch when a batch reaches the leader ahead of a refused one.

After a leader change, that is a rare race in the client. Here a relay causes it: the node sees a damaged batch, which
it does not remember, and the client sees NOT_LEADER_OR_FOLLOWER for it, as from another node.
"""

import contextlib
import socket
import struct
import threading

from confluent_kafka import Producer
from harness import Node, addresses, expect
from pytest import mark

pytestmark = [
    mark.stage("overtaking", shows="librdkafka keeps its epoch if a batch overtakes one that another node refused."),
    mark.extended,
]
# A partition's index, error code, base offset and time in a response.
CORRUPT_MESSAGE, NOT_LEADER = (struct.pack(">ihqq", 0, code, -1, -1) for code in (2, 6))


def frames(connection):
    with contextlib.suppress(OSError), connection.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size))


def pass_requests(client, node, is_held):
    held = b""
    for frame in frames(client):
        if b"refused" in frame and not is_held.is_set():
            held = frame.replace(b"refused", b"damaged")
            is_held.set()
        elif b"overtaking" in frame:
            node.sendall(held + frame)
            held = b""
        elif held:
            held += frame
        else:
            node.sendall(frame)


def pass_responses(node, client):
    for frame in frames(node):
        client.sendall(frame.replace(CORRUPT_MESSAGE, NOT_LEADER))


def relay(listener, address, is_held):
    with contextlib.suppress(OSError):
        while True:
            client, node = listener.accept()[0], socket.create_connection(address.split(":"))
            threading.Thread(target=pass_requests, args=(client, node, is_held), daemon=True).start()
            threading.Thread(target=pass_responses, args=(node, client), daemon=True).start()


def test_the_producer_repeats_both_batches_under_its_epoch(case):
    front, node, is_held = addresses(case.ports(1)), Node(case), threading.Event()
    node.flags = ["--advertise-kafka-addr", front]
    host, port = front.split(":")
    listener = case.enter_context(socket.create_server((host, int(port))))
    threading.Thread(target=relay, args=(listener, node.kafka, is_held), daemon=True).start()
    node.start().cli("topic", "create", "orders", "--partitions", 1)
    producer, reports = Producer({"bootstrap.servers": front, "enable.idempotence": True}), []

    def send(value):
        producer.produce("orders", value, callback=lambda error, it: reports.append((error, it.offset(), it.value())))

    send(b"first")
    expect("the unsent records", producer.flush(30), 0)
    send(b"refused")
    case.wait("the batch that is refused", is_held.is_set)
    send(b"overtaking")
    expect("the unsent records", producer.flush(30), 0)
    expect("the reports", reports, [(None, 0, b"first"), (None, 1, b"refused"), (None, 2, b"overtaking")])
    # OUT_OF_ORDER_SEQUENCE_NUMBER is what makes the client raise its epoch.
    errors = 'katomic_api_errors_total{{api="Produce",error="{}"}}'.format
    counts = [node.metric(errors(name)) for name in ("NotEnoughReplicas", "OutOfOrderSequenceNumber")]
    expect("the retriable errors and the sequence errors", counts, [1, 0])
