"""Real tools apply their declarations twice, and real clients read topics that list only some of the nodes."""

import json
import os
import shutil
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import COMPAT, Cluster, attempt, run, tools
from pytest import mark

HERE = Path(__file__).parent
ACLS = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS", "log.retention.hours=48"]
RACKS = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
PROXY = "katomic.proxy=true"
# Both tools contain the AWS SDK.
OFFLINE = os.environ | {"AWS_EC2_METADATA_DISABLED": "true"}


def start(case, *settings):
    cluster = Cluster(case, 3, settings)
    for node in cluster.nodes:
        node.flags += ["--rack", f"r{node.id}"]
    cluster.start()
    case.wait("feature level 3", lambda: all(node.metric("katomic_feature_level") >= 3 for node in cluster.nodes))
    return cluster


def counts(cluster):
    """Returns the partitions and replicas of each topic."""
    rows = (line.split() for line in cluster.leader().cli("topic", "list").splitlines()[1:])
    return {row[0]: (int(row[1]), int(row[2])) for row in rows}


def listed_brokers(node):
    return len(AdminClient({"bootstrap.servers": node.kafka}).list_topics(timeout=60).brokers)


def read_with_java(bootstrap, rack, topics):
    path = tools.class_path(COMPAT / "java/kafka-clients", HERE / "Nearest.java", profile="4.4")
    return run(*tools.JVM, "-cp", path, "Nearest", bootstrap, rack, *topics, seconds=120).split()


def read_with_librdkafka(bootstrap, rack, topics):
    consumer = Consumer({"bootstrap.servers": bootstrap, "client.rack": rack, "group.id": "g"})
    described = consumer.list_topics(timeout=60).topics
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
    records = consumer.consume(len(topics), 60)
    consumer.close()
    return [f"{it.value().decode()}:{len(described[it.topic()].partitions[0].replicas)}" for it in records]


@mark.stage("replicas")
@mark.extended
@mark.needs("java")
@mark.parametrize("setting", [RACKS, PROXY], ids=["racks", "proxy"])
def test_consumers_in_the_rack_of_each_follower_read_topics_of_every_factor(case, setting):
    cluster, topics = start(case, setting), ["t1", "t2", "t3"]
    for factor, topic in enumerate(topics, 1):
        cluster.cli("topic", "create", topic, "--partitions", 1, "--replicas", factor)
        cluster.cli("topic", "produce", topic, stdin=f"{topic}\n")
    followers = [node for node in cluster.nodes if node is not cluster.leader()]
    for node, listed_by in zip(followers, [["t2", "t3"], ["t3"]], strict=True):
        for read in read_with_java, read_with_librdkafka:
            assert sorted(read(node.kafka, f"r{node.id}", topics)) == ["t1:1", "t2:2", "t3:3"]
        served = {it: node.metric(rf'redpanda_kafka_records_fetched_total\S*"{it}"\S*') for it in topics}
        assert served == {it: 2 if setting == RACKS and it in listed_by else 0 for it in topics}


@mark.stage("terraform")
@mark.full
@mark.needs("micromamba", "terraform-provider-kafka")
@mark.parametrize("is_proxy", [False, True], ids=["direct", "proxy"])
def test_terraform_plans_no_change_after_an_apply(case, is_proxy):
    cluster, program = start(case, *ACLS, *[PROXY] * is_proxy), tools.conda("opentofu=1.11.5") / "tofu"
    shutil.copy(HERE / "main.tf", case.home)
    folder, config = Path(shutil.which("terraform-provider-kafka")).parent, case.home / "tofurc"
    config.write_text(f'provider_installation {{\n dev_overrides {{\n "Mongey/kafka" = "{folder}"\n }}\n}}\n')

    def tofu(*words):
        run(program, *words, "-no-color", cwd=case.home, env=OFFLINE | {"TF_CLI_CONFIG_FILE": str(config)})

    kafkas = {"retention.ms": "604800000", "cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0.10"}
    redpandas = {"compression.type": "none", "delete.retention.ms": "-1", "write.caching": "true"}
    first = {"a": (1, 1, kafkas), "b": (3, 2, redpandas), "c": (2, 3, {})}
    # The provider picks further replicas among the brokers, and a proxy names only itself.
    second = {"a": (4, 1 if is_proxy else 2, redpandas), "b": (6, 2, {}), "c": (2, 1, kafkas)}
    for rate, topics in [(1_000_000, first), (2_000_000, second)]:
        declared = {name: dict(zip(["partitions", "factor", "config"], it, strict=True)) for name, it in topics.items()}
        variables = {"bootstrap": cluster.bootstrap, "rate": rate, "topics": declared}
        (case.home / "terraform.tfvars.json").write_text(json.dumps(variables))
        tofu("apply", "-auto-approve")
        assert counts(cluster) == {name: it[:2] for name, it in topics.items()}
        cluster.transfer(cluster.follower())
        tofu("plan", "-detailed-exitcode")
    cluster.leader().stop()
    # The provider connects to every broker that is listed.
    running = [node for node in cluster.nodes if node.is_up]
    case.wait("the node to be unlisted", lambda: max(map(listed_brokers, running)) < 3)
    tofu("plan", "-detailed-exitcode")
    tofu("destroy", "-auto-approve")
    assert counts(cluster) == {}


@mark.stage("topicctl")
@mark.full
@mark.needs("topicctl")
def test_topicctl_applies_a_topic_twice_but_cannot_place_replicas(case):
    cluster, place = start(case), {"environment": "test", "region": "here"}
    config, file = case.home / "cluster.yaml", case.home / "topic.yaml"
    spec = {"bootstrapAddrs": [cluster.nodes[0].kafka]}
    config.write_text(json.dumps({"meta": {"name": "katomic", **place}, "spec": spec}))
    apply = ["topicctl", "apply", file, "--cluster-config", config, "--skip-confirm", "--sleep-loop-duration", "500ms"]

    def declare(factor, partitions=3, minutes=60, strategy="any"):
        spec = {"partitions": partitions, "replicationFactor": factor, "retentionMinutes": minutes}
        spec |= {"placement": {"strategy": strategy}, "settings": {"cleanup.policy": "delete"}}
        file.write_text(json.dumps({"meta": {"name": f"t{factor}", "cluster": "katomic", **place}, "spec": spec}))

    def settles():
        again = attempt(*apply, env=OFFLINE, seconds=60)
        assert again.returncode == 0 and "different values" not in again.stderr, again.stderr
        run("topicctl", "check", file, "--cluster-config", config, "--check-leaders", env=OFFLINE)

    for factor, minutes in [(1, 60), (1, 120), (2, 60), (3, 60)]:
        declare(factor, minutes=minutes)
        run(*apply, env=OFFLINE, seconds=60)
        settles()
    declare(2, partitions=6)
    growing = case.spawn("topicctl", apply, env=OFFLINE)
    case.wait("topicctl to wait for its own order", lambda: growing.lines("Wrong replicas"))
    growing.kill()
    settles()
    declare(3, strategy="balanced-leaders")
    balanced = attempt(*apply, env=OFFLINE, seconds=60)
    assert balanced.returncode == 1 and "proposed diffs" in balanced.stderr, balanced.stderr
    assert counts(cluster) == {"t1": (3, 1), "t2": (6, 2), "t3": (3, 3)}
