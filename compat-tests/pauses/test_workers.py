"""librdkafka workers go on after each fault, although `send_offsets_to_transaction` can hang (its issue 5511)."""

import itertools
import random
import sys
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from harness import Cluster, Failure, addresses, expect, say
from pytest import mark, param
from workers import has_output

pytestmark = mark.alone
SHORT = mark.stage(
    "workers",
    kills=2,
    stops=1,
    others=1,
    debug="",
    shows="Eight librdkafka workers that send offsets without a flush pause for at most 10 s after a kill or a stop, "
    "also on one node and behind a proxy. Each output is stored once.",
)
LONG = mark.stage(
    "workers-long",
    kills=(200, 2),
    stops=(50, 1),
    others=(10, 1),
    debug="",
    shows="The same in 200 kills and 50 planned stops of the leader.",
)
tiers = mark.parametrize("tier", [param("few", marks=[SHORT, mark.extended]), param("many", marks=[LONG, mark.full])])
WORKERS, PAUSE_MAX = 8, 10
# More inputs than a worker takes during one fault.
AHEAD = 3000
# librdkafka fails a TxnOffsetCommit that is queued for a broker when it drops that broker.
CLIENTS_OWN = "_DESTROY_BROKER"
ADD_OFFSETS = r'redpanda_kafka_handler_latency_seconds_count\{handler="add_offsets_to_txn"\}'


class Load:
    """The workers, their inputs, and what they have reported."""

    def __init__(self, case, cluster, debug, balancer=None):
        self.case, self.cluster = case, cluster
        for topic, partitions in ("inputs", WORKERS), ("outputs", 2):
            cluster.cli("topic", "create", topic, "--partitions", partitions)
        self.fed, self.done = [0] * WORKERS, [0] * WORKERS
        self.aborts, self.pauses, self.longest = Counter(), [], 0.0
        self.feed()
        path = case.home / "reports"
        command = [sys.executable, Path(__file__).with_name("workers.py"), balancer or cluster.bootstrap, WORKERS]
        with path.open("wb") as out:
            self.process = case.spawn("workers", command + [f"debug={debug}"] * bool(debug), stdout=out)
        self.reports, self.unread = case.enter_context(path.open()), ""
        # When each worker last committed, and when it began that record.
        self.ended, self.began = [time.monotonic()] * WORKERS, [0.0] * WORKERS
        case.checks += [self.process.check_running, self.read]
        self.await_progress()

    def feed(self):
        if all(fed - done > AHEAD for fed, done in zip(self.fed, self.done, strict=True)):
            return
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True})
        for worker in range(WORKERS):
            for _ in range(self.fed[worker], self.done[worker] + 2 * AHEAD):
                producer.produce("inputs", b"", partition=worker)
            self.fed[worker] = self.done[worker] + 2 * AHEAD
        expect("the unsent inputs", producer.flush(30), 0)

    def read(self):
        *lines, self.unread = (self.unread + self.reports.read()).split("\n")
        for line in lines:
            number, event, at, *words = line.split()
            worker = int(number)
            if event == "abort":
                self.aborts[words[0]] += 1
            elif event == "commit":
                expect(f"the next input of worker {worker}", int(words[0]), self.done[worker])
                self.done[worker] += 1
                self.ended[worker], self.began[worker] = float(at), float(at) - float(words[1])
                self.longest = max(self.longest, float(words[1]))
            else:
                raise Failure(f"worker {line}")
        # Three times the bound tells a hang from a long pause.
        if hanging := [it for it in range(WORKERS) if time.monotonic() - self.ended[it] > 3 * PAUSE_MAX]:
            raise Failure(f"the workers {hanging} have paused for over {3 * PAUSE_MAX} s")

    def await_progress(self):
        """Waits until each worker has begun and committed a record."""
        since = time.monotonic()
        self.case.wait("the workers", lambda: min(self.began) > since, 0.05)

    def endure(self, faults):
        for number, fault in enumerate(faults, 1):
            self.feed()
            self.longest = 0.0
            fault(self)
            self.await_progress()
            self.pauses.append(self.longest)
            say(f"{number}/{len(faults)} {fault.__name__}: paused for {self.longest:.1f} s; aborts {dict(self.aborts)}")
        self.process.kill()
        self.read()
        self.case.checks[-2:] = []
        self.check_outputs()
        expect(f"the pauses over {PAUSE_MAX} s", [round(it, 1) for it in self.pauses if it > PAUSE_MAX], [])

    def check_outputs(self):
        client = {"bootstrap.servers": self.cluster.bootstrap, "enable.partition.eof": True}
        wanted = Counter()
        for worker in range(WORKERS):
            # This ends the transaction that the killed worker has left open.
            Producer(
                {"bootstrap.servers": self.cluster.bootstrap, "transactional.id": f"worker-{worker}"}
            ).init_transactions(30)
            group = Consumer(client | {"group.id": f"worker-{worker}"})
            offset = group.committed([TopicPartition("inputs", worker)], 30)[0].offset
            group.close()
            assert offset - self.done[worker] in (0, 1), f"worker {worker} reported {self.done[worker]}, not {offset}"
            wanted.update(f"{worker} {it}".encode() for it in range(offset) if has_output(worker, it))
        reader, stored, ends = Consumer(client | {"group.id": "reader"}), Counter(), 0
        self.case.callback(reader.close)
        reader.assign([TopicPartition("outputs", partition, 0) for partition in range(2)])
        while ends < 2:
            for record in self.case.wait("the outputs", lambda: reader.consume(10_000, 0.1), 0):
                if record.error():
                    expect("the reader's error", record.error().code(), KafkaError._PARTITION_EOF)
                    ends += 1
                else:
                    stored[record.value()] += 1
        expect("the missing and the surplus outputs", (wanted - stored, stored - wanted), ({}, {}))
        say(f"{stored.total()} outputs are stored once; the longest pause was {max(self.pauses):.1f} s")


