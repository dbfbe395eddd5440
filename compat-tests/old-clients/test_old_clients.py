"""Clients that send request versions from before Kafka 4, on their defaults, through a crash of the leader."""

import json
import subprocess
from pathlib import Path

from harness import HOST, Cluster, Node, addresses, page, run, tools
from harness.plugin import RELEASES
from pytest import fixture, mark, param

HERE = Path(__file__).parent
GO = [mark.stage("old-clients"), mark.extended, mark.needs("go")]
SARAMA, WATERMILL, KAFKA_GO = (param(name, marks=GO) for name in ("sarama", "watermill", "kafka-go"))
RUBY = param("ruby", marks=[mark.stage("ruby-kafka"), mark.full, mark.needs("ruby-kafka")])
BEFORE, AFTER = ([f"{word}-{number}" for number in range(3)] for word in ("before", "after"))


def command(client):
    return ["ruby", HERE / "client.rb"] if client == "ruby" else [tools.go(HERE), client]


@fixture
def cluster(case):
    case.patience = 120
    cluster = Cluster(case).start()
    cluster.cli("topic", "create", "t")
    return cluster


def stored(broker):
    return broker.cli("topic", "consume", "t").split()


def printed(process, word):
    process.check_running()
    return [line.split()[1] for line in process.output().splitlines() if line.startswith(f"{word} ")]


def assert_nothing_refused(nodes):
    for node in nodes:
        node.process.forbid("a request was refused", "unsupported request", "malformed", "message set refused")


@mark.parametrize("client", [SARAMA, WATERMILL, KAFKA_GO, RUBY])
def test_a_group_goes_on_from_its_commits_after_a_crash(client, case, cluster):
    producer = case.spawn("producer", [*command(client), "produce", cluster.bootstrap, "t"], stdin=subprocess.PIPE)
    consumer = case.spawn("consumer", [*command(client), "consume", cluster.bootstrap, "t"])

    def send(values):
        producer.child.stdin.write("".join(f"{value}\n" for value in values).encode())

    def is_committed():
        assert_nothing_refused(cluster.nodes)
        return [row["lag"] for row in json.loads(cluster.cli("group", "describe", "t", "--json"))] == [0]

    def pass_through(values):
        send(values)
        case.wait("the acknowledgements", lambda: values[-1] in printed(producer, "sent"))
        case.wait("the records", lambda: set(values) <= set(printed(consumer, "got")))
        case.wait("the commit", is_committed, 1)

    # A new group of sarama begins at the end of the topic.
    case.wait("the consumer to read", lambda: printed(consumer, "got") or send(["probe"]), 1)
    pass_through(BEFORE)
    cluster.leader().kill()
    pass_through(AFTER)
    assert [value for value in printed(consumer, "got") if value in BEFORE] == BEFORE
    assert set(stored(cluster)) == {"probe", *BEFORE, *AFTER}


@mark.parametrize("client", [SARAMA, KAFKA_GO, RUBY])
def test_a_topic_is_created_described_and_deleted(client, case):
    node = Node(case).start()
    assert run(*command(client), "admin", node.kafka, "scratch").split() == ["2", "3600000"]
    assert "scratch" not in node.cli("topic", "list")
    assert_nothing_refused([node])


def assert_formats_are_stored(client, node):
    node.cli("topic", "create", "t")
    assert run(*command(client), "formats", node.kafka, "t").split() == [str(end) for end in range(2, 15, 2)]
    assert stored(node) == [codec for codec in ["none", "gzip", "snappy"] * 2 + ["lz4"] for _ in range(2)]


@mark.parametrize("client", [SARAMA])
def test_both_old_formats_are_stored_with_every_codec(client, case):
    assert_formats_are_stored(client, Node(case).start())


# Version 0.3.0 is the last one that does not serve these versions itself.
@mark.stage("upgrade")
@mark.full
@mark.needs("go")
@mark.parametrize("old", [param("e1cf40b1", marks=mark.long), RELEASES[-1]], indirect=True)
def test_a_new_proxy_serves_old_versions_under_a_leader_of_an_earlier_release(old, case):
    cluster = Cluster(case, settings=["katomic.proxy=true"])
    for node in cluster.nodes[1:]:
        node.program = [old]
    cluster.start().transfer(cluster.nodes[1])
    for client in "sarama", "kafka-go":
        assert run(*command(client), "admin", cluster.nodes[0].kafka, client).split() == ["2", "3600000"]
    assert_formats_are_stored("sarama", cluster.nodes[0])
    assert cluster.leader().program == [old]


@mark.stage("old-clients")
@mark.extended
@mark.needs("lua-resty-kafka")
def test_nginx_stores_its_records_through_a_crash(case, cluster):
    listen, config = addresses(case.ports()), case.home / "nginx.conf"
    brokers = ", ".join(f'{{ host = "{HOST}", port = {node.kafka.split(":")[1]} }}' for node in cluster.nodes)
    config.write_text((HERE / "nginx.conf").read_text().replace("@LISTEN", listen).replace("@BROKERS", brokers))
    nginx = case.spawn("nginx", ["/usr/sbin/nginx", "-p", case.home, "-c", config, "-e", "stderr"])
    case.checks.append(nginx.check_running)
    for value in BEFORE + AFTER:
        if value == AFTER[0]:
            cluster.leader().kill()
        case.wait(f"nginx to send {value}", lambda value=value: page(listen, f"/{value}"), 0.5)
    # Without idempotence, a retry may store a record twice.
    assert list(dict.fromkeys(stored(cluster))) == BEFORE + AFTER
    assert_nothing_refused(cluster.nodes)
