"""Watches in Chromium how a leader with a full network link moves consumers.

`--size pictures=DIR` keeps the screenshots.
"""

import contextlib
import json
import os

from confluent_kafka import Consumer, TopicPartition
from harness import ROOT, Cluster, Node, request
from pytest import mark
from shop import produce

pytestmark = [
    mark.stage(
        "page-reads",
        pictures="",
        shows="In Chromium, a follower's page shows full networks and moved librdkafka consumers.",
    ),
    mark.full,
    mark.needs("chromium"),
]


@contextlib.contextmanager
def readers(cluster, count):
    """They fetch in the background, because librdkafka's queue holds the whole topic."""
    with contextlib.ExitStack() as stack:
        for number in range(count):
            consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": f"group-{number}"})
            stack.callback(consumer.close)
            consumer.assign([TopicPartition("events", 0, 0)])
        yield


def test_a_follower_shows_the_reads_and_moves_of_all_nodes(case, page, size):
    cluster = Cluster(case, 3).start()
    cluster.cli("topic", "create", "events", "--partitions", 1)
    produce(cluster.leader(), "events", *({"value": os.urandom(10_000)} for _ in range(4_000)))
    node = cluster.follower()
    page.open(f"http://{node.admin}/")
    page.expect(f"{node.id}\tfresh\t0\t0 B/s\t0 B\tnot full\tnone")
    limit = json.dumps({"upsert": {"kafka_throughput_limit_node_out_bps": 1 << 20}})
    case.wait("the limit", lambda: request(node.admin, "PUT /v1/cluster_config", limit)[0] == 200)
    with readers(cluster, 6):
        page.expect(
            "sent to a follower: this node's network was full", "full, paced at", "Every node's network is full."
        )
        for width in 390, 1200:
            page.picture(ROOT / size.pictures / f"reads-{width}.png" if size.pictures else None, width)
        for member, other in zip(node.json("/v1/cluster/status")["members"], cluster.nodes, strict=True):
            assert 0 < member["reads"]["sent_bytes"] <= other.metric("katomic_fetch_sent_bytes_total")
    page.expect(absent=("Every node's network is full.", "\tfull"))
    for other in cluster.nodes:
        if other is not node:
            other.kill()
            page.expect(f"{other.id}\tno report")
    page.expect(f"{node.id}\tstale")


def test_the_page_draws_a_stale_follower_an_older_node_and_an_unknown_reason(case, page):
    node = Node(case).start()
    nodes = node.json("/v1/overview/nodes")
    [own] = members = nodes["cluster"]["members"]
    stale = own["reads"] | {"is_stale": True, "moves": {"stale": 2, "light": 0, "<b>new</b>": 1}}
    members += [own | {"node_id": 2, "reads": stale}, own | {"node_id": 3, "reads": None}]
    page.tab.route("**/v1/overview/nodes*", lambda route: route.fulfill(json=nodes))
    page.open(f"http://{node.admin}/")
    page.expect("Too stale to serve consumers: node 2.", "3\tolder release")
    page.expect("2 sent back: this node was stale", "1 moved: <b>new</b>", absent=("little was read",))
    assert page.tab.get_attribute("#state", "class") == "warn"


def test_the_page_says_why_transactions_are_not_protected_and_what_was_lost(case, page):
    node = Node(case).start()
    page.open(f"http://{node.admin}/")
    page.expect("Not protected: a crash of a single node in development mode", absent=("As a new leader",))
    nodes = node.json("/v1/overview/nodes")
    page.tab.route("**/v1/overview/nodes*", lambda route: route.fulfill(json=nodes))
    for protection, reason, text in (
        ("none", "staging", 'Not protected: katomic.txn.staging is "memory"'),
        ("draining", "voters_change", "have moved to the log, because the voters are changing."),
        ("log", "feature_level", "Protected by the log, because the standby needs feature level 5."),
    ):
        nodes["standby"] |= {"protection": protection, "reason": reason, "recovered": 1, "lost": 2}
        page.expect(text, "has recovered 1 open transaction since", "has lost a transaction for 2 producers")
