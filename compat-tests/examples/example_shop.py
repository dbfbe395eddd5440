"""Starts the workers of docs/examples, feeds them, and compares their outputs with their input."""

import contextlib
import os
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness import ROOT, Case, Failure, Process, expect, tools, until

EXAMPLES = ROOT / "docs/examples"
ACLS = ["authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"]
Record = tuple[bytes | None, bytes | None]
AWKWARD: list[Record] = [(None, b"no key"), (b"no value", None), (b"\xff\x00", b"\xfe\x80"), (b"", b""), (None, None)]


def program(worker: str) -> Sequence[object]:
    if worker == "java":
        source = EXAMPLES / "java/src/main/java/Worker.java"
        return [*tools.JVM, "-cp", tools.class_path(EXAMPLES / "java", source), "Worker"]
    if worker == "go":
        return [tools.go(EXAMPLES / "go")]
    if worker == "rust":
        return [tools.rust(EXAMPLES / "rust") / "worker"]
    return [sys.executable, EXAMPLES / "python" / ("worker.py" if worker == "python" else f"{worker}_worker.py")]


def deny(operation: str, resource: str) -> list[str]:
    """Returns the commands that take one right away."""
    rights = "--allow-principal ANONYMOUS --operation all", f"--deny-principal ANONYMOUS --operation {operation}"
    return [f"acl create {right} {resource}" for right in rights]


class Shop:
    """Every wait of the case fails as soon as a started worker has exited."""

    def __init__(self, case: Case, worker: str, bootstrap: str, http: str = "") -> None:
        self.case, self.worker, self.command = case, worker, program(worker)
        self.source = "jobs" if worker == "queue" else "orders"
        self.variables = {"KATOMIC_BOOTSTRAP": bootstrap, "WORKER_HTTP": http}
        self.client = {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.sent: list[Record] = []
        self.starts, case.patience = 0, 180

    def start(self, name: str = "", command: Sequence[object] = ()) -> Process:
        self.starts += 1
        variables = os.environ | self.variables | ({"WORKER_NAME": name} if name else {})
        process = self.case.spawn(f"{self.worker}-{self.starts}", command or self.command, env=variables)
        self.case.checks.append(process.check_running)
        return process

    def kill(self, process: Process) -> None:
        process.check_running()
        self.case.checks.remove(process.check_running)
        process.kill()

    def last_words(self, process: Process) -> str:
        """Waits for a worker to stop by itself, and returns its output."""
        self.case.checks.remove(process.check_running)
        self.case.wait("the worker to stop", process.ended)
        expect(process.output(), (process.child.returncode, "stopped: " in process.output()), (1, True))
        return process.output()

    def await_progress(self, process: Process) -> None:
        before = len(process.lines("committed ", "finished "))
        self.case.wait("a worker to commit", lambda: len(process.lines("committed ", "finished ")) > before + 1)

    @contextlib.contextmanager
    def feeding(self, every: float = 0.02) -> Iterator[None]:
        """Produces the awkward records, and then numbered ones until the block ends."""
        producer, done = Producer({**self.client, "enable.idempotence": True}), threading.Event()

        def records() -> Iterator[Record]:
            yield from AWKWARD
            while not done.wait(every):
                yield b"%d" % len(self.sent), b"order %d" % len(self.sent)

        def feed() -> None:
            for key, value in records():
                producer.produce(self.source, value, key)
                self.sent.append((key, value))
            expect("undelivered records", producer.flush(120), 0)

        with ThreadPoolExecutor() as pool:
            fed = pool.submit(feed)
            try:
                yield
            finally:
                done.set()
            fed.result()

    def feed(self) -> None:
        with self.feeding(every=60):
            pass

    def consumer(self) -> Consumer:
        settings = {"enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 20}
        return Consumer({**self.client, "group.id": "shipping", **settings})

    def read(self, topic: str) -> Counter[Record]:
        found: Counter[Record] = Counter()
        with self.consumer() as consumer:
            unread: set[int | None] = set(numbers := consumer.list_topics(topic, 60).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in numbers])
            while unread:
                if (record := consumer.poll(120)) is None:
                    raise Failure(f"{topic} could not be read to its end")
                if (error := record.error()) is None:
                    found[record.key(), record.value()] += 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(record.partition())
        return found

    def committed(self) -> int:
        """Returns the sum of the group's offsets."""
        with self.consumer() as consumer:
            numbers = consumer.list_topics("orders", 60).topics["orders"].partitions
            partitions = [TopicPartition("orders", number) for number in numbers]
            offsets = until("the offsets", lambda: consumer.committed(partitions, 30), ignore=(KafkaException,))
            return sum(max(partition.offset, 0) for partition in offsets)

    def check_outputs(self, once: bool = True) -> None:
        self.case.wait("all orders to be committed", lambda: self.committed() == len(self.sent), 0.5)
        for topic, prefix in ("invoices", b"invoice for "), ("shipments", b"parcel for "):
            self.compare(topic, Counter((key, prefix + (value or b"")) for key, value in self.sent), once)

    def check_mail(self) -> None:
        self.compare("mail", Counter((None, b"Welcome, " + (value or b"")) for _, value in self.sent), True)

    def compare(self, topic: str, wanted: Counter[Record], once: bool) -> None:
        self.case.wait(f"all records of {topic}", lambda: not wanted - self.read(topic), 0.5)
        surplus = self.read(topic) - wanted
        expect(f"surplus records of {topic}", [it for it in surplus if once or it not in wanted], [])
