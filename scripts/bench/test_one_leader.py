"""Measures on real processes that a backfill leaves no follower behind, and that overload moves no leader around."""

import os
import statistics
import time
from pathlib import Path

from confluent_kafka import Producer
from harness import Cluster
from harness.network import Network
from links import Links
from pytest import mark
from wide import Site

pytestmark = mark.full
HANDOVERS = r"katomic_leader_handovers_total\S+"
# Each node may use a tenth of a core.
QUOTA_US, PERIOD_US = 10_000, 100_000
PRODUCERS, OUTSTANDING = 20, 20


def is_healthy(cluster):
    return all(node.json("/v1/cluster/health_overview").get("is_healthy") for node in cluster.nodes)


def kill_during_backfill(site, topic, seconds):
    """Kills the follower that is ahead. Returns the backfill's rate in links, and the slowest small write after it."""
    cluster = site.cluster
    site.create(topic, 6)
    leader = cluster.leader()
    counts = {node: count for node, count in zip(cluster.nodes, site.from_peers, strict=True) if node is not leader}
    before = {node: count() for node, count in counts.items()}
    with site.clients([site.writers], "write", topic) as bulk:
        bulk(1)
        time.sleep(seconds)
        rate = sum(bulk(0)) / seconds / site.links.bytes_per_second
        max(counts, key=lambda node: counts[node]() - before[node]).kill()
        pause = max(site.small_writes(5)) / 1000
    cluster.cli("topic", "delete", topic)
    cluster.start()
    site.case.wait("a healthy cluster", lambda: is_healthy(cluster))
    return rate, pause


@mark.stage(
    "backfill-kill",
    runs=(10, 1),
    seconds=(60, 30),
    shows="A backfill fills the leader's limited network for a minute. When the follower that is ahead dies, "
    "writes pause for at most 2 s.",
)
@mark.needs("root", "ip", "nft")
def test_writes_go_on_when_the_follower_that_is_ahead_dies_during_a_backfill(case, size):
    links = Links()
    site = Site(Network(case), links, 3, "katomic", case.binary)
    site.create("small", 3)
    site.small_writes(0)
    site.limit(links.queue_ms)
    runs = []
    for number in range(size.runs):
        runs.append(kill_during_backfill(site, f"bulk-{number}", size.seconds))
        print("run {}: bulk at {:.2f} links, slowest small write {:.2f} s".format(number + 1, *runs[-1]))
    assert statistics.median(rate for rate, _ in runs) >= 0.45
    assert max(pause for _, pause in runs) <= 2


def limit_cpu(case, node):
    """Moves a node to a control group of its own, of either version, as a container's CPU limit does."""
    root = Path("/sys/fs/cgroup")
    is_first_version = (root / "cpu/cpu.cfs_quota_us").exists()
    group = (root / "cpu" if is_first_version else root) / f"katomic-{os.getpid()}-{node.id}"
    group.mkdir()
    case.callback(group.rmdir)
    case.callback(node.kill)
    if is_first_version:
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
        (group / "cpu.cfs_quota_us").write_text(str(QUOTA_US))
    else:
        (group / "cpu.max").write_text(f"{QUOTA_US} {PERIOD_US}")
    (group / "cgroup.procs").write_text(str(node.pid))


def keep_busy(producers, end):
    while time.monotonic() < end:
        for producer in producers:
            producer.poll(0)
            for _ in range(OUTSTANDING - len(producer)):
                producer.produce("events", bytes(100))
        time.sleep(0.02)


@mark.stage(
    "overload",
    minutes=(30, 2),
    shows="Three nodes with a tenth of a core each change their leader at most twice in 30 minutes of full load.",
)
@mark.needs("root")
def test_an_overloaded_cluster_hands_over_at_most_twice(case, size):
    cluster = Cluster(case, 3).start()
    cluster.cli("topic", "create", "events", "--partitions", 6)
    first_term = cluster.leader().metric("katomic_raft_term")
    # The third handover is due half an hour after the first, so the minutes must not drift.
    began = time.monotonic()
    for node in cluster.nodes:
        limit_cpu(case, node)
    errors = []
    settings = {"bootstrap.servers": cluster.bootstrap, "batch.num.messages": 1, "linger.ms": 0, "log_level": 0}
    settings |= {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producers = [Producer(settings) for _ in range(PRODUCERS)]
    overloaded = 0
    for minute in range(1, size.minutes + 1):
        keep_busy(producers, began + 60 * minute)
        handovers = sum(node.metric(HANDOVERS) for node in cluster.nodes)
        elections = max(node.metric("katomic_raft_term") for node in cluster.nodes) - first_term
        unfit = [node.id for node in cluster.nodes if node.metric(r"katomic_node_unfit\S+")]
        overloaded += bool(unfit)
        print(f"minute {minute}: {handovers:.0f} handovers, {elections:.0f} new terms, unfit nodes {unfit}")
    assert not errors
    assert overloaded > size.minutes / 2, "the load does not make a leader unfit"
    assert handovers <= 2 and elections <= 2
