"""Runs the application of each library, measures its pauses, and checks its records."""

import contextlib
import functools
import itertools
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

from harness import COMPAT, ROOT, Case, Failure, tools
from harness.batches import batch_of_one
from harness.network import Host
from harness.wire import Connection

HERE = Path(__file__).parent
LIBRARIES, ROLES = ("librdkafka", "java", "franz-go"), ("plain", "transactional", "consumer")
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


def topics(forms: Sequence[str]) -> list[str]:
    return ["feed", *("-".join(it) for it in itertools.product(LIBRARIES, forms, ROLES[:2]))]


class Feed:
    """Writes to `feed` at every node, over the direct cables. So a consumer has records as soon as a node leads."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.acknowledged: list[str] = []
        self.numbers, self.ended = itertools.count(), threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(it,)) for it in bootstrap.split(",")]
        for thread in self.threads:
            thread.start()
        case.callback(self.stop)

    def write(self, address: str) -> None:
        host, port = address.split(":")
        while not self.ended.wait(0.1):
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
    """`prefix` comes before the commands on `host`."""

    def __init__(self, host: Host, prefix: Sequence[str], bootstrap: str, library: str, form: str) -> None:
        self.host, self.prefix, self.bootstrap = host, prefix, bootstrap
        self.library, self.form, self.name = library, form, f"{library}-{form}"
        self.progress = host.case.home / f"{self.name}.progress"
        with self.progress.open("w") as output:
            command = [*prefix, *programs()[library], bootstrap, self.name, form]
            self.process = host.spawn(self.name, command, stdout=output)
        host.case.checks.append(self.process.check_running)
        self.lines, self.unparsed = host.case.enter_context(self.progress.open()), ""
        self.parsed: dict[str, list[tuple[float, str, str]]] = defaultdict(list)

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

    def has_gone_on(self, since: float) -> bool:
        recent = {(role, place) for role in ROLES for at, place, _ in self.events(role)[-100:] if at > since}
        return len(recent) == 2 + PARTITIONS

    def longest_pause(self, role: str, since: float, until: float) -> float:
        """Counts from `since`, or from the application's start if that is later."""
        since = max(since, self.events("started")[0][0])
        moments = ([since, *(at for at in times if at > since)] for times in self.streams(role))
        return max(late - early for it in moments for early, late in itertools.pairwise(it) if early <= until)

    def failures(self) -> list[str]:
        return [f"{self.name} {role}: {reason}" for _, role, reason in self.events("failed")]

    def stored(self, role: str) -> list[list[int]]:
        """Returns the values of each partition."""
        command = *self.prefix, *programs()["librdkafka"], self.bootstrap, f"{self.name}-{role}", "stored"
        records = [line.split() for line in self.host.run(*command).splitlines()]
        return [[int(value) for place, value in records if place == str(it)] for it in range(PARTITIONS)]

    def check_records(self, fed: Sequence[str]) -> None:
        """Ends the application."""
        case = self.host.case
        case.wait(f"{self.name} to read all", lambda: {it[2] for it in self.events("consumer")} >= set(fed))
        case.checks.remove(self.process.check_running)
        self.process.kill()
        for role, copies in ("plain", 1), ("transactional", 2):
            partitions, acknowledged = self.stored(role), {int(it[2]) for it in self.events(role)}
            # By default, librdkafka's plain producer is not idempotent.
            if (self.library, role) == ("librdkafka", "plain"):
                partitions = [list(dict.fromkeys(it)) for it in partitions]
            counts = Counter(itertools.chain(*partitions))
            # The kill may have left the last transaction open, or have come between the reads of its partitions.
            wrong = [it for it in acknowledged | set(counts) if counts[it] != copies and it <= max(acknowledged)]
            if wrong or any(it != sorted(set(it)) for it in partitions):
                raise Failure(f"{self.name} {role}: records are out of order, or lost or repeated: {wrong[:10]}")


def await_progress(case: Case, applications: Sequence[Application]) -> None:
    since = time.time()
    case.wait("every client to go on", lambda: all(it.has_gone_on(since) for it in applications), 0.5)
