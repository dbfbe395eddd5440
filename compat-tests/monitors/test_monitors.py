"""Real programs that read `__consumer_offsets`."""

import json
import socket

from confluent_kafka import Consumer, TopicPartition
from harness import COMPAT, HOST, Cluster, Failure, Node, expect, page, run, shell, tools, until
from harness.kafka import Kafka
from pytest import mark, param

pytestmark = [mark.stage("offsets-topic"), mark.extended]

# With this root path, Burrow runs without a response from ZooKeeper, which only its notifiers need.
# It asks a dead broker for end offsets until its next topic refresh, which by default comes once a minute.
BURROW = """
[zookeeper]
servers = ["{host}:{zookeeper}"]
root-path = "/"
[logging]
level = "debug"
[httpserver.test]
address = "{http}"
[client-profile.test]
kafka-version = "2.1.0"
[cluster.test]
topic-refresh = 5
class-name = "kafka"
client-profile = "test"
servers = {servers}
[consumer.test]
class-name = "kafka"
client-profile = "test"
cluster = "test"
servers = {servers}
"""


def start_burrow(case, cluster):
    """Returns the process, and the address of its HTTP API."""
    unpack = 'mkdir "$0" && cd "$0" && apt-get download -q burrow && dpkg -x ./*.deb .'
    program = tools.cached("burrow", unpack, lambda to: run("bash", "-ec", unpack, to)) / "usr/bin/Burrow"
    zookeeper = case.enter_context(socket.socket())
    zookeeper.bind((HOST, 0))
    http, servers = f"{HOST}:{case.ports()[0]}", json.dumps([node.kafka for node in cluster.nodes])
    settings = BURROW.format(host=HOST, zookeeper=zookeeper.getsockname()[1], http=http, servers=servers)
    (case.home / "burrow.toml").write_text(settings)
    burrow = case.spawn("burrow", [program, "--config-dir", case.home])
    case.checks.append(burrow.check_running)
    return burrow, http


@mark.needs("apt-get", "dpkg")
def test_burrow_shows_lag_and_owners_through_a_crash_of_the_leader(case):
    cluster, members = Cluster(case).start(), {}
    cluster.cli("topic", "create", "orders")
    cluster.cli("topic", "produce", "orders", stdin="order\n" * 10)
    case.wait("the feature level", lambda: all(node.metric("katomic_feature_level") >= 4 for node in cluster.nodes))
    burrow, http = start_burrow(case, cluster)

    def get(path):
        return json.loads(page(http, f"/v3/kafka/test/{path}") or "{}")

    def shown(group):
        partitions = get(f"consumer/{group}").get("topics", {}).get("orders", [])
        return [(it["client_id"], it["current-lag"]) for it in partitions]

    def commit(offset):
        for member in members.values():
            case.wait("an assignment", lambda member=member: (member.poll(0.2), member.assignment())[1])
            member.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)

    def await_lag(lag):
        def is_shown():
            expect("owners and lags", [shown(name) for name in members], [[(name, lag)] for name in members])
            return True

        until(f"a lag of {lag}", is_shown, case.patience, 1, ignore=(Failure,))

    # Burrow drops the commits for a topic whose end it does not know yet.
    case.wait("Burrow to know the topic", lambda: get("topic/orders").get("offsets") == [10])
    for protocol in ("classic", "consumer"):
        own = dict.fromkeys(["group.id", "client.id", "group.protocol"], protocol)
        members[protocol] = Consumer({"bootstrap.servers": cluster.bootstrap, "enable.auto.commit": False, **own})
        case.callback(members[protocol].close)
        members[protocol].subscribe(["orders"])
    commit(3)
    # Burrow forgets the owners of a group that it is asked about before it has stored a commit.
    case.wait("Burrow to store the commits", lambda: len(burrow.lines("StorageSetConsumerOffset")) >= len(members))
    await_lag(7)
    commit(4)
    cluster.leader().kill()
    await_lag(6)
    cluster.cli("topic", "produce", "orders", stdin="order\n" * 10)
    commit(9)
    await_lag(11)
    burrow.forbid("Burrow cannot read a record", "failed to decode")


@mark.needs("java")
def test_kafkas_console_consumer_formats_offsets_and_members_and_commits_its_position(case):
    node = Node(case).start()
    node.cli("topic", "create", "orders")
    node.cli("topic", "produce", "orders", stdin="order\n" * 3)
    node.cli("topic", "consume", "orders", "--group", "shop", "--count", 2)
    java, package = [*tools.JVM, "-cp", tools.class_path(COMPAT / "tools/kafka-cli")], "org.apache.kafka.tools.consumer"

    def read(formatter, *awaited):
        flags = f"--bootstrap-server {node.kafka} --topic __consumer_offsets --from-beginning --group {formatter}"
        command = [*java, f"{package}.ConsoleConsumer", *flags.split(), "--formatter", f"{package}.{formatter}"]
        consumer = case.spawn(formatter, command)
        case.wait(f"{awaited}", lambda: consumer.check_running() or all(it in consumer.output() for it in awaited))
        consumer.kill()

    commit = '"group":"shop","topic":"orders","partition":0}},"value":{"version":3,"data":{"offset":2,'
    read("OffsetsMessageFormatter", commit, '"group":"OffsetsMessageFormatter","topic":"__consumer_offsets"')
    read("GroupMetadataMessageFormatter", '"protocol":"range"', '"clientId":"console-consumer"')


@mark.needs("java", "node")
@mark.parametrize("broker", ["katomic", param("kafka", marks=mark.long)])
def test_a_pattern_includes_the_topic_as_on_kafka_unless_the_broker_matches_it(case, broker):
    bootstrap = Kafka(case, 1).start().bootstrap if broker == "kafka" else Node(case).start().kafka
    run(case.binary, "topic", "create", "orders", "--bootstrap", bootstrap)

    def is_included(protocol, subscription="^.*"):
        own = {"group.id": protocol + subscription, "group.protocol": protocol}
        member = Consumer({"bootstrap.servers": bootstrap, **own})
        case.callback(member.close)
        case.wait("the topic", lambda: "orders" in member.list_topics(timeout=30).topics)
        member.subscribe([subscription])
        case.wait("an assignment", lambda: (member.poll(0.2), member.assignment())[1])
        return "__consumer_offsets" in {it.topic for it in member.assignment()}

    # Kafka creates the topic for its first group.
    assert not is_included("classic", "^[^_].*")
    assert is_included("classic")
    assert "__consumer_offsets" in run(*tools.kafkajs(), COMPAT / "monitors/pattern.js", bootstrap).split()
    assert is_included("consumer") == (broker == "kafka")


@mark.needs("go")
@mark.xdist_group("upstream")
def test_franz_gos_own_tests_of_the_internal_topic(binary):
    tests = "^(TestConsumeRegex|TestConsumeRegexShareSkipsInternal|Test848RegexBrokerResolves)$"
    shell("compat-tests/run.sh upstream/franz-go", KATOMIC_BIN=binary, CASE=tests)
