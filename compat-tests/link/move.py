"""Two applications move from three Kafka nodes by the steps of docs/migration.md. Both clusters lose leaders first."""

import shutil
import subprocess
import time

import avro_jobs
from application import java
from brokers import create_topics
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.cimpl import NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient
from harness import COMPAT, Case, Failure, say, tools
from harness.kafka import Kafka
from records import KEYS, PARTITIONS, Feed, Reader, client_config, compare, read_all
from sides import Katomic

SHARDS = ["shard-0", "shard-1", "shard-2"]
RATE = 200
BACKLOG_MAX = 3000
KILLS = 2
# With its local store, Streams reads only the last marker of the changelog.
FULL_RESTORE = "APP restores app-counts-changelog-0 from offset 0 "


class Worker:
    """The rust-rdkafka worker of compat-tests/outbox with transactions, restarted as a supervisor would."""

    def __init__(self, case: Case, bootstrap: str) -> None:
        self.case, self.bootstrap = case, bootstrap
        self.start()
        case.checks.append(self.supervise)

    def start(self) -> None:
        settings = f"mode=transactions client=worker group=worker id=w pace=50 source={avro_jobs.TOPIC}".split()
        program = tools.rust(COMPAT / "outbox/rust") / "outbox-worker"
        command = [str(program), f"bootstrap={self.bootstrap}", f"shards={','.join(SHARDS)}", *settings]
        self.process = self.case.spawn("worker", command, stdin=subprocess.PIPE).child
        self.case.wait("the worker to be ready", self.is_ready)
        self.tell(b"go\n")

    def is_ready(self) -> bool:
        return (self.case.home / "worker.log").read_text().endswith("ready\n")

    def tell(self, line: bytes) -> None:
        assert self.process.stdin
        self.process.stdin.write(line)

    def supervise(self) -> None:
        if self.process.poll() is not None:
            self.start()

    def stop(self) -> None:
        self.case.checks.remove(self.supervise)
        self.tell(b"quit\n")
        self.case.wait("the worker to exit", lambda: self.process.poll() is not None)


class Service:
    """The two applications and the producer of their input, on one cluster."""

    def __init__(self, case: Case, bootstrap: str, first: int) -> None:
        self.case, self.first = case, first
        settings = [f"bootstrap.servers={bootstrap}", "state.dir=state", "session.timeout.ms=6000"]
        settings += ["heartbeat.interval.ms=500", "transaction.timeout.ms=60000"]
        self.streams = case.spawn(f"streams-from-{first}", [*java(case, "streams"), "App", *settings])
        case.checks.append(self.streams.check_running)
        self.worker = Worker(case, bootstrap)
        self.reader, self.writer = Reader(case, bootstrap, ["out"]), avro_jobs.JobWriter(case, bootstrap)
        self.feed = Feed(case, RATE, self.write, lambda: len(self.reader.values) + BACKLOG_MAX)

    def write(self, numbers: range) -> None:
        self.writer.write(range(self.first + numbers.start, self.first + numbers.stop))

    def await_progress(self) -> None:
        """Waits until both applications have committed more."""
        numbers = range(self.first + self.feed.count, self.first + self.feed.count + KEYS)
        self.case.wait("new output of Streams", lambda: self.reader.has(numbers))
        log = self.case.home / "worker.log"
        before = log.read_text().count("committed")
        self.case.wait("new output of the worker", lambda: log.read_text().count("committed") > before)

    def stop(self) -> int:
        """Stops the applications before their input, so that some of it is left. Returns the next number."""
        self.case.checks.remove(self.streams.check_running)
        self.streams.child.terminate()
        self.worker.stop()
        self.case.wait("Streams to exit", self.streams.ended)
        time.sleep(0.5)
        return self.stop_input()

    def stop_input(self) -> int:
        self.feed.stop()
        self.case.wait("the input to be acknowledged", lambda: self.writer.producer.flush(0.2) == 0)
        return self.first + int(self.feed.count)


