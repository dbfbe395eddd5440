"""Starts resuming.py or Resuming.java, follows what it prints, and compares that with what is stored."""

import time
from collections.abc import Sequence
from typing import Any

from confluent_kafka import Consumer, KafkaException, TopicPartition
from harness import COMPAT, Case, expect, tools, until
from records import client_config, compare, read_all

HERE = COMPAT / "standby"
ERRORS = "retriable", "abortable", "fatal"


def librdkafka() -> list[object]:
    return [tools.python(), HERE / "resuming.py"]


def java(version: str, *options: str) -> list[object]:
    jars = tools.class_path(COMPAT / "java/kafka-clients", HERE / "Resuming.java", profile=version)
    return [*tools.JVM, *options, "-cp", jars, "Resuming"]


class Worker:
    """Its topic must exist. It ends in `check_stored_once`."""

    def __init__(
        self, case: Case, name: str, program: Sequence[object], bootstrap: str, *words: object, **more: Any
    ) -> None:
        self.case, self.name, self.stop = case, name, case.home / f"{name}.stop"
        self.process = case.spawn(name, [*program, bootstrap, name, self.stop, *words], **more)
        self.log, self.rest = case.enter_context(self.process.log.open(errors="replace")), ""
        # The number after that of the last transaction that it knows to have committed.
        self.next = 0
        # When each committed transaction began, in seconds.
        self.beginnings: list[float] = []
        self.errors: list[str] = []
        case.checks.append(self.process.check_running)

    def follow(self) -> Worker:
        *lines, self.rest = (self.rest + self.log.read()).split("\n")
        for line in lines:
            kind, *words = line.split(" ")
            if kind == "committed":
                self.next = int(words[0]) + 1
                self.beginnings.append(int(words[1]) / 1000)
            elif kind in ERRORS:
                self.errors.append(line)
        return self

    def has_committed(self, count: int, since: float) -> bool:
        """Counts only the transactions that began after a moment."""
        latest = self.follow().beginnings[-count:]
        return len(latest) == count and latest[0] > since

    def committed_offset(self, bootstrap: str) -> int:
        with Consumer({**client_config(bootstrap), "group.id": self.name}) as group:
            place = [TopicPartition(self.name, 0)]
            return int(until("the offset", lambda: group.committed(place, 10), ignore=(KafkaException,))[0].offset)

    def check_stored_once(self, bootstrap: str) -> str:
        """Returns a line for the report."""
        self.case.checks.remove(self.process.check_running)
        self.stop.touch()
        expect(f"the exit code of {self.name}", self.process.child.wait(self.case.patience), 0)
        count, stored = self.follow().next, read_all(self.case, bootstrap, [self.name])
        expect(f"faults in the records of {self.name}", compare(stored, 2 * count, counted=False), [])
        expect(f"the offset of {self.name}", self.committed_offset(bootstrap), count)
        errors = (f"{sum(line.startswith(kind) for line in self.errors)} {kind}" for kind in ERRORS)
        return f"{self.name}: {count} transactions stored once; errors: {', '.join(errors)}"


def await_new_commits(case: Case, workers: Sequence[Worker], count: int = 1) -> None:
    now = time.time()
    case.wait("commits of all workers", lambda: all(it.has_committed(count, now) for it in workers), 0.02)
