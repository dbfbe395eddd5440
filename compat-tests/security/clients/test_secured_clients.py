"""The client suites' transaction cases, and Kafka's tools, against a secured Katomic."""

import collections
import os
import re
import time
from pathlib import Path

from confluent_kafka import KafkaError, Producer
from harness import COMPAT, Failure, run, shell, tools, until
from harness.kafka import LAUNCHER
from pytest import mark, param, raises
from secured import ADMIN_PASSWORD, PASSWORD, Secured

pytestmark = mark.needs("java", "go", "node", "openssl")
QUICK = "txn_commit txn_abort txn_offsets txn_offsets_visible_together zombie_fenced txn_timeout"
ALL = f"""{QUICK} txn_empty aborted_never_visible_tailing aborted_never_visible_fresh multi_topic_whole_or_absent
    broker_killed_in_txn"""
FAILOVERS = """txn_offsets txn_timeout leader_killed_before_commit leader_stopped_before_commit
    leader_killed_between_txns leader_stopped_between_txns"""
JAVA, SARAMA, FRANZ_GO = "java/kafka-clients", "go/sarama", "go/franz-go"
LOGINS = {
    JAVA: ["SCRAM-SHA-512", "mtls", "OAUTHBEARER"],
    "python/confluent-kafka": ["SCRAM-SHA-256", "mtls", "OAUTHBEARER"],
    FRANZ_GO: ["SCRAM-SHA-256"],
    SARAMA: ["SCRAM-SHA-512"],
    "node/kafkajs": ["SCRAM-SHA-256"],
    "python/aiokafka": ["SCRAM-SHA-512"],
}
STANDARD, FULL = [mark.stage("secured-clients"), mark.extended], [mark.stage("secured-clients-all"), mark.full]
FORMS = [
    param(1, QUICK, id="quick", marks=STANDARD),
    param(1, ALL, id="all", marks=[*FULL, mark.long]),
    param(3, FAILOVERS, id="failovers", marks=FULL),
]
RUNS = [param(suite, login, marks=[mark.long] * (suite != FRANZ_GO)) for suite in LOGINS for login in LOGINS[suite]]


def has_logged_in_again(log):
    """A connection's requests become a word: ApiVersions starts a new connection, and `r` is any other request."""
    words = collections.defaultdict(str)
    for peer, api in re.findall(r'\brequest peer=(\S+) api="?(\w+)', log.read_text()):
        words[peer] += {"ApiVersions": "v", "SaslHandshake": "h", "SaslAuthenticate": "a"}.get(api, "r")
    return any(re.search("r(ha+)+r", word) for word in words.values())


# A suite has one build, whichever stage runs it.
@mark.xdist_group("clients")
@mark.parametrize(("suite", "login"), RUNS)
@mark.parametrize(("count", "cases"), FORMS)
def test_transactions(count, cases, suite, login, case):
    logs_in_again, results = login != "mtls" and suite != "python/aiokafka", case.home / "results.tsv"
    # Java and sarama log in again only on a busy connection, which txn_timeout lacks. sarama's needs the relay.
    if logs_in_again and suite in (JAVA, SARAMA):
        kept = " txn_timeout" if suite == JAVA and cases != QUICK else ""
        cases = cases.replace("txn_timeout", f"txn_outlives_login{kept}")
    # The nodes that a case restarts must log their requests too.
    os.environ |= {"KATOMIC_LOG": "info,openraft=error,katomic::net=trace", "CASE": "", "FAILOVER": ""}
    if suite == SARAMA:
        os.environ["GOFLAGS"] = f"{os.getenv('GOFLAGS', '')} -tags=secured"
    variables = Secured(case, count, login, *["connections.max.reauth.ms=3000"] * logs_in_again).variables
    variables |= dict(TARGET="katomic", NODES=count, REPLICAS=count, BROKER=COMPAT / "broker.sh", RELAY_BOOTSTRAP="")
    variables |= dict(STATE_DIR=case.home, RESULTS=results, KAFKA_CLIENTS="4.4", CASES=" ".join(cases.split()))
    shell(f"compat-tests/{suite}/run.sh", **variables)
    outcomes = dict(line.split("\t")[1:3] for line in results.read_text().splitlines())
    assert "suite" not in outcomes and [name for name in cases.split() if outcomes.get(name) != "pass"] == []
    assert not logs_in_again or any(map(has_logged_in_again, case.home.glob("main/data/*/out.log")))


