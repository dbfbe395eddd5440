"""A small fan-out for the page to show: a worker turns Avro orders into shipments and invoices."""

import io
import json
import struct
from typing import Any

import fastavro
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Node, expect, request, until

WAIT_SECONDS = 60
# A double cannot hold the odd numbers from here on.
FIRST_ID = 2**53
FIELDS = {"id": "long", "customer": "string", "item": "string", "quantity": "int", "city": "string"}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}
BUYERS = [("Ada", "kettle", "London"), ("Grace", "desk lamp", "Arlington"), ("Edsger", "fountain pen", "Nuenen")]


def post(address: str, path: str, body: object) -> Any:
    """Repeats the request while the node is not ready for it."""

    def answer() -> tuple[int, str] | None:
        status, text = request(address, f"POST {path}", json.dumps(body), kind="application/json")
        return None if status in (0, 503) else (status, text)

    status, text = until(f"an answer from {path}", answer)
    expect(text, status, 200)
    return json.loads(text)


def produce(node: Node, topic: str, *records: dict[str, Any]) -> None:
    producer = Producer({"bootstrap.servers": node.kafka, "enable.idempotence": True, "compression.type": "zstd"})
    for record in records:
        producer.produce(topic, **record)
    expect("unsent records", producer.flush(WAIT_SECONDS), 0)


class Shop:
    """Order N has offset N."""

    def __init__(self, node: Node, orders: int) -> None:
        node.cli("topic", "create", "orders", "shipments", "invoices", "--partitions", 1)
        self.schema_id = post(node.registry, "/subjects/orders-value/versions", {"schema": json.dumps(ORDER)})["id"]
        produce(node, "orders", *map(self.order, range(orders)))
        consumer = Consumer({"group.id": "shipping"})
        self.group, self.shipped = consumer.consumer_group_metadata(), 0
        consumer.close()
        self.worker = Producer({"bootstrap.servers": node.kafka, "transactional.id": "shipper-1"})
        self.worker.init_transactions(WAIT_SECONDS)

    def order(self, number: int) -> dict[str, Any]:
        customer, item, city = BUYERS[number % len(BUYERS)]
        value = io.BytesIO()
        value.write(struct.pack(">bi", 0, self.schema_id))
        fields = FIRST_ID + number, customer, item, 1 + number % 4, city
        fastavro.schemaless_writer(value, ORDER, dict(zip(FIELDS, fields, strict=True)))
        return {"key": f"order-{number}", "value": value.getvalue(), "headers": {"source": "web"}}

    def ship(self, count: int) -> None:
        self.worker.begin_transaction()
        for number in range(self.shipped, self.shipped + count):
            for topic, more in ("shipments", {"parcel": f"P-{number}"}), ("invoices", {"cents": 150 * number}):
                self.worker.produce(topic, json.dumps({"order": FIRST_ID + number, **more}), f"order-{number}")
        self.shipped += count
        self.worker.send_offsets_to_transaction([TopicPartition("orders", 0, self.shipped)], self.group, WAIT_SECONDS)
        self.worker.commit_transaction(WAIT_SECONDS)

    def abort(self, value: str) -> None:
        self.worker.begin_transaction()
        self.worker.produce("shipments", value)
        self.worker.flush(WAIT_SECONDS)
        self.worker.abort_transaction(WAIT_SECONDS)
