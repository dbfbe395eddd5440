"""Runs the commands of docs/security.md in one shell, and checks the node or the cluster that they set up."""

import json
import os
import re
import signal
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer
from harness import ROOT, Case, Failure, addresses, attempt, expect, say
from load import PATIENCE_S, secured_client
from pytest import mark

# A reader sees the node come up before typing the next block.
WAIT_FOR_NODE = """\
jobs -p >nodes.pid
until katomic health --tls-ca ca.pem >/dev/null; do kill -0 $!; sleep 0.1; done
"""


def blocks_in(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / "docs/security.md").read_text(), re.MULTILINE | re.DOTALL)


def script_of(blocks: list[str]) -> str:
    """The shell stays until the nodes end, and fails if one of them does."""
    typed = [block + WAIT_FOR_NODE if "katomic serve" in block else block for block in blocks]
    end = "touch typed\nfor node in $(cat nodes.pid); do wait $node; done\n"
    return "".join(["set -euo pipefail\ntrap 'kill $(jobs -p)' ERR\n", *typed, end])


def cluster_on_free_ports(case: Case) -> str:
    """Returns the block that starts three nodes, whose ports end in the node's number."""
    [block] = blocks_in("bash")
    firsts = {digits: case.ports(3)[0] for digits in ("909", "964", "3314")}
    os.environ["KATOMIC_BOOTSTRAP"] = addresses([firsts["909"]])
    return re.sub(r":(909|964|3314)(\$n|\d)", lambda port: f":$(({firsts[port[1]]} + {port[2]} - 1))", block)


def first_record(client: dict[str, str]) -> bytes | None:
    consumer = Consumer({**client, "group.id": "shipping", "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe(["orders"])
        message = consumer.poll(PATIENCE_S)
        if message is None or message.error():
            raise Failure(f"app reads no record of orders: {message.error() if message is not None else 'timeout'}")
        return message.value()
    finally:
        consumer.close()


def commit_transaction(client: dict[str, str]) -> None:
    producer = Producer({**client, "transactional.id": "shipping-1"})
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    for topic in "invoices", "shipments":
        producer.produce(topic, b"in a transaction")
    producer.commit_transaction(PATIENCE_S)


def produce_errors(client: dict[str, str], topic: str) -> list[int | None]:
    codes: list[int | None] = []
    producer = Producer({**client})
    producer.produce(topic, b"x", on_delivery=lambda error, _: codes.append(error.code() if error else None))
    producer.flush(PATIENCE_S)
    return codes


def check_shown_outputs() -> None:
    [block] = blocks_in("console")
    for example in block.split("$ ")[1:]:
        command, _, shown = example.partition("\n")
        done = attempt("bash", "-c", command, env={**os.environ, "KATOMIC_TLS_CA": "ca.pem"})
        expect(command, done.stdout + done.stderr, shown)


def check_node() -> None:
    expect("the page's client settings", json.loads(blocks_in("json")[0]), secured_client("app", "app-password"))
    client = {"bootstrap.servers": os.environ["KATOMIC_BOOTSTRAP"], **secured_client("app", "app-password")}
    expect("the first record of orders", first_record(client), b"hello")
    commit_transaction(client)
    say("app reads the record in a group, and commits a transaction")
    expect("app writes to another topic", produce_errors(client, "payroll"), [KafkaError.TOPIC_AUTHORIZATION_FAILED])
    login = ("--tls-ca", "ca.pem", "--user", "app", "--password", "app-password")
    listed = attempt("katomic", "acl", "list", *login)
    if listed.returncode == 0 or "clusterauthorizationfailed" not in listed.stderr.lower().replace("_", ""):
        raise Failure(f"app lists ACLs: exit code {listed.returncode}, {listed.stdout}{listed.stderr}")
    say("app is denied another topic, and the list of ACLs")


@mark.stage("security-manual")
@mark.extended
@mark.needs("openssl")
@mark.parametrize("nodes", [1, 3])
def test_the_manuals_commands_secure_a_node(case, nodes):
    blocks = blocks_in("sh")
    expect("blocks that start a node", sum(block.rstrip().endswith("&") for block in blocks), 1)
    os.environ |= {f"KATOMIC_{name}_ADDR": addresses(case.ports()) for name in ("KAFKA", "RPC", "ADMIN")}
    os.environ |= {"KATOMIC_BOOTSTRAP": os.environ["KATOMIC_KAFKA_ADDR"], "PATH": f"{case.home}:{os.environ['PATH']}"}
    if nodes == 3:
        blocks[1] = "".join([*blocks[1].splitlines(keepends=True)[:-1], cluster_on_free_ports(case)])
    Path("katomic").symlink_to(case.binary)
    shell = case.spawn("shell", ["bash", "-xc", script_of(blocks)])
    case.checks.append(shell.check_running)
    case.wait("the blocks to end", Path("typed").exists)
    check_node()
    check_shown_outputs()
    started = Path("nodes.pid").read_text().split()
    expect("started nodes", len(started), nodes)
    for node in started:
        os.kill(int(node), signal.SIGTERM)
    expect("the node's exit code after SIGTERM", shell.child.wait(PATIENCE_S), 0)
