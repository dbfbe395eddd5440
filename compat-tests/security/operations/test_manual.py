"""Runs the sh blocks of docs/security.md in one shell, and checks the node that they set up."""

import os
import re
import signal
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer
from harness import ROOT, Failure, addresses, attempt, expect, say
from load import PATIENCE_S, secured_client
from pytest import mark

# A reader sees the node come up before typing the next block.
WAIT_FOR_NODE = """\
echo $! >node.pid
until katomic health --tls-ca ca.pem >/dev/null; do kill -0 $!; sleep 0.1; done
"""


def script_of(blocks: list[str]) -> str:
    """The shell stays until the node ends, and exits with the node's code."""
    typed = [block + WAIT_FOR_NODE if block.rstrip().endswith("&") else block for block in blocks]
    return "".join(["set -euo pipefail\ntrap 'kill $!' ERR\n", *typed, "touch typed\nwait $!\n"])


def first_record(client: dict[str, str]) -> bytes | None:
    consumer = Consumer({**client, "group.id": "app-manual", "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe(["orders"])
        message = consumer.poll(PATIENCE_S)
        if message is None or message.error():
            raise Failure(f"app reads no record of orders: {message.error() if message is not None else 'timeout'}")
        return message.value()
    finally:
        consumer.close()


def commit_transaction(client: dict[str, str]) -> None:
    producer = Producer({**client, "transactional.id": "app-manual"})
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce("orders", b"in a transaction")
    producer.commit_transaction(PATIENCE_S)


def produce_errors(client: dict[str, str], topic: str) -> list[int | None]:
    codes: list[int | None] = []
    producer = Producer({**client})
    producer.produce(topic, b"x", on_delivery=lambda error, _: codes.append(error.code() if error else None))
    producer.flush(PATIENCE_S)
    return codes


def check_node() -> None:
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
def test_the_manuals_commands_secure_a_node(case):
    blocks = re.findall(r"^```sh\n(.*?)^```$", (ROOT / "docs/security.md").read_text(), re.MULTILINE | re.DOTALL)
    expect("blocks that start a node", sum(block.rstrip().endswith("&") for block in blocks), 1)
    os.environ |= {f"KATOMIC_{name}_ADDR": addresses(case.ports()) for name in ("KAFKA", "RPC", "ADMIN")}
    os.environ |= {"KATOMIC_BOOTSTRAP": os.environ["KATOMIC_KAFKA_ADDR"], "PATH": f"{case.home}:{os.environ['PATH']}"}
    Path("katomic").symlink_to(case.binary)
    shell = case.spawn("shell", ["bash", "-xc", script_of(blocks)])
    case.checks.append(shell.check_running)
    case.wait("the blocks to end", Path("typed").exists)
    check_node()
    os.kill(int(Path("node.pid").read_text()), signal.SIGTERM)
    expect("the node's exit code after SIGTERM", shell.child.wait(PATIENCE_S), 0)
