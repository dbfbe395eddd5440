"""Busy producers of four clients, on default settings, go through the same kills of the leader without an abort."""

import collections
import json
import random
import statistics
import subprocess
import time

from brokers import Katomic, create_topics
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import COMPAT, Cluster, say, tools
from harness.kafka import Kafka
from harness.plugin import stage
from pytest import mark
from records import PARTITIONS, client_config, compare, read_all

HERE = COMPAT / "standby"
# The modules that require franz-go 1.22.3 and the latest release.
OLD_FRANZ_GO, NEW_FRANZ_GO = COMPAT / "go/franz-go", COMPAT / "fan-out/go"


def java(version):
    jars = tools.class_path(COMPAT / "java/kafka-clients", HERE / "Steady.java", profile=version)
    return [*tools.JVM, "-cp", jars, "Steady"]


COMMANDS = {
    "java-4": lambda: java("4.4"),
    "java-3": lambda: java("3.7"),
    "librdkafka": lambda: [tools.python(), HERE / "steady.py"],
    "franz-go": lambda: [tools.go(OLD_FRANZ_GO, "./steady", NEW_FRANZ_GO)],
}
STAGES = [
    stage("standby", COMMANDS, marks=[mark.extended], kills=(10, 2)),
    stage("standby-long", COMMANDS, marks=[mark.full], kills=(100, 2)),
]


class Producer:
    """A process that prints what steady.py does."""

    def __init__(self, case, name, command):
        self.name, self.process = name, case.spawn(name, command)
        self.log, self.rest = case.enter_context(self.process.log.open()), ""
        # When each committed transaction began and ended, in seconds.
        self.commits, self.aborts = [], []

    def follow(self):
        *lines, self.rest = (self.rest + self.log.read()).split("\n")
        self.aborts += [line for line in lines if line.startswith("aborted ")]
        self.commits += [[int(it) / 1000 for it in line.split()[2:]] for line in lines if line.startswith("committed ")]

    def check(self):
        self.follow()
        assert not self.aborts, f"{self.name}: {self.aborts[0]}"

    def commits_since(self, moment):
        """Returns the ends of the transactions that began after a moment."""
        self.check()
        self.process.check_running()
        return [ended for began, ended in self.commits if began > moment]


def await_commits(case, producers, moment, count=1):
    case.wait("commits of all clients", lambda: all(len(it.commits_since(moment)) >= count for it in producers), 0.05)


def await_busy(case, cluster, producers):
    """Returns the clients whose last commit came from memory. On a slow machine, not all are busy at once."""
    for _ in range(5):
        await_commits(case, producers, time.time(), 5)
        rows = {it.name: json.loads(cluster.cli("txn", "describe", it.name, "--json"))[0] for it in producers}
        busy = [name for name, row in rows.items() if not row.get("logged")]
        if len(busy) == len(producers):
            break
    return busy


def check_stored(case, bootstrap, producer):
    assert producer.process.child.wait(case.patience) == 0, producer.process.output()[-1500:]
    producer.check()
    count = len(producer.commits)
    assert compare(read_all(case, bootstrap, [producer.name]), 2 * count, counted=False) == [], producer.name
    if producer.name != "franz-go":
        group = Consumer({**client_config(bootstrap), "group.id": producer.name})
        case.callback(group.close)
        assert group.committed([TopicPartition(producer.name, 0)], case.patience)[0].offset == count - count % 2 - 1


@mark.needs("java", "go")
@mark.parametrize("clients", STAGES)
def test_a_kill_of_the_leader_aborts_no_transaction(clients, case, size):
    commands = {name: command() for name, command in clients.items()}
    cluster, stop = Cluster(case).start(), case.home / "stop"
    create_topics(case, cluster.bootstrap, [NewTopic(name, PARTITIONS) for name in commands])
    producers = [Producer(case, name, [*words, cluster.bootstrap, name, stop]) for name, words in commands.items()]
    in_memory, pauses, recovered = collections.Counter(), collections.defaultdict(list), 0
    for number in range(size.kills):
        cluster.await_standby()
        in_memory.update(await_busy(case, cluster, producers))
        leader = cluster.await_standby()
        # So that the kill meets another step of the transactions each time.
        time.sleep(random.uniform(0, 0.1))
        leader.kill()
        killed = time.time()
        await_commits(case, producers, killed)
        for it in producers:
            pauses[it.name].append(it.commits_since(killed)[0] - killed)
        successor = cluster.leader()
        assert successor.metric("katomic_txn_lost_total") == 0
        recovered += successor.metric("katomic_txn_recovered_total")
        cluster.start()
        say(f"kill {number + 1} of {size.kills}: {recovered:.0f} transactions recovered so far")
    stop.touch()
    for it in producers:
        check_stored(case, cluster.bootstrap, it)
        pause = f"median {statistics.median(pauses[it.name]):.2f} s, longest {max(pauses[it.name]):.2f} s"
        counts = f"{len(it.commits)} transactions stored once, none aborted, in memory at {in_memory[it.name]} kills"
        say(f"{it.name}: {counts}; from a kill to a new commit: {pause}")
    # Logged transactions would pass without a standby.
    assert all(2 * in_memory[name] >= size.kills for name in commands), in_memory
    assert 2 * recovered >= size.kills


@mark.stage("franz-go-dials")
@mark.full
@mark.needs("java", "go")
@mark.parametrize("kind", [Katomic, Kafka])
def test_franz_go_before_1_22_5_can_give_up_a_commit_after_dialling_a_dead_node(kind, case):
    programs = {"old": tools.go(OLD_FRANZ_GO, "./crowd"), "new": tools.go(OLD_FRANZ_GO, "./crowd", NEW_FRANZ_GO)}
    broker, count = kind(case, 3, [], relayed=False), 480
    broker.start()
    create_topics(case, broker.bootstrap, [NewTopic("crowd", 1)])
    old, new = (
        case.spawn(name, [program, broker.bootstrap, "crowd", name, count], stdin=subprocess.PIPE)
        for name, program in programs.items()
    )
    case.wait("the transactions to open", lambda: all(it.check_running() or it.lines("open") for it in (old, new)))
    broker.stop_leader(planned=False)
    for it in old, new:
        it.child.stdin.close()
    assert [it.child.wait(120) for it in (old, new)] == [0, 0]
    gave_up = len(old.lines("unable to dial"))
    say(f"of {count} commits, 1.22.3 gave up {gave_up}, and the latest release {len(new.lines('failed'))}")
    assert 0 < gave_up == count - len(old.lines("committed"))
    assert len(new.lines("committed")) == count
