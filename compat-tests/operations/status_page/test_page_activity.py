"""Watches in Chromium the chart of commits across leader changes, and a node that is unfit.

`--size pictures=DIR` keeps the screenshots.
"""

import contextlib
import os
import re
import signal
import threading
import time

from confluent_kafka import Producer
from harness import ROOT, Cluster, Node
from pytest import approx, mark

pytestmark = [
    mark.stage(
        "page-activity",
        pictures="",
        shows="In Chromium, a restarted follower draws the commits of earlier leaders, and every page names a starved "
        "node.",
    ),
    mark.full,
    mark.needs("chromium"),
]


@contextlib.contextmanager
def repeating(step):
    over = threading.Event()

    def repeat():
        while not over.is_set():
            step()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def keep(page, size, name):
    for width in 390, 1200:
        page.picture(ROOT / size.pictures / f"{name}-{width}.png" if size.pictures else None, width)


def corners(page, selector):
    """Returns each corner of a line: M where it begins and L where it goes on, and its place in percent."""
    path = page.tab.get_attribute(selector, "d")
    return [(kind, float(x), float(y)) for kind, x, y in re.findall(r"([ML])([\d.]+),([\d.]+)", path)]


def commits(node):
    return sum(it["commits_per_second"] * it["length_ms"] / 1000 for it in node.json("/v1/overview/activity")["points"])


def test_a_follower_draws_the_commits_of_three_leaders(case, page, size):
    cluster = Cluster(case, 3).start()
    cluster.cli("topic", "create", "events", "--partitions", 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0, "log_level": 0})

    def write():
        producer.produce("events", b"event")
        producer.flush(60)
        time.sleep(0.02)

    def await_commits(node):
        before = commits(node)
        case.wait("more commits in the chart", lambda: commits(node) > before + 250)

    with repeating(write):
        first, second = cluster.leader(), cluster.follower()
        await_commits(second)
        cluster.transfer(second)
        await_commits(first)
        before = commits(first)
        second.kill()
        third = case.wait(
            "a third leader",
            lambda: [it for it in cluster.nodes if it.is_up and it.metric("katomic_raft_is_leader")],
        )[0]
        # The restart has erased its samples, so all that it draws is copied.
        second.start()
        case.wait("the copied samples", lambda: commits(second) > before + 250)
        page.open(f"http://{second.admin}/")
        page.expect("Commits a second", "Latency, ms", f"node {first.id} to node {second.id}, ")
        page.expect(f"node {second.id} to node {third.id}, ", "All voters are in sync.")
        keep(page, size, "activity")
    for chart in "#commit-rate", "#commit-latency":
        assert page.tab.locator(f"{chart} .change").count() >= 2
        line = corners(page, f"{chart} path[class=line]")
        assert line[0][1] < corners(page, f"{chart} .change")[0][1] < line[-1][1]
        assert min(y for _, _, y in line) < 100


def test_the_chart_has_its_scale_its_gaps_and_its_marks_where_the_data_says(case, page, size):
    node, now = Node(case).start(), 1_800_000_000_000
    point = {"length_ms": 5000, "commits_per_second": 300, "mean_ms": 2, "slowest_ms": 8}
    points = [point | {"time_ms": now - 5000 * age} for age in range(119, -1, -1) if age not in (60, 61)]
    points[-2] |= {"commits_per_second": 0, "mean_ms": None, "slowest_ms": None}
    points[0] |= {"commits_per_second": 600}
    changes = [{"time_ms": now - 300_000, "from": 1, "to": 2, "term": 2}]
    seen = node.json("/v1/overview/activity") | {"now_ms": now, "points": points, "leader_changes": changes}
    page.tab.route("**/v1/overview/activity*", lambda route: route.fulfill(json=seen))
    page.open(f"http://{node.admin}/")
    page.expect("now 300", "mean 2", "slowest 8", "1 leader change: node 1 to node 2, 5 min ago.", "10 min ago")
    keep(page, size, "activity-fixed")
    rate = corners(page, "#commit-rate .line")
    assert [it for it in rate if it[0] == "M"] == [("M", approx(0.83), 0), ("M", approx(50.83), 50)]
    assert rate[-2:] == [("L", approx(99.17), 100), ("L", 100, 50)]
    assert corners(page, "#commit-latency path[class=line]")[-1] == ("M", 100, 75)
    assert corners(page, "#commit-rate .change") == [("M", 50, 0)]
    page.click("Log entries")
    page.expect(absent=("Commits a second",))
    seen |= {"points": [], "leader_changes": []}
    page.click("Overview")
    page.expect("No samples yet.")


def test_every_page_names_a_starved_node_and_the_cause(case, page, size):
    cluster = Cluster(case, 3).start()
    sick = cluster.leader()

    def starve():
        os.kill(sick.pid, signal.SIGSTOP)
        time.sleep(0.18)
        os.kill(sick.pid, signal.SIGCONT)
        time.sleep(0.02)

    with repeating(starve):
        for node in cluster.nodes:
            page.open(f"http://{node.admin}/")
            page.expect(f"Node {sick.id} is unfit: its process gets too little CPU time.", "unfit: cpu starved")
            assert page.tab.get_attribute("#state", "class") == "bad"
        page.expect(f"node {sick.id} to node ")
        keep(page, size, "unfit")
    page.expect("All voters are in sync.", absent=(f"Node {sick.id} is unfit",))


def test_the_page_shows_overload_and_a_cause_that_it_does_not_know_as_text(case, page):
    node = Node(case).start()
    nodes = node.json("/v1/overview/nodes")
    cause = {"cause": "<i>new</i>", "message": "<b>it burns</b>"}
    nodes["cluster"]["members"][0]["unfit"] = nodes["cluster"]["overloaded"] = cause
    page.tab.route("**/v1/overview/nodes*", lambda route: route.fulfill(json=nodes))
    page.open(f"http://{node.admin}/")
    page.expect("Node 1 is unfit: <b>it burns</b>.", "unfit: <i>new</i>", "The cluster is overloaded")
