"""Measures share groups against Kafka on one partition, in paired rounds, and the memory of a long backlog."""

import itertools
import json
import subprocess
from functools import partial

import warmup
from confluent_kafka import ShareConsumer
from harness import HTTP, Cluster, Node, addresses, run, say
from harness.kafka import LAUNCHER
from harness.measuring import paired, show
from harness.processes import cpu_seconds, memory_mib
from job_clients import ATOMIC, EARLIEST, configure, fill, program
from pytest import mark

pytestmark = [mark.full, mark.profile("release")]
# Each turn has a new group, which Kafka assigns its partition with a later heartbeat.
QUICK_JOIN = ["group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500"]
# With the most locks that Kafka allows a group, four whole fetches never wait for each other.
LOCKS = {"share.partition.max.record.locks": "4000"}
# The title, the figure, the topic, and the program's flags. The most requests come first, to warm Kafka up.
WORKLOADS = [
    ("32 workers, one record", "per s", "singles", "-workers 32"),
    ("32 workers, with an output", "per s", "singles", "-workers 32 -output outputs"),
    ("1 worker, one record", "p50 ms", "singles", "-workers 1"),
    ("4 workers, 500 records a fetch", "per s", "batches", "-workers 4 -per-fetch 500"),
]
GROUPS = (f"turn-{number}" for number in itertools.count())


def turn(case, bootstrap, pids, flags, seconds):
    configure(bootstrap, group := next(GROUPS), EARLIEST | LOCKS | (ATOMIC if "-http" in flags else {}))
    command = [program(), "-brokers", bootstrap, "-group", group, "-seconds", seconds, *flags, "measure"]
    workers = case.spawn("workers", ["timeout", 120, *command], stdout=subprocess.PIPE)
    assert workers.child.stdout.readline(), workers.output()
    before, line = sum(map(cpu_seconds, pids)), workers.child.stdout.readline()
    spent = sum(map(cpu_seconds, pids)) - before
    assert workers.child.wait() == 0, workers.output()
    figures = json.loads(line)
    return {"server CPU µs": 1e6 * spent / figures.pop("records"), **figures}


def start_kafka(case, nodes):
    ports, data = case.ports(nodes), case.home / "kafka"
    case.callback(run, LAUNCHER / "down", "--data", data)
    flags = [word for setting in QUICK_JOIN for word in ("--set", setting)] + ["--single"] * (nodes == 1)
    run(LAUNCHER / "up", "--data", data, "--port", ports[0], *flags)
    return addresses(ports), [int(file.read_text()) for file in data.glob("node-*/pid")]


@mark.stage("bench-queues", nodes=(3, 1), rounds=(5, 1), seconds=(4.0, 0.5), windows=(10, 0), thousands=(300, 30))
@mark.needs("go", "java")
def test_speed_against_kafka(case, size):
    cluster, kafka = Cluster(case, size.nodes, [HTTP, *QUICK_JOIN]).start(), start_kafka(case, size.nodes)
    katomic = cluster.bootstrap, [node.pid for node in cluster.nodes]
    counts = {"batches": 1000 * size.thousands, "singles": 50 * size.thousands, "outputs": 0}
    for (bootstrap, _), (topic, count) in itertools.product((katomic, kafka), counts.items()):
        say(f"writing {count} records to {topic} at {bootstrap}")
        run(case.binary, "topic", "create", topic, "--partitions", 1, "--bootstrap", bootstrap)
        fill(bootstrap, topic, count, b"x" * 1024, 100 if topic == "batches" else 1)
    for title, figure, topic, words in WORKLOADS:
        flags, readings = [*words.split(), "-topic", topic, "-records", counts[topic] * 4 // 5], []
        while len(readings) < size.windows and not warmup.is_warm(readings):
            readings.append(turn(case, *kafka, flags, 12)["per s"])
            say(f"{title}: warming Kafka up, window {len(readings)}: {readings[-1]:,.0f} a second")
        own = flags + ["-http", cluster.leader().http] * ("-output" in flags)
        sides = {"Katomic": partial(turn, case, *katomic, own, size.seconds / 2)}
        rounds = paired(title, size.rounds, sides | {"Kafka": partial(turn, case, *kafka, flags, size.seconds)})
        assert show(f"{figure}, Katomic ÷ Kafka", (it["Katomic"][figure] / it["Kafka"][figure] for it in rounds)) > 0


@mark.stage("queue-memory", records=(10_000_000, 200_000))
def test_a_long_backlog_takes_no_more_memory_than_a_short_one(case, size):
    def with_backlog(records):
        node = Node(case, name=f"backlog-{records}").start()
        node.cli("topic", "create", "jobs")
        fill(node.kafka, "jobs", records, b"job", 500)
        configure(node.kafka, "workers", EARLIEST)
        before = memory_mib(node.pid, "RssAnon")
        with ShareConsumer({"bootstrap.servers": node.kafka, "group.id": "workers"}) as worker:
            worker.subscribe(["jobs"])
            case.wait("the first records", lambda: worker.poll(1))
            assert node.metric(r"katomic_share_lag\{.*\}") == records
            grown = memory_mib(node.pid, "RssAnon") - before
            counted = node.metric(r'katomic_share_memory_bytes\{part="state"\}')
        say(f"{records} records: the queue counts {counted:.0f} bytes, and the process has grown by {grown:.1f} MiB")
        return counted, grown

    short, long = with_backlog(1000), with_backlog(size.records)
    assert long[0] == short[0] > 0
    # The allocator takes memory in large steps. One byte for each record would be more than this.
    assert long[1] < short[1] + 8
