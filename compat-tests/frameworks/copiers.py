"""Frameworks that each copy the topic `in` to a topic of their own, and what became of every record."""

import contextlib
import shutil
from collections.abc import Sequence
from pathlib import Path

from brokers import create_topics
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure, Process, run, say, tools, until
from records import PARTITIONS, Feed, Reader, TopicWriter, client_config, compare

HERE = Path(__file__).resolve().parent
# Records a second. With more, the frameworks that commit every 100 ms have too long transactions to be busy.
RATE = 4
BEGINNING = [TopicPartition("in", partition, 0) for partition in range(PARTITIONS)]
# In the logs of Kafka's consumer, and of Quarkus.
STARTED = "Successfully joined group", "Installed features"
# The name of the Camel route that has a transactional id of its own, and that id.
CHOSEN = "orders"


def quarkus_jar() -> Path:
    def build(to: Path) -> None:
        shutil.copytree(HERE / "quarkus", to)
        run("mvn", "-q", "-B", "package", cwd=to)

    inputs = "".join(file.read_text() for file in sorted((HERE / "quarkus").rglob("*.*")))
    return tools.cached("frameworks-quarkus", inputs, build) / "target/quarkus-app/quarkus-run.jar"


def command(name: str, bootstrap: str) -> list[object]:
    if name == "quarkus":
        return [*tools.JVM, f"-Dkafka.bootstrap.servers={bootstrap}", "-jar", quarkus_jar()]
    folder = HERE / ("camel" if name == CHOSEN else name)
    jars = tools.class_path(folder, folder / "App.java", processed=name == "micronaut")
    main = "copy.App" if name in ("relay", "micronaut") else "App"
    chosen_id = [CHOSEN] if name == CHOSEN else []
    return [*tools.JVM, "-Dorg.slf4j.simpleLogger.showDateTime=true", "-cp", jars, main, bootstrap, name, *chosen_id]


class Copier:
    """A framework's process. Its group and its output have its name."""

    def __init__(self, case: Case, bootstrap: str, name: str) -> None:
        self.case, self.name, self.command = case, name, command(name, bootstrap)
        self.offsets = Consumer({**client_config(bootstrap), "group.id": name, "isolation.level": "read_uncommitted"})
        case.callback(self.offsets.close)
        # By default, a new group would begin at the end.
        until(f"offset 0 for {name}", self.rewind, case.patience, 1, (KafkaException,))
        self.ended: list[Process] = []
        self.process = case.spawn(f"{name}-0", self.command)
        case.checks.append(self.supervise)

    def rewind(self) -> bool:
        return not any(it.error for it in self.offsets.commit(offsets=BEGINNING, asynchronous=False))

    def supervise(self) -> None:
        """Starts it again if it has ended, unless it never got to work."""
        if self.process.ended():
            if not self.process.lines(*STARTED):
                self.process.check_running()
            say(f"{self.name} ended")
            self.ended.append(self.process)
            self.process = self.case.spawn(f"{self.name}-{len(self.ended)}", self.command)

    def await_offsets(self, count: int) -> None:
        def are_committed() -> bool:
            self.case.check()
            return sum(it.offset for it in self.offsets.committed(BEGINNING, timeout=5)) >= count

        until(f"{self.name} to commit {count} inputs", are_committed, self.case.patience, 1, (KafkaException,))


class Copiers:
    """Starts the frameworks, and feeds their input."""

    def __init__(self, case: Case, bootstrap: str, names: Sequence[str]) -> None:
        self.case, self.bootstrap = case, bootstrap
        create_topics(case, bootstrap, [NewTopic(name, PARTITIONS) for name in ("in", *names)])
        self.all = [Copier(case, bootstrap, it) for it in names]
        self.limit = 0
        self.feed = Feed(case, RATE, TopicWriter(case, bootstrap).write, lambda: self.limit)
        self.consume()

    def __getitem__(self, name: str) -> Copier:
        return next(it for it in self.all if it.name == name)

    def allow_input(self, more: int = 0) -> None:
        """The input goes on into the next step, but cannot run away from a slow framework."""
        self.limit = self.feed.count + more + 8 * RATE

    def consume(self, more: int = 20) -> None:
        """Waits until each group has committed the input so far, and so many further records."""
        count = self.feed.count + more
        self.allow_input(more)
        for it in self.all:
            it.await_offsets(count)

    def differences(self) -> dict[str, list[str]]:
        """Ends the input. At a lag of 0, returns how the outputs differ from it, for those that do."""
        self.feed.stop()
        self.consume(0)
        return {it.name: found for it in self.all if (found := self.compare_output(it))}

    def compare_output(self, copier: Copier) -> list[str]:
        reader, count = Reader(self.case, self.bootstrap, [copier.name]), self.feed.count
        self.case.wait(f"the end of {copier.name}", reader.reached_end)
        # Kafka can show a transaction's offsets before its records.
        with contextlib.suppress(Failure):
            until("the last records", lambda: reader.has(range(count)), 10)
        found = compare(reader.poll(), count, counted=False)
        say(f"{copier.name}: {count} inputs, {', '.join(found) or 'each stored once'}, {len(copier.ended)} restarts")
        return found
