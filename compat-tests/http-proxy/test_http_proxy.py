"""Two consumer instances of the HTTP proxy share a group with Kafka's Java consumer."""

import json
import re

from harness import HTTP, Node, page, run
from harness.kafka import LAUNCHER
from pytest import mark


def curl(url, body=None):
    post = ["-H", "Content-Type: application/vnd.kafka.json.v2+json", "-d", json.dumps(body)] if body else []
    return json.loads(run("curl", "-fsS", url, *post) or "null")


@mark.stage("http-proxy")
@mark.extended
@mark.needs("java")
@mark.parametrize("protocol", ["consumer", "classic"])
def test_each_member_reads_its_own_partition(protocol, case):
    node, case.patience = Node(case, [HTTP, "num.partitions=3", "group.consumer.heartbeat.interval.ms=200"]).start(), 90
    case.wait("the proxy", lambda: page(node.http, "/status/ready") is not None)
    curl(f"{node.http}/topics/t", {"records": []})
    instances = [curl(f"{node.http}/consumers/g", {"format": "json"})["base_uri"] for _ in range(2)]
    for instance in instances:
        curl(f"{instance}/subscription", {"topics": ["t"]})

    def await_shares(counts):
        case.wait(f"{counts} partitions", lambda: [len(curl(f"{it}/offsets")["offsets"]) for it in instances] == counts)

    await_shares([2, 1])
    flags = f"--topic t --group g --from-beginning --command-property group.protocol={protocol}"
    java = case.spawn("java", [LAUNCHER / "tool", "console-consumer", "--bootstrap-server", node.kafka, *flags.split()])
    # The instances have not polled yet.
    await_shares([1, 1])
    curl(f"{node.http}/topics/t", {"records": [{"value": value} for value in range(3)]})
    values = re.compile(r"^[012]$", re.MULTILINE)
    case.wait("a record in Java", lambda: values.search(java.output()))
    polled = [record["value"] for it in instances for record in curl(f"{it}/records?timeout=60000")]
    assert sorted([*polled, *map(int, values.findall(java.output()))]) == [0, 1, 2]