def read_shards(case: Case, bootstrap: str) -> list[bytes]:
    consumer = Consumer({**client_config(bootstrap), "group.id": "checker", "enable.partition.eof": True})
    unfinished = {(topic, partition) for topic in SHARDS for partition in range(PARTITIONS)}
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for topic, partition in unfinished])
    values: list[bytes] = []

    def is_at_end() -> bool:
        while records := consumer.consume(1000, 0):
            values.extend(record.value() or b"" for record in records if not record.error())
            ends = [it for it in records if (error := it.error()) and error.code() == KafkaError._PARTITION_EOF]
            unfinished.difference_update((end.topic(), end.partition()) for end in ends)
        return not unfinished

    case.wait("the end of the shards", is_at_end)
    consumer.close()
    return values


def kill_leaders(case: Case, kafka: Kafka, katomic: Katomic, service: Service) -> None:
    for number in range(1, KILLS + 1):
        leader = katomic.leader()
        leader.kill()
        kafka.stop_leader()
        katomic.leader()
        katomic.start()
        kafka.await_successor()
        kafka.start()
        service.reader.reconnect()
        service.await_progress()
        katomic.await_round()
        say(f"kill {number} of {KILLS}: Katomic's node {leader.id} and Kafka's node {kafka.stopped} are back")


def check_output(case: Case, katomic: Katomic, service: Service) -> int:
    """Returns the number of input records. Each must be in both outputs once."""
    count = service.stop_input()
    case.wait("the last output of Streams", lambda: service.reader.has(range(count - KEYS, count)))
    case.wait("the last output of the worker", lambda: len(read_shards(case, katomic.bootstrap)) >= count)
    service.stop()
    registry = SchemaRegistryClient({"url": katomic.registry})
    jobs = avro_jobs.decode(registry, read_shards(case, katomic.bootstrap))
    differences = compare(read_all(case, katomic.bootstrap, ["out"]), count, True) + compare(jobs, count, False)
    if differences:
        raise Failure(f"of {count} records, {', '.join(differences)}")
    avro_jobs.check_ids(registry)
    return count


def run(case: Case) -> str:
    kafka = Kafka(case, 3).start()
    topics = [NewTopic(name, PARTITIONS, 3) for name in ["in", "out", avro_jobs.TOPIC, *SHARDS]]
    create_topics(case, kafka.bootstrap, [*topics, NewTopic("_schemas", 1, 3, config={"cleanup.policy": "compact"})])
    service = Service(case, kafka.bootstrap, 0)
    avro_jobs.store_schemas(service.writer.producer)
    service.await_progress()
    say("the applications run on Kafka")
    katomic = Katomic(case, kafka.bootstrap)
    katomic.link("create", "--topics", "in|out|jobs|shard-.*|app-.*", "--groups", "app|worker")
    katomic.await_round()
    kill_leaders(case, kafka, katomic, service)
    moved = service.stop()
    stopped = time.monotonic()
    # Streams does not leave its group, so its member stays until its session ends.
    katomic.await_round()
    case.wait("the groups to be empty", lambda: "has members" not in str(katomic.status()["blockers"]))
    took = katomic.promote()
    say(f"promoted in {took:.1f} s, {time.monotonic() - stopped:.1f} s after the clients stopped")
    say(katomic.verify())
    kafka.script("kill")

    service = Service(case, katomic.bootstrap, moved)
    service.await_progress()
    service.streams.forbid("the local store did not fit the mirror", FULL_RESTORE, "TaskCorruptedException")
    first = service.stop()
    say("the applications have gone on; now Streams rebuilds its store from the moved changelog")
    shutil.rmtree(case.home / "state")
    service = Service(case, katomic.bootstrap, first)
    service.await_progress()
    if not service.streams.lines(FULL_RESTORE):
        raise Failure("Streams has not rebuilt its store")
    count = check_output(case, katomic, service)
    return f"{count} records are in both outputs once, {moved} of them from Kafka; promote took {took:.1f} s"
