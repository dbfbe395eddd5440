"""Spring Kafka's transactional listener: no dead letter, and a rollback only at the kill of a single node."""

from collections.abc import Callable

from application import Application, java
from harness import Failure, Process
from records import Reader, TopicWriter, read_all

DEAD_LETTERS = "in-dlt"
POISON = "poison"


class Spring(Application):
    rate = 10
    max_backlog = 30

    def start(self) -> Process:
        self.create_topics(DEAD_LETTERS)
        self.dead_letters = Reader(self.case, self.cluster.bootstrap, [DEAD_LETTERS])
        settings = {
            "bootstrap-servers": self.cluster.bootstrap,
            "producer.transaction-id-prefix": "tx-",
            "consumer.group-id": "spring",
            "consumer.auto-offset-reset": "earliest",
            "consumer.isolation-level": "read_committed",
        }
        arguments = [f"--spring.kafka.{key}={value}" for key, value in settings.items()]
        return self.case.spawn("spring", [*java(self.case, "spring"), "demo.App", *arguments])

    def open_input(self) -> Callable[[range], None]:
        """One record that the listener refuses comes first. It proves that rollbacks and dead letters are seen."""
        writer = TopicWriter(self.case, self.cluster.bootstrap)
        writer.send(0, POISON)
        self.case.wait(f"the poison record in {DEAD_LETTERS}", lambda: POISON in self.dead_letters.poll())
        if not self.process.lines(f"APP redelivered {POISON}"):
            raise Failure("the log shows no rollback of the poison record")
        return writer.write

    def rollbacks(self) -> list[str]:
        """A record is delivered again exactly when its transaction was rolled back."""
        return [line for line in self.process.lines("APP redelivered") if POISON not in line]

    def check(self) -> None:
        forbid_dead_letters(self.dead_letters.poll())
        self.limit_aborts(self.rollbacks())

    def finish(self) -> str:
        forbid_dead_letters(read_all(self.case, self.cluster.bootstrap, [DEAD_LETTERS]))
        return f"{len(self.rollbacks())} rollbacks"


def forbid_dead_letters(values: list[str]) -> None:
    if healthy := [value for value in values if value != POISON]:
        raise Failure(f"healthy records went to {DEAD_LETTERS}: {', '.join(healthy)}")
