"""Java, librdkafka and franz-go keep running while their addresses move to a promoted standby, and through a restore.

Each client is one process with the arguments BOOTSTRAP TOPIC LIMIT. Each of its producers writes as many records as the
file LIMIT has bytes. It prints `EVENT ROLE TEXT`, where the event is `acknowledged`, `read`, `failed` or `replaced`.
"""

import collections
from pathlib import Path

import harness
from brokers import create_topics
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import COMPAT, Case, Failure, say, tools
from harness.kafka import Kafka
from reading import READERS, java_client
from records import client_config
from sides import Katomic

PARTITIONS = range(3)
PRODUCERS = "idempotent", "transactional"
# `classic` and `consumer` are members of a group with that protocol.
CONSUMERS = {
    "java": ["classic", "consumer", "assign"],
    "librdkafka": ["classic", "consumer", "assign"],
    "franz-go": ["classic", "assign"],
}
RECORDS_PER_STEP = 12
# What an application may notice. docs/reference/migration.md has the same.
AFTER_RESTORE = {"librdkafka transactional failed", "franz-go classic failed", "franz-go assign failed"}
AFTER_MOVE = {
    *(f"{client} transactional failed" for client in CONSUMERS),
    *(f"{client} transactional replaced" for client in ("java", "franz-go")),
    "franz-go classic failed",
    # A member may fetch before it learns that it must join again. Its commit is then refused.
    *(f"{client} {role} read new records twice" for client in CONSUMERS for role in ("classic", "consumer")),
}


