"""Real clients on default settings miss the response to a commit, and then cannot resolve the nodes' names."""

import json
import os
import socket
import time

from brokers import create_topics
from confluent_kafka.cimpl import NewTopic
from harness import HOST, Cluster, addresses, run, say
from harness.plugin import stage
from pytest import mark
from records import PARTITIONS
from resuming_workers import HERE, Worker, await_new_commits, java, librdkafka

END_TXN, SPARE_ROUNDS = 26, 5
# By worker: its default client id, and what it prints when a name does not resolve.
CLIENTS = {
    "librdkafka": ("rdkafka", "Failed to resolve"),
    "java-4": ("producer-java-4", "UnknownHostException"),
    "java-3": ("producer-java-3", "UnknownHostException"),
}
STAGES = [
    stage("lost-responses", marks=[mark.extended], rounds=1),
    stage("lost-responses-long", marks=[mark.full], rounds=(10, 1)),
]


class Site:
    """Three nodes, which the workers reach by name and through a relay. The test uses their first listeners."""

    def __init__(self, case):
        self.case, self.cluster, self.hosts = case, Cluster(case), case.home / "hosts"
        self.names = {node: f"node-{node.id}.katomic.invalid" for node in self.cluster.nodes}
        outer, relayed = case.ports(3), case.ports(3)
        for (node, name), port, door in zip(self.names.items(), outer, relayed, strict=True):
            node.listeners = f"inner://{node.kafka},outer://{HOST}:{port}"
            node.flags = ["--advertise-kafka-addr", f"inner://{node.kafka},outer://{name}:{door}"]
        self.bootstrap = ",".join(f"{name}:{door}" for name, door in zip(self.names.values(), relayed, strict=True))
        self.resolve(self.cluster.nodes)
        self.cluster.start()
        control = socket.create_connection((HOST, case.relay(addresses(relayed), addresses(outer))))
        self.control = case.enter_context(case.enter_context(control).makefile("rw"))

    def resolve(self, nodes):
        """Only the names of these nodes resolve from now on."""
        self.hosts.with_suffix(".new").write_text("".join(f"{HOST} {self.names[node]}\n" for node in nodes))
        self.hosts.with_suffix(".new").rename(self.hosts)

    def relay(self, *words):
        print(*words, file=self.control, flush=True)
        status, *values = self.control.readline().split()
        assert status == "ok", f"the relay answers {words} with {status} {values}"
        return values

    def start_workers(self):
        library = self.case.home / "hosts_file.so"
        run("cc", "-std=gnu23", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, HERE / "hosts_file.c", "-ldl")
        preloaded = os.environ | {"LD_PRELOAD": str(library), "HOSTS_FILE": str(self.hosts)}
        # The JVM would remember an address for 30 s, and a failure for 10.
        options = f"-Djdk.net.hosts.file={self.hosts}", "-Dsun.net.inetaddr.ttl=0", "-Dsun.net.inetaddr.negative.ttl=0"
        create_topics(self.case, self.cluster.bootstrap, [NewTopic(name, PARTITIONS) for name in CLIENTS])
        return [
            Worker(self.case, "librdkafka", librdkafka(), self.bootstrap, env=preloaded),
            Worker(self.case, "java-4", java("4.4", *options), self.bootstrap),
            Worker(self.case, "java-3", java("3.7", *options), self.bootstrap),
        ]

    def is_in_memory(self, worker):
        return not json.loads(self.cluster.cli("txn", "describe", worker.name, "--json"))[0].get("logged")

    def hold_commit(self, worker):
        """Holds back the response to a commit from memory, and returns the relay's rule."""

        def held():
            await_new_commits(self.case, [worker], 5)
            (rule,) = self.relay("arm hold response", END_TXN, 1, CLIENTS[worker.name][0])
            self.relay("wait", rule, self.case.patience)
            if self.is_in_memory(worker):
                return rule
            self.relay("release", rule)
            return None

        rule = self.case.wait(f"{worker.name} to be busy", held)
        assert worker.committed_offset(self.cluster.bootstrap) == worker.follow().next + 1, "it has not committed"
        return rule


def failed_lookups(worker):
    return len(worker.process.lines(CLIENTS[worker.name][1]))


def lose_responses(site, workers, kills):
    """Kills so many nodes, the leader among them, behind a commit of each worker. Returns librdkafka's errors."""
    case, cluster = site.case, site.cluster
    leader = cluster.await_standby()
    victims = [leader, *(node for node in cluster.nodes if node is not leader)][:kills]
    rules = [site.hold_commit(it) for it in workers]
    # Without a majority, Java may wait for a coordinator on a connection that it has, and look up no name.
    lookups, errors = {it: failed_lookups(it) for it in workers[: 1 if kills > 1 else None]}, len(workers[0].errors)
    site.resolve([node for node in cluster.nodes if node not in victims])
    # librdkafka remembers an address for a second.
    time.sleep(1)
    cluster.kill(victims)
    for rule in rules:
        site.relay("cut", rule)
    case.wait("failed lookups", lambda: all(failed_lookups(it) > n for it, n in lookups.items()))
    if kills == 1:
        # Otherwise the old leader could lead again.
        cluster.leader()
    cluster.start()
    site.resolve(cluster.nodes)
    await_new_commits(case, workers)
    return workers[0].errors[errors:]


def has_met_the_schedule(errors, kills):
    """While a node still names the dead coordinator, librdkafka aborts. Without any node, it repeats the commit."""
    if kills == 3:
        return any(line.startswith("fatal") for line in errors)
    return any(line.startswith("abortable") and "EndTxn commit failed: Local: Host resol" in line for line in errors)


@mark.needs("java")
@mark.parametrize("kills", [1, 2, 3], ids=["leader", "two", "all"])
@mark.parametrize((), STAGES)
def test_a_commit_whose_response_was_lost_is_stored_once(kills, case, size):
    site = Site(case)
    workers, met = site.start_workers(), 0
    # What librdkafka does depends on timing, so a round may not count.
    for number in range(3 * size.rounds + SPARE_ROUNDS):
        errors = lose_responses(site, workers, kills)
        met += has_met_the_schedule(errors, kills)
        told = [line for line in errors if not line.startswith("retriable")]
        say(f"round {number + 1}: {met} of {size.rounds} have met the schedule; librdkafka's errors: {told}")
        if met == size.rounds:
            break
    for it in workers:
        say(it.check_stored_once(site.cluster.bootstrap))
    assert met == size.rounds, "librdkafka neither aborted nor was fenced"
    # Java repeats the commit until a node answers. A double fault may abort its next transaction.
    allowed = ("abortable",) if kills > 1 else ()
    assert [line for it in workers[1:] for line in it.errors if not line.startswith(allowed)] == []
