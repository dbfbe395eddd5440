"""Sends every API at every version, allowed and denied, and compares the answers with those in kafka.txt."""

from pathlib import Path

from harness import Cluster, addresses, run, say, tools
from harness.kafka import secured_kafka
from harness.plugin import stage
from pytest import mark

HERE = Path(__file__).parent
SETTINGS = [
    "super.users=User:ANONYMOUS",
    "auto.create.topics.enable=true",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
]
pytestmark = mark.needs("go")


@mark.parametrize("count", [stage("acls", 1, marks=[mark.extended]), stage("acls-three-nodes", 3, marks=[mark.full])])
def test_katomic_answers_as_kafka_or_with_a_listed_difference(count, case):
    own = ["listener.security.protocol.map=plain:PLAINTEXT,sasl:SASL_PLAINTEXT", *["katomic.proxy=true"] * (count > 1)]
    cluster = Cluster(case, count, SETTINGS + own)
    sasl = {node: addresses(case.ports()) for node in cluster.nodes}
    for node in cluster.nodes:
        node.listeners, node.flags = f"plain://{node.kafka},sasl://{sasl[node]}", ["--unsafe-bypass-fsync", "true"]
    asked = cluster.start().follower()
    say(run(tools.go(HERE), "-target", "katomic", "-plain", asked.kafka, "-sasl", sasl[asked], cwd=HERE))
    for node in cluster.nodes:
        # A panic in one connection's task does not end the node.
        node.process.forbid("a node panicked", "panicked")


@mark.stage("acls-on-kafka", write="false")
@mark.full
@mark.needs("java")
@mark.parametrize("target", ["kafka", "kafka-3.9"])
def test_kafka_still_gives_the_recorded_answers(target, case, size, monkeypatch):
    if target == "kafka-3.9":
        monkeypatch.setenv("KAFKA_VERSION", "3.9.1")
        # This release brings a second logging back end, and the launcher waits for a line of the log.
        monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Dlog4j.configuration={(HERE / 'log4j.properties').as_uri()}")
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    own = [f"listener.name.secured.scram-sha-{bits}.sasl.jaas.config={module}" for bits in (256, 512)]
    own += ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"]
    own += ["share.coordinator.state.topic.num.partitions=1"]
    plain, sasl, _ = secured_kafka(case, "SASL_PLAINTEXT", [*SETTINGS, *own, "controller.quorum.append.linger.ms=0"])
    say(run(tools.go(HERE), "-target", target, f"-write={size.write}", "-plain", plain, "-sasl", sasl, cwd=HERE))