class Clients:
    """The three processes. Each has a topic of its own name."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.case, self.limit, self.count = case, case.home / "limit", 0
        self.others: list[str] = []
        # The records that are written after the promotion.
        self.new: set[str] = set()
        self.limit.touch()
        commands: dict[str, list[object]] = {
            "java": java_client("4.4", "Running"),
            "librdkafka": [tools.python(), READERS / "running_clients.py"],
            "franz-go": [tools.go(COMPAT / "go/franz-go", "./running")],
        }
        self.processes = {it: case.spawn(it, [*words, bootstrap, it, self.limit]) for it, words in commands.items()}
        case.checks.extend(process.check_running for process in self.processes.values())

    def events(self, client: str, event: str, role: str) -> list[str]:
        return [line.partition(f"{event} {role} ")[2] for line in self.processes[client].lines(f"{event} {role} ")]

    def acknowledged(self, client: str) -> set[str]:
        return {*self.others, *(value for role in PRODUCERS for value in self.events(client, "acknowledged", role))}

    def write(self) -> None:
        self.count += RECORDS_PER_STEP
        self.limit.write_bytes(bytes(self.count))

    def await_reads(self, client: str) -> None:
        last = {f"{role}-{self.count - 1}" for role in PRODUCERS}
        self.case.wait(f"the producers of {client}", lambda: last <= self.acknowledged(client))
        self.case.wait(
            f"the consumers of {client}",
            lambda: all(self.acknowledged(client) <= set(self.events(client, "read", it)) for it in CONSUMERS[client]),
        )

    def settle(self, bootstrap: str) -> None:
        """Waits until every consumer has read every acknowledged record, and every group has committed that."""
        for client, roles in CONSUMERS.items():
            self.await_reads(client)
            for role in set(roles) - {"assign"}:
                await_commit(self.case, bootstrap, client, f"{client}-{role}")

    def tally(self) -> collections.Counter[str]:
        """Counts all that the applications have noticed so far."""
        counts: collections.Counter[str] = collections.Counter()
        for client, consumers in CONSUMERS.items():
            for role in *PRODUCERS, *consumers:
                read = self.events(client, "read", role)
                twice = sum(read.count(value) > 1 for value in self.new)
                counts[f"{client} {role} read new records twice"] = twice
                counts[f"{client} {role} repeated"] = len(read) - len(set(read)) - twice
                counts[f"{client} {role} read unacknowledged"] = len(set(read) - self.acknowledged(client))
                for event in "failed", "replaced":
                    counts[f"{client} {role} {event}"] = len(self.events(client, event, role))
        return counts


def await_commit(case: Case, bootstrap: str, topic: str, group: str) -> None:
    consumer = Consumer({**client_config(bootstrap), "group.id": group, "enable.auto.commit": False})
    partitions = [TopicPartition(topic, partition) for partition in PARTITIONS]
    # A transaction's marker may follow the last record.
    case.wait(
        f"the commit of {group}",
        lambda: all(it.offset >= consumer.get_watermark_offsets(it)[1] - 1 for it in consumer.committed(partitions)),
    )
    consumer.close()


def write_as_newcomers(bootstrap: str) -> list[str]:
    """Writes more batches than the old producers have, with as many ids. Returns the values."""
    values: list[str] = []
    for _ in range(len(CONSUMERS) * len(PRODUCERS)):
        producer = Producer({**client_config(bootstrap), "enable.idempotence": True, "batch.num.messages": 1})
        for _ in range(2 * RECORDS_PER_STEP):
            values.append(f"new-{len(values)}")
            for topic in CONSUMERS:
                producer.produce(topic, values[-1], partition=0)
        producer.flush()
    return values


def restore_topics(katomic: Katomic, store: Path) -> None:
    for words in ["rpk", "topic", "trim-prefix"], ["topic", "delete"], ["topic", "restore", "--from", str(store)]:
        trim = ["--offset", "5", "--no-confirm", "--brokers"] if words[0] == "rpk" else ["--bootstrap"]
        for topic in CONSUMERS:
            harness.run(katomic.case.binary, *words, topic, *trim, katomic.bootstrap)


def judge(case: Case, step: str, noticed: collections.Counter[str], allowed: set[str]) -> None:
    say(f"{step}: {dict(noticed)}")
    if unexpected := sorted(set(noticed) - allowed):
        raise Failure(f"{step}: {', '.join(unexpected)}")


def run(case: Case) -> str:
    kafka, store = Kafka(case, 3).start(), case.home / "store"
    create_topics(case, kafka.bootstrap, [NewTopic(topic, len(PARTITIONS), 3) for topic in CONSUMERS])
    store.mkdir()
    settings = [f"katomic.store.url={store}", "katomic.backup.retention.ms=1d", "auto.create.topics.enable=false"]
    katomic, clients = Katomic(case, kafka.bootstrap, settings), Clients(case, kafka.bootstrap)
    katomic.link("create", "--topics", "|".join(CONSUMERS), "--groups", ".*", "--no-schemas")
    for node in "1", "2", "3":
        clients.write()
        clients.settle(kafka.bootstrap)
        say(f"restarting Kafka's node {node}")
        kafka.script("stop", node)
        kafka.start()
    clients.write()
    clients.settle(kafka.bootstrap)
    katomic.await_round()
    before = clients.tally()

    say("killing Kafka, promoting, and moving the addresses")
    kafka.script("kill")
    clients.write()
    katomic.link("promote", "--force")
    clients.others = write_as_newcomers(katomic.bootstrap)
    numbers = range(clients.count - RECORDS_PER_STEP, clients.count)
    clients.new = {*clients.others, *(f"{role}-{number}" for role in PRODUCERS for number in numbers)}
    case.relay(kafka.bootstrap, katomic.bootstrap)
    clients.settle(katomic.bootstrap)
    moved = clients.tally()
    judge(case, "the move", moved - before, AFTER_MOVE)

    restore_topics(katomic, store)
    clients.write()
    clients.settle(katomic.bootstrap)
    judge(case, "the restore", clients.tally() - moved, AFTER_RESTORE)
    return f"{sum(len(clients.acknowledged(it)) for it in CONSUMERS)} acknowledged records reached every consumer"
