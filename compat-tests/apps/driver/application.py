"""What every application goes through: start, restarts of the broker with progress in between, and the comparison."""

import abc
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from brokers import Katomic, create_topics
from confluent_kafka.cimpl import NewTopic
from harness import COMPAT, Case, Failure, Process, say, tools
from harness.kafka import Kafka
from records import KEYS, PARTITIONS, Feed, Reader, TopicWriter, compare, read_all

APPS = COMPAT / "apps"


@dataclass(frozen=True)
class Plan:
    # `katomic` or `kafka`.
    target: str
    nodes: int
    # SIGTERM if true, otherwise SIGKILL.
    planned: bool
    restarts: int
    settings: list[str]


def java(case: Case, name: str) -> list[str]:
    """Returns the command of a JVM with the application of a folder."""
    path, logger = tools.class_path(APPS / name, *(APPS / name).glob("*.java")), "-Dorg.slf4j.simpleLogger"
    options = f"-Djava.io.tmpdir={case.home}", f"{logger}.showDateTime=true", f"{logger}.dateTimeFormat=HH:mm:ss.SSS"
    return [*tools.JVM, *options, "-cp", path]


class Application(abc.ABC):
    """Subclasses start the application and add their own assertions."""

    outputs: tuple[str, ...] = ("out",)
    # Input records a second.
    rate = 100
    # The input waits when it is so many records ahead of the output, so that a slow machine can catch up.
    max_backlog = 1000
    # Whether the application appends the count of each key, from a state store.
    counted = False
    # Whether the brokers advertise other ports than they listen on, for a relay.
    relayed = False

    restarts_begun = 0

    process: Process
    feed: Feed
    reader: Reader

    def __init__(self, case: Case, plan: Plan) -> None:
        self.case, self.plan = case, plan
        shape = case, plan.nodes, plan.settings, self.relayed
        self.cluster = Kafka(*shape) if plan.target == "kafka" else Katomic(*shape)

    def create_topics(self, *names: str) -> None:
        create_topics(self.case, self.cluster.bootstrap, [NewTopic(it, PARTITIONS, self.plan.nodes) for it in names])

    @abc.abstractmethod
    def start(self) -> Process:
        """Starts the application."""

    @abc.abstractmethod
    def check(self) -> None:
        """Raises Failure if the application has suffered from a restart. Runs during every wait."""

    def open_input(self) -> Callable[[range], None]:
        """Returns the function that gives numbers to the application."""
        return TopicWriter(self.case, self.cluster.bootstrap).write

    def librdkafka_settings(self) -> list[str]:
        """For a transactional producer. Kafka does not wake one that waits for a dropped group coordinator."""
        return ["connections.max.idle.ms=10000"] if self.plan.target == "kafka" else []

    def restart_broker(self, number: int) -> None:
        self.cluster.stop_leader(self.plan.planned)
        self.start_broker()

    def start_broker(self) -> None:
        if self.plan.nodes > 1:
            # Otherwise the old leader could be back before the election, and no other node would ever take over.
            self.cluster.await_successor()
        self.cluster.start()

    def finish(self) -> str:
        """Makes the last assertions, and returns a remark for the result line."""
        return ""

    def limit_aborts(self, aborts: list[str]) -> None:
        """Takes a log line for each abort. Only a crash without a standby may abort one transaction."""
        if self.plan.planned and aborts:
            raise Failure(f"a planned restart aborted a transaction: {aborts[0]}")
        if self.plan.target == "katomic" and self.plan.nodes > 1 and aborts:
            raise Failure(f"a kill of the leader aborted a transaction: {aborts[0]}")
        if len(aborts) > self.restarts_begun:
            raise Failure(f"{self.restarts_begun} kills aborted {len(aborts)} transactions: {aborts[-1]}")

    def wait_for_progress(self) -> None:
        """Waits until a record of every key that is written from now on has been committed to the output."""
        numbers = range(self.feed.count, self.feed.count + KEYS)
        self.case.wait(f"records {numbers[0]} to {numbers[-1]} in the output", lambda: self.reader.has(numbers))
        self.case.check()

    def wait_until_caught_up(self) -> None:
        """Waits for the last record of every key. Each key's records are processed in order."""
        self.case.wait(
            "the last records in the output", lambda: self.reader.has(range(self.feed.count - KEYS, self.feed.count))
        )

    def run(self) -> str:
        case = self.case
        self.cluster.start()
        self.create_topics("in", *self.outputs)
        self.process = self.start()
        case.checks += [self.process.check_running, self.check]
        self.reader = Reader(case, self.cluster.bootstrap, self.outputs)
        self.feed = Feed(case, self.rate, self.open_input(), lambda: len(self.reader.values) + self.max_backlog)
        # Twice: the first wait covers the application's start, the second shows that it has caught up.
        self.wait_for_progress()
        self.wait_for_progress()
        say("the application is running")
        for number in range(1, self.plan.restarts + 1):
            # So that the signal meets another phase of the application's commit cycle each time.
            time.sleep(random.random())
            began = time.monotonic()
            self.restarts_begun = number
            self.restart_broker(number)
            back = time.monotonic()
            self.reader.reconnect()
            self.wait_for_progress()
            times = f"broker back in {back - began:.1f} s, new output {time.monotonic() - back:.1f} s later"
            say(f"restart {number} of {self.plan.restarts}: {times}")
        self.feed.stop()
        self.wait_until_caught_up()
        stored = read_all(case, self.cluster.bootstrap, self.outputs)
        if differences := compare(stored, self.feed.count, self.counted):
            raise Failure(f"of {self.feed.count} records, {', '.join(differences)}")
        case.check()
        return ", ".join(filter(None, [f"{self.feed.count} records stored once", self.finish()]))
