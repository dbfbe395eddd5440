"""Runs `katomic bench --transactions` against Apache Kafka, with TLS, and with its most producers."""

import json

from confluent_kafka.admin import AdminClient
from harness import Cluster, Node, run
from harness.certificates import issue
from harness.kafka import Kafka
from pytest import approx, mark

pytestmark = [
    mark.stage(
        "bench-command",
        shows="katomic bench --transactions runs against Apache Kafka with both protocols, over TLS, and with 1,000 "
        "producers.",
    ),
    mark.extended,
]


def bench(node, flags):
    result = json.loads(node.cli("bench", "--transactions", "--json", *flags.split()))
    print(result)
    return result


@mark.needs("java")
def test_it_compares_katomic_with_three_nodes_of_kafka_under_both_protocols(case):
    node, kafka = Node(case).start(), Kafka(case, 3).start()
    for protocol in 1, 2:
        flags = f"--clients 3 --seconds 3 --warmup 5 --rounds 1 --topic v{protocol} --protocol {protocol}"
        result = bench(node, f"{flags} --vs {kafka.bootstrap}")
        own, other = result["brokers"]
        assert own["entries"] and other["entries"] is None
        assert (other["protocol"], other["failed"]) == (protocol, 0)
        assert result["ratios"]["per_second"]["median"] == approx(own["per_second"] / other["per_second"], rel=0.02)
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    case.wait("the deletion", lambda: all(name.startswith("__") for name in admin.list_topics(timeout=30).topics))


@mark.needs("openssl")
def test_it_runs_over_tls(case):
    issue(case.home, "node", "/CN=node")
    store = f"ssl.keystore.location={case.home}/node-with-key.pem"
    node = Node(case, ["listener.security.protocol.map=SSL", store]).start()
    assert bench(node, "--clients 3 --seconds 2 --tls-ca ca.pem")["brokers"][0]["committed"] > 0


def test_a_thousand_producers_run_with_the_usual_limit_of_open_files(case):
    cluster = Cluster(case, 3).start()
    command = f"ulimit -Sn 1024; exec {case.binary} bench --transactions --json -c 1000 -b {cluster.bootstrap}"
    [result] = json.loads(run("bash", "-c", command))["brokers"]
    assert result["committed"] > 1000 and result["failed"] == 0