def stop(node):
    expect("the exit code", node.stop(), 0)


def replace_leader(load, end):
    end(load.cluster.await_standby())
    # A node that stays down leaves the clients' list of brokers.
    if random.random() < 0.5:
        load.await_progress()
    load.cluster.start()


def leader_killed(load):
    replace_leader(load, lambda node: node.kill())


def leader_stopped(load):
    replace_leader(load, stop)


def killed(load):
    load.cluster.kill()
    load.cluster.start()


def killed_and_stopped_again(load):
    """The second stop comes before the node wakes a worker whose AddOffsetsToTxn it has answered."""
    killed(load)
    node = load.cluster.nodes[0]
    load.case.wait("AddOffsetsToTxn", lambda: node.metric(ADD_OFFSETS), 0.02)
    time.sleep(random.uniform(0.5, 1))
    stop(node)
    load.cluster.start()


def rest(load):
    """librdkafka doubles its wait before a reconnect, up to 10 s, until it has made none for 10 s."""
    time.sleep(15)


def shuffled(*counted):
    faults = list(itertools.chain.from_iterable([fault] * count for fault, count in counted))
    return random.sample(faults, len(faults))


@tiers
def test_three_nodes(tier, size, case):
    load = Load(case, Cluster(case).start(), size.debug)
    load.endure(shuffled((leader_killed, size.kills), (leader_stopped, size.stops)))
    expect("the aborts", set(load.aborts) - {CLIENTS_OWN}, set())


@tiers
def test_three_proxies(tier, size, case):
    cluster = Cluster(case, settings=["katomic.proxy=true"])
    balancer, *behind = addresses(case.ports(4)).split(",")
    for node, address in zip(cluster.nodes, behind, strict=True):
        node.listeners = f"nodes://{node.kafka},clients://{address}"
        node.flags = ["--advertise-kafka-addr", f"nodes://{node.kafka},clients://{balancer}"]
    case.spawn("balancer", [sys.executable, Path(__file__).with_name("balancer.py"), balancer, *behind])
    load = Load(case, cluster.start(), size.debug, balancer)
    load.endure(shuffled((leader_killed, size.others), (leader_stopped, size.others)))
    expect("the aborts", set(load.aborts) - {CLIENTS_OWN}, set())


@tiers
def test_one_node(tier, size, case):
    """Its kill may abort a transaction, or fence a producer."""
    load = Load(case, Cluster(case, 1).start(), size.debug)
    load.endure(([rest, killed_and_stopped_again, killed] * size.others)[1:])
