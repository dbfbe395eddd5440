"""Measures what security costs on one node, in paired rounds. The secured Katomic has TLS, SCRAM and 10,000 ACLs."""

import contextlib
import itertools
import json
import resource
import socket
import threading
import time
from functools import partial
from pathlib import Path

import warmup
from harness import Failure, Node, attempt, say
from harness.certificates import RSA, issue
from harness.kafka import secured_kafka
from harness.measuring import paired, show
from harness.processes import cpu_seconds, memory_mib
from pytest import fixture, mark

STAGE = mark.stage("bench-security", rounds=1, seconds=(5, 1), warmup=(5.0, 0.5))
pytestmark = [STAGE, mark.full, mark.profile("release"), mark.needs("java", "openssl")]
PASSWORD, STRANGERS = "benchmark", 5000
JAAS = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="app" password="{PASSWORD}";'
TRUST = ["ssl.truststore.type=PEM", "ssl.truststore.location=ca.pem"]
SASL = [*TRUST, "security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-256", f"sasl.jaas.config={JAAS}"]
LOGIN = "--tls-ca", "ca.pem", "--password", PASSWORD, "--user"


@fixture
def node(case):
    resource.setrlimit(resource.RLIMIT_NOFILE, (16384, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    issue(case.home, "node", "/CN=node", key=RSA)
    node = Node(case, ["listener.security.protocol.map=SASL_SSL", "ssl.keystore.location=node-with-key.pem"])
    node.settings += ["authorizer.class.name=StandardAuthorizer", "super.users=User:admin"]
    node.variables = {"RP_BOOTSTRAP_USER": f"admin:{PASSWORD}"}
    node.start().cli("user", "create", "app", "--new-password", PASSWORD, *LOGIN, "admin")
    principals, topics = " ".join(f"--allow-principal=u{n}" for n in range(10)), ",".join(f"y{n}" for n in range(500))
    others = f"{principals} --operation write --topic {topics} --resource-pattern-type"
    everything = "--allow-principal app --operation all --topic * --group * --transactional-id * --cluster"
    for right in everything, f"{others} literal", f"{others} prefixed":
        node.cli("acl", "create", *right.split(), *LOGIN, "admin")
    return node


def drive(size, scenario, metric, address, pid, settings):
    # Each run has a new JVM. Serial transactions make few calls, so its compiler needs longer to settle.
    flags = ["--warmup", size.warmup * (4 if scenario == "txn" else 1), "--duration", size.seconds]
    flags += [word for setting in settings for word in ("--client-prop", setting)]
    for _ in range(3):
        before = cpu_seconds(pid)
        done = attempt(Path(__file__).parent / "driver/yardstick", scenario, "--bootstrap", address, *flags)
        if done.returncode == 0:
            return {metric: json.loads(done.stdout)["metrics"][metric], "server CPU s": cpu_seconds(pid) - before}
        # The Java client has a race in EndTxn: see compat-tests/java/kafka-clients/findings.md.
        assert "InvalidTxnStateException" in done.stderr, done.stderr
        say("dropped a run that ended with INVALID_TXN_STATE")
    raise Failure("three runs ended with INVALID_TXN_STATE")


def compare(size, metric, **sides):
    one, other = sides
    rounds = paired(metric, size.rounds, sides)
    assert show(f"{one} ÷ {other}", (it[one][metric] / it[other][metric] for it in rounds)) > 0


@contextlib.contextmanager
def strangers(node):
    """Holds connections in their TLS handshake. Half are silent, and half send one byte a second."""
    before, stop = memory_mib(node.pid), threading.Event()
    sockets = [socket.create_connection(node.kafka.split(":")) for _ in range(STRANGERS)]
    for slow in sockets[::2]:
        slow.send(b"\x16\x03\x01\x40\x00" + bytes(16000))

    def drip():
        for slow in itertools.cycle(sockets[::2]):
            # The node closes each connection after 10 s.
            with contextlib.suppress(OSError):
                slow.send(b"\x00")
            if stop.wait(2 / STRANGERS):
                return

    time.sleep(0.5)
    say(f"{STRANGERS} strangers take {memory_mib(node.pid) - before:.0f} MiB more")
    dripping = threading.Thread(target=drip)
    dripping.start()
    try:
        yield
    finally:
        stop.set()
        dripping.join()
        for connection in sockets:
            connection.close()
        time.sleep(0.5)


def test_a_producer_beside_strangers(node, size):
    def produce():
        (row,) = json.loads(node.cli("bench", "--json", "--seconds", size.seconds, *LOGIN, "app"))
        return {"p99_ms": row["p99_ms"], "MiB": memory_mib(node.pid)}

    compare(size, "p99_ms", beside=strangers(node)(produce), alone=produce)


def test_a_commit_against_an_open_node(node, case, size):
    plain, commit = Node(case, name="open").start(), partial(drive, size, "txn", "commit_p50_ms")
    secured = partial(commit, node.kafka, node.pid, SASL)
    compare(size, "commit_p50_ms", secured=secured, open=partial(commit, plain.kafka, plain.pid, []))


@mark.long
def test_throughput_against_kafka_with_tls_only(node, case, size):
    keys = ["ssl.keystore.type=PEM", f"ssl.keystore.location={case.home}/node-with-key.pem"]
    _, address, pid = secured_kafka(case, "SSL", keys)
    for scenario in "produce", "consume":
        work, readings = partial(drive, size, scenario, "mb_per_s"), []
        kafka = partial(work, address, pid, [*TRUST, "security.protocol=SSL"])
        while len(readings) < warmup.WINDOWS_MAX and not warmup.is_warm(readings):
            say(f"{scenario}: warming Kafka up, run {len(readings) + 1} of at most {warmup.WINDOWS_MAX}")
            readings.append(kafka()["mb_per_s"])
        compare(size, "mb_per_s", secured=partial(work, node.kafka, node.pid, SASL), kafka=kafka)
