"""Clients for every panel to show something: load.py BOOTSTRAP SECONDS [healthy]. Small rates, so that a busy machine keeps up.

With `healthy`, no group is left behind, and the producers pause for longer. HTTP_PORTS has the addresses of a node's
schema registry and HTTP proxy.
"""

import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

TOPICS = ("orders", "invoices")
HEALTHY = sys.argv[3:] == ["healthy"]
PAUSE = 0.1 if HEALTHY else 0


def transactions(bootstrap, over):
    """A producer that is fenced by another with its id, which goes on: nineteen of twenty commit."""
    config = {"bootstrap.servers": bootstrap, "transactional.id": "billing", "linger.ms": 0}
    fenced, producer = Producer(config), Producer(config)
    fenced.init_transactions(60)
    fenced.begin_transaction()
    fenced.produce("orders", b"never committed")
    fenced.flush(30)
    producer.init_transactions(60)
    try:
        fenced.commit_transaction(60)
        raise SystemExit("a fenced producer has committed")
    except KafkaException:
        pass
    n = 0
    while not over.is_set():
        producer.begin_transaction()
        for topic in TOPICS:
            producer.produce(topic, b"x" * 200, b"%d" % n)
        try:
            if n % 20 == 19:
                # Of what was not sent yet, the broker would not hear.
                producer.flush(30)
                producer.abort_transaction(60)
            else:
                producer.commit_transaction(60)
        except KafkaException as error:
            # A change of leader ends open transactions.
            if not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(60)
        n += 1
        time.sleep(0.02 + PAUSE)


def produce(bootstrap, over):
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5})
    while not over.is_set():
        for _ in range(20):
            producer.produce("orders", b"y" * 500)
        producer.poll(0.05)
        time.sleep(PAUSE)
    producer.flush(60)


def consume(bootstrap, over):
    config = {"bootstrap.servers": bootstrap, "group.id": "reader", "auto.offset.reset": "earliest"}
    consumer = Consumer(config | {"auto.commit.interval.ms": 500, "session.timeout.ms": 6000})
    consumer.subscribe(list(TOPICS))
    while not over.is_set():
        consumer.consume(500, 0.2)
    consumer.close()


def share(bootstrap: str, over: threading.Event) -> None:
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": "mailer"})
    consumer.subscribe(["invoices"])
    while not over.is_set():
        consumer.poll(0.2)
    consumer.close()


def outbox(bootstrap, over):
    """Its records and their source offsets are one entry. Every tenth batch is sent twice, and stored once."""
    names = {"bootstrap.servers": bootstrap, "client.id": "outbox.shipping"}
    group = {"group.id": "shipping", "enable.auto.commit": False, "auto.offset.reset": "earliest", "session.timeout.ms": 6000}
    producer, consumer, n = Producer(names | {"linger.ms": 0}), None, 0
    while not over.is_set():
        if not consumer:
            consumer = Consumer(names | group)
            consumer.subscribe(["orders"])
        batch = consumer.consume(100, 0.2)
        for message in batch * (2 if n % 10 == 9 else 1):
            producer.produce("invoices", message.value(), headers={"id": f"{message.partition()}-{message.offset()}"})
        producer.flush(30)
        n += bool(batch)
        try:
            if batch:
                consumer.commit(asynchronous=False)
        except KafkaException:
            # The leader has changed: what was acknowledged may be gone. A new consumer begins at the committed offsets.
            consumer.close()
            consumer = None
    if consumer:
        consumer.close()


def over_http(_bootstrap: str, over: threading.Event) -> None:
    """Registers a schema, asks for a level that is not set, and writes through the proxy, which has one consumer."""
    registry, proxy = (HTTPConnection(address, timeout=60) for address in os.environ["HTTP_PORTS"].split())

    def send(to: HTTPConnection, method: str, path: str, body: object = None, kind: str = "json") -> None:
        to.request(method, path, json.dumps(body) if body else None, {"Content-Type": f"application/{kind}"})
        to.getresponse().read()

    send(proxy, "POST", "/consumers/web", {"format": "json"}, "vnd.kafka.v2+json")
    while not over.wait(0.2):
        send(registry, "POST", "/subjects/orders-value/versions", {"schema": '"string"'})
        send(registry, "GET", "/config/orders-value")
        send(proxy, "POST", "/topics/orders", {"records": [{"value": 1}]}, "vnd.kafka.json.v2+json")


def relay(bootstrap: str, over: threading.Event) -> None:
    """Stands in for `katomic relay`, whose offset is the time of its last transaction."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic("katomic-relay", 1, -1)])["katomic-relay"].result(30)
    # librdkafka would append a zero byte to the metadata.
    proxy = HTTPConnection(os.environ["HTTP_PORTS"].split()[1], timeout=60)
    while not over.wait(1):
        now = int(time.time())
        position = json.dumps({"report": {"state": "running", "retained_bytes": 65536, "at": now}})
        offset = {"group": "katomic-relay-orders", "topic": "katomic-relay", "partition": 0, "offset": now, "metadata": position}
        proxy.request("POST", "/v1/atomic", json.dumps({"offsets": [offset]}), {"Content-Type": "application/json"})
        proxy.getresponse().read()


def main():
    bootstrap, seconds = sys.argv[1], float(sys.argv[2])
    admin = AdminClient({"bootstrap.servers": bootstrap})
    dedupe = {"invoices": {"katomic.dedupe.header": "id"}}
    for future in admin.create_topics([NewTopic(topic, 2, -1, config=dedupe.get(topic, {})) for topic in TOPICS]).values():
        future.result(30)
    if not HEALTHY:
        # A group that has stopped at the beginning.
        stopped = Consumer({"bootstrap.servers": bootstrap, "group.id": "stopped", "enable.auto.commit": False})
        stopped.commit(offsets=[TopicPartition("orders", partition, 0) for partition in (0, 1)], asynchronous=False)
        stopped.close()
    over = threading.Event()
    works = (transactions, produce, consume, share, outbox, over_http, relay)
    with ThreadPoolExecutor(len(works)) as threads:
        clients = [threads.submit(work, bootstrap, over) for work in works]
        time.sleep(seconds)
        over.set()
    for client in clients:
        client.result()


if __name__ == "__main__":
    main()
