"""Counts the log entries of each client's transactions, on default settings, against docs/compatibility.md."""

import json
import re

from harness import COMPAT, ROOT, Cluster, Node, run, tools
from pytest import mark, param

HERE, TRANSACTIONS = COMPAT / "entries", 600
pytestmark = [mark.stage("entries"), mark.extended, mark.alone, mark.needs("java", "go", "node")]


def java(version):
    return ["java", "-cp", tools.class_path(COMPAT / "java/kafka-clients", profile=version), "Commits.java"]


# How the client's row of the table begins, why its transactions are logged, and its command.
CLIENTS = [
    ("librdkafka", None, lambda: [tools.python(), "commits.py", "confluent-kafka-offsets"]),
    ("librdkafka", None, lambda: [tools.python(), "commits.py", "confluent-kafka"]),
    ("Java client | 4.4", None, lambda: java("4.4")),
    ("Java client | 3.7", None, lambda: java("3.7")),
    ("Java client | 3.7.2, 2.8", None, lambda: java("2.8")),
    ("franz-go", None, lambda: [tools.go(COMPAT / "go/franz-go", "./commits")]),
    ("sarama", None, lambda: [tools.go(COMPAT / "go/sarama", "./commits")]),
    ("aiokafka", "client", lambda: [tools.python(), "commits.py", "aiokafka"]),
    ("kafka-python", "client", lambda: [tools.python(), "commits.py", "kafka-python"]),
    ("KafkaJS", "client", lambda: [*tools.kafkajs(), "commits.js"]),
]


def documented_entries(name, has_offsets):
    row = next(line for line in (ROOT / "docs/compatibility.md").read_text().splitlines() if f"| {name}" in line)
    with_offsets, without = re.match(r" (\d+)(?: with offsets, else (\d+))?", row.split("|")[4]).groups()
    return int(with_offsets if has_offsets or without is None else without)


@mark.parametrize("client", [param(it, id=it[0], marks=[mark.long] * (it != CLIENTS[0])) for it in CLIENTS])
def test_a_transaction_takes_the_documented_entries(client, case):
    (name, reason, command), node = client, Cluster(case).start().await_standby()
    words = command()
    expected = documented_entries(name, has_offsets="confluent-kafka-offsets" in words) * TRANSACTIONS
    node.cli("topic", "create", "entries")
    run(*words, node.kafka, "counted", TRANSACTIONS, cwd=HERE, seconds=300)
    # A producer's first transactions are logged, and so are three more whenever the machine stalls.
    assert expected <= node.metric("katomic_txn_raft_entries_total") <= expected + TRANSACTIONS // 20
    assert json.loads(node.cli("txn", "describe", "counted", "--json"))[0].get("logged") == reason
    assert not reason or node.metric(f'katomic_txn_logged_reasons_total{{reason="{reason}"}}') == TRANSACTIONS


@mark.long
@mark.parametrize(("mode", "reason"), [("dev", None), ("production", "no_standby")])
def test_a_single_node_logs_a_busy_producers_transactions_only_in_production(mode, reason, case):
    node = Node(case)
    node.flags = ["--mode", mode]
    node.start().cli("topic", "create", "entries")
    run(*java("4.4"), node.kafka, "counted", TRANSACTIONS, cwd=HERE, seconds=300)
    expected = (2 if reason else 1) * TRANSACTIONS
    assert expected <= node.metric("katomic_txn_raft_entries_total") <= expected + TRANSACTIONS // 20
    assert json.loads(node.cli("txn", "describe", "counted", "--json"))[0].get("logged") == reason
