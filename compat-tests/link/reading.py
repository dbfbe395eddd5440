"""Has every client read the first partition of one topic, and compares the offsets with those that were committed.

A reader gets ADDRESSES TOPIC OFFSET. It prints the offset of each record, and `end OFFSET` if its client can tell that
it has reached the end.
"""

import dataclasses
import re
from collections.abc import Iterator
from functools import partial

from confluent_kafka import Message, Producer
from harness import COMPAT, Case, Failure, Process, say, tools
from sides import Katomic

TOPIC, GROUP = "read", "linked"
READERS = COMPAT / "link/readers"


@dataclasses.dataclass
class Written:
    committed: list[int] = dataclasses.field(default_factory=list)
    aborted: list[int] = dataclasses.field(default_factory=list)
    end: int = 0
    is_mirror: bool = True


def java_client(version: str, name: str) -> list[object]:
    path = tools.class_path(COMPAT / "java/kafka-clients", READERS / f"{name}.java", profile=version)
    return [*tools.JVM, "-cp", path, name]


def commands(bootstrap: str, offset: int) -> Iterator[tuple[str, list[object]]]:
    """Each reader is built with the versions of its client's own suite."""
    place = [bootstrap, TOPIC, offset]
    for version in "4.4", "3.7", "2.8":
        # These take an offset other than 0 from the linked group.
        yield f"java-{version}", [*java_client(version, "Reader"), *place[:2], GROUP if offset else "without-offsets"]
    for client in "franz-go", "sarama", "sarama-1.43", "kafka-go":
        yield client, [tools.go(COMPAT / "go" / client, f"../{client.removesuffix('-1.43')}/reader/main.go"), *place]
    for client in "confluent-kafka", "kafka-python", "aiokafka":
        yield client, [tools.python(), "-u", READERS / "reader.py", client, *place]
    yield "kafkajs", [*tools.kafkajs(), READERS / "reader.js", *place]
    yield "rust-rdkafka", [tools.rust(COMPAT / "rust/rdkafka", "--example=reader") / "examples/reader", *place]
    yield "kcat", [*tools.kcat(), "-Cqu", "-b", bootstrap, "-t", TOPIC, "-p", 0, "-o", offset, "-f", "%o\\n"]
    console = ["--bootstrap-server", bootstrap, "--topic", TOPIC, "--partition", 0, "--offset", offset]
    console += ["--formatter-property", "print.offset=true", "--formatter-property", "print.value=false"]
    yield "kafka-cli", [COMPAT / "kafka/tool", "console-consumer", "--isolation-level", "read_committed", *console]


def send(producer: Producer, count: int, offsets: list[int]) -> None:
    def delivered(error: object, record: Message) -> None:
        if error:
            raise Failure(f"a record was not written: {error}")
        offsets.append(record.offset() or 0)

    for _ in range(count):
        producer.produce(TOPIC, b"v" * 100, on_delivery=delivered)
    producer.flush()


@dataclasses.dataclass
class Reading:
    client: str
    first: int
    process: Process

    def is_complete(self, written: Written) -> bool:
        self.process.check_running()
        text = self.process.output()
        found = [int(offset) for offset in re.findall(r"^(?:Offset:)?(\d+)\n", text, re.MULTILINE)]
        if self.client == "kafka-go":
            # It delivers markers and aborted records, also on Kafka. A mirror has no aborted ones.
            judged = written.committed + (written.aborted if written.is_mirror else [])
            found = [offset for offset in found if offset in judged]
        expected = [offset for offset in written.committed if offset >= self.first]
        if found != expected[: len(found)]:
            raise Failure(f"{self.process.log.stem} has read {found} instead of {expected}")
        tells_end = self.client.startswith(("java", "confluent", "rust"))
        return found == expected and (not tells_end or f"end {written.end}\n" in text)


def await_readers(case: Case, readings: list[Reading], written: Written) -> None:
    for reading in readings:
        case.wait(f"{reading.process.log.stem} to reach the end", partial(reading.is_complete, written))


def read(case: Case, katomic: Katomic, phase: str, firsts: list[int], written: Written) -> list[Reading]:
    readings = []
    for first in firsts:
        for client, command in commands(katomic.bootstrap, first):
            readings.append(Reading(client, first, case.spawn(f"{client}-{phase}-from-{first}", command)))
        await_readers(case, readings, written)
    say(f"{len(readings)} readers have reached the end: {phase}")
    return readings
