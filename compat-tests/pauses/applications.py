"""Runs the application of each library, measures its pauses, and checks its records."""

import contextlib
import functools
import itertools
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import COMPAT, ROOT, Case, Failure, tools
from harness.batches import batch_of_one
from harness.network import Host, Namespace
from harness.wire import Connection

HERE = Path(__file__).parent
LIBRARIES, ROLES = ("librdkafka", "java", "franz-go"), ("plain", "transactional", "consumer")
FURTHER_LIBRARIES = "sarama", "kafkajs", "aiokafka"
# By default, their plain producers are not idempotent.
REPEATING = "librdkafka", *FURTHER_LIBRARIES
PARTITIONS = 3


@functools.cache
def programs() -> dict[str, list[object]]:
    """Builds them, which needs the machine's own network."""
    classes = tools.class_path(COMPAT / "java/kafka-clients", HERE / "Application.java", profile="4.4")
    return {
        "librdkafka": [sys.executable, HERE / "application.py"],
        "java": [*tools.JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", classes, "Application"],
        "franz-go": [tools.go(COMPAT / "go/franz-go", "./pauses", pins=ROOT / "docs/examples/go")],
    }


@functools.cache
def further_programs() -> dict[str, list[object]]:
    return {
        "sarama": [tools.go(COMPAT / "go/sarama", "./pauses")],
        "kafkajs": [*tools.kafkajs(), HERE / "application.js"],
        "aiokafka": [tools.python(), HERE / "aiokafka_application.py"],
    }


def topics(libraries: Sequence[str], forms: Sequence[str]) -> list[str]:
    return ["feed", *("-".join(it) for it in itertools.product(libraries, forms, ROLES[:2]))]


class Feed:
    """Writes to `feed` at every node, over the direct cables. So a consumer has records as soon as a node leads."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.acknowledged: list[str] = []
        # The addresses that are left alone.
        self.spared: set[str] = set()
        self.numbers, self.ended = itertools.count(), threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(it,)) for it in bootstrap.split(",")]
        for thread in self.threads:
            thread.start()
        case.callback(self.stop)

    def write(self, address: str) -> None:
        host, port = address.split(":")
        while not self.ended.wait(0.1):
            if address in self.spared:
                continue
            # A connection is brief, so that no node has a reason to close it.
            with contextlib.suppress(OSError), Connection((host, int(port)), "feed", seconds=2) as connection:
                for partition in range(PARTITIONS):
                    value = str(next(self.numbers))
                    if connection.produce("feed", partition, batch_of_one(value.encode()), 2)[0] == 0:
                        self.acknowledged.append(value)

    def stop(self) -> None:
        self.ended.set()
        for thread in self.threads:
            thread.join()


class Application:
    """`prefix` comes before the commands on `host`. An application that is `held` loads, and waits for `release`."""

    def __init__(
        self, host: Host, prefix: Sequence[str], bootstrap: str, library: str, form: str, held: bool = False
    ) -> None:
        self.library, self.form, self.name = library, form, f"{library}-{form}"
        self.progress = host.case.home / f"{self.name}.progress"
        with self.progress.open("w") as output:
            program = (programs() if library in LIBRARIES else further_programs())[library]
            command = [*prefix, *program, bootstrap, self.name, form]
            self.process = host.spawn(self.name, command, stdout=output, stdin=subprocess.PIPE)
        host.case.callback(self.release)
        if not held:
            self.release()
        host.case.checks.append(self.process.check_running)
        self.lines, self.unparsed = host.case.enter_context(self.progress.open()), ""
        self.parsed: dict[str, list[tuple[float, str, str]]] = defaultdict(list)

    def release(self) -> None:
        assert self.process.child.stdin
        self.process.child.stdin.close()

    def events(self, kind: str) -> list[tuple[float, str, str]]:
        """Returns the time in seconds, and the two further fields."""
        whole, _, self.unparsed = (self.unparsed + self.lines.read()).rpartition("\n")
        for at, found, first, rest, *_ in ([*line.split(" ", 3), "", ""] for line in whole.splitlines()):
            self.parsed[found].append((int(at) / 1000, first, rest))
        return self.parsed[kind]

    def streams(self, role: str) -> list[list[float]]:
        """Returns the times of progress: one list for a producer, and one for each partition of the consumer."""
        firsts = {(partition, value): at for at, partition, value in reversed(self.events(role))}
        partitions = range(PARTITIONS if role == "consumer" else 1)
        return [sorted(at for (place, _), at in firsts.items() if place == str(it)) for it in partitions]

    def has_gone_on(self, role: str, since: float) -> bool:
        return all(times and times[-1] > since for times in self.streams(role))

    def has_read(self, fed: Sequence[str]) -> bool:
        return {it[2] for it in self.events("consumer")} >= set(fed)

    def longest_pause(self, role: str, since: float, until: float) -> float:
        """Counts from `since`, or from the application's start if that is later."""
        since = max(since, self.events("started")[0][0])
        moments = ([since, *(at for at in times if at > since)] for times in self.streams(role))
        return max(late - early for it in moments for early, late in itertools.pairwise(it) if early <= until)

    def failures(self) -> list[str]:
        return [f"{self.name} {role}: {reason}" for _, role, reason in self.events("failed")]

    def check_stored(self, stored: Mapping[tuple[str, int], list[int]]) -> None:
        """Takes the values by topic and partition."""
        for role, copies in ("plain", 1), ("transactional", 2):
            partitions = [stored[f"{self.name}-{role}", it] for it in range(PARTITIONS)]
            acknowledged = {int(it[2]) for it in self.events(role)}
            if role == "plain" and self.library in REPEATING:
                partitions = [list(dict.fromkeys(it)) for it in partitions]
            counts, last = Counter(itertools.chain(*partitions)), max(acknowledged, default=-1)
            # The kill may have left the last transaction open, or have come between the reads of its partitions.
            wrong = [it for it in acknowledged | set(counts) if counts[it] != copies and it <= last]
            if wrong or any(it != sorted(set(it)) for it in partitions):
                raise Failure(f"{self.name} {role}: records are out of order, or lost or repeated: {wrong[:10]}")


def end_and_check(applications: Sequence[Application], reader: Namespace, prefix: Sequence[str], at: str) -> None:
    """Ends the applications, and checks what their producers have stored at these addresses."""
    for application in applications:
        reader.case.checks.remove(application.process.check_running)
        application.process.kill()
    written = ",".join(f"{it.name}-{role}" for it in applications for role in ROLES[:2])
    stored: dict[tuple[str, int], list[int]] = defaultdict(list)
    for line in reader.run(*prefix, *programs()["librdkafka"], at, written, "stored").splitlines():
        topic, partition, value = line.split()
        stored[topic, int(partition)].append(int(value))
    for application in applications:
        application.check_stored(stored)


def await_progress(case: Case, applications: Sequence[Application]) -> None:
    since, clients = time.time(), list(itertools.product(applications, ROLES))
    case.wait("every client to go on", lambda: all(it.has_gone_on(role, since) for it, role in clients), 0.5)
