"""librdkafka's groups and bulk producers for wide.py, in a process that can be killed with its requests in flight.

usage: wide_client.py read|write BOOTSTRAP TOPIC NAMESPACE...

Each client runs in the next of the network namespaces.
Each line of input is the number of clients that should run. The answer has the bytes that each has read or written.
"""

import os
import sys
import threading
import uuid

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from harness.network import enter

RECORD_BYTES = 100_000
# Enough for a full batch to each partition.
BUFFERED_RECORDS = 120


class Client:
    def __init__(self, work: str, bootstrap: str, topic: str, namespace: str) -> None:
        # A thread stays in the namespace in which it was started, and so do those of librdkafka.
        enter(namespace)
        self.settings, self.topic = {"bootstrap.servers": bootstrap}, topic
        self.bytes, self.started = 0, threading.Event()
        threading.Thread(target={"read": self.read, "write": self.write}[work], daemon=True).start()

    def count(self, error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)
        self.bytes += len(message)

    def read(self) -> None:
        # The end of a partition is an error here, because the backlog would limit the rate.
        own = {"group.id": uuid.uuid4().hex, "auto.offset.reset": "earliest", "enable.partition.eof": "true"}
        consumer = Consumer(self.settings | own)
        consumer.subscribe([self.topic], on_assign=lambda *_: self.started.set())
        while True:
            if (message := consumer.poll(1)) is not None:
                self.count(message.error(), message)

    def write(self) -> None:
        producer, noise = Producer(self.settings), os.urandom(RECORD_BYTES)
        partitions = producer.list_topics(self.topic, 60).topics[self.topic].partitions

        def send(partition: int) -> None:
            def acknowledged(error: KafkaError | None, message: Message) -> None:
                self.count(error, message)
                send(partition)

            producer.produce(self.topic, noise, partition=partition, on_delivery=acknowledged)

        for number in range(BUFFERED_RECORDS):
            send(number % len(partitions))
        self.started.set()
        while True:
            producer.poll(1)


def fail(thread: threading.ExceptHookArgs) -> None:
    print(repr(thread.exc_value), file=sys.stderr, flush=True)
    os._exit(1)


def main() -> None:
    threading.excepthook = fail
    work, bootstrap, topic, *namespaces = sys.argv[1:]
    clients: list[Client] = []
    for line in sys.stdin:
        clients += [Client(work, bootstrap, topic, namespaces[at]) for at in range(len(clients), int(line))]
        if not all(client.started.wait(120) for client in clients):
            sys.exit("a client did not start within two minutes")
        print(*(client.bytes for client in clients), flush=True)


if __name__ == "__main__":
    main()