class Tools(Secured):
    def librdkafka(self, user, mechanism, password=PASSWORD):
        login = {"sasl.username": user, "sasl.password": password, "sasl.mechanism": mechanism}
        return login | {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": "ca.pem",
        }

    def kcat(self, line, user="ann", mechanism="SCRAM-SHA-512"):
        settings = [f"-X{name}={value}" for name, value in self.librdkafka(user, mechanism).items()]
        return run(*tools.kcat(), *settings, *line.split(), stdin=f"sent with {mechanism}\n", seconds=30)

    def tool(self, line, user="admin", password=ADMIN_PASSWORD):
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        lines = ["security.protocol=SASL_SSL", "ssl.truststore.type=PEM", "sasl.mechanism=SCRAM-SHA-256"]
        lines += [f'sasl.jaas.config={module} required username="{user}" password="{password}";']
        Path("login").write_text("\n".join([*lines, "ssl.truststore.location=ca.pem"]))
        # A tool runs too briefly to gain from the compiler's second stage.
        os.environ["JDK_JAVA_OPTIONS"] = "-XX:TieredStopAtLevel=1"
        return run(LAUNCHER / "tool", *line.split(), "--bootstrap-server", self.bootstrap, "--command-config", "login")


@mark.stage("secured-clients")
@mark.extended
class TestTools:
    def test_kcat_logs_in_with_each_mechanism(self, case):
        node = Tools(case, 1, "PLAIN")
        for mechanism in "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN":
            node.as_superuser("topic", "create", f"commit-{mechanism}")
            node.kcat(f"-P -t commit-{mechanism}", "app", mechanism)
            assert f"sent with {mechanism}" in node.kcat(
                f"-C -t commit-{mechanism} -o beginning -c 1", "app", mechanism
            )

    @mark.long
    def test_kafkas_tools_manage_users_quotas_and_acls(self, case):
        node, ann = Tools(case, 1, "PLAIN"), "configs --entity-type users --entity-name ann"
        node.tool(f"{ann} --alter --add-config SCRAM-SHA-512=[iterations=8192,password={PASSWORD}]")
        node.tool(f"{ann} --alter --add-config producer_byte_rate=1048576")
        described = node.tool(f"{ann} --describe")
        assert "SCRAM-SHA-512=iterations=8192" in described and "producer_byte_rate=1048576" in described
        node.kcat("-L")
        node.as_superuser("topic", "create", "orders")
        with raises(Failure, match="Topic authorization failed"):
            node.kcat("-P -t orders")
        node.tool("acls --add --allow-principal User:ann --operation Write --topic orders")
        node.kcat("-P -t orders")
        listed = node.tool("acls --list --topic orders")
        assert "principal=User:ann, host=*, operation=WRITE, permissionType=ALLOW" in listed
        node.tool("acls --remove --force --allow-principal User:ann --operation Write --topic orders")
        with raises(Failure, match="Topic authorization failed"):
            node.kcat("-P -t orders")
        node.tool(f"{ann} --alter --delete-config SCRAM-SHA-512")
        with raises(Failure, match="SASL authentication error"):
            node.kcat("-L -m 2")

    def test_java_and_librdkafka_report_a_wrong_password_at_once(self, case):
        node, began, errors = Tools(case, 1, "PLAIN"), time.monotonic(), []
        with raises(Failure, match="SaslAuthenticationException"):
            node.tool("topics --list", "app", "wrong")
        # A client that kept retrying would take its timeout of 60 s. The limit includes the start of the JVM.
        assert time.monotonic() - began <= 20
        producer = Producer(node.librdkafka("app", "SCRAM-SHA-256", "wrong") | {"error_cb": errors.append})

        def is_refused():
            producer.poll(0)
            # A closed connection can have the same code, but not this text.
            return any(it.code() == KafkaError._AUTHENTICATION and "Authentication failed" in it.str() for it in errors)

        until("librdkafka reports the refusal", is_refused, 5)
