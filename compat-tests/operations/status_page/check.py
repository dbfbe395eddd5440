"""Fills a three-node cluster, and uses its status page in a browser. scripts/status_page.sh runs it.

usage: check.py CLUSTER_DIR PICTURES_DIR BOOTSTRAP ADMIN1 ADMIN2 ADMIN3
"""

import sys
from functools import partial
from pathlib import Path

from browser import WAIT_SECONDS, Browser
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import ROOT, Failure, run, until
from playwright.sync_api import sync_playwright
from queues import check_share_group

from link import check_link

MARKUP = '<img src=x onerror="alert(1)">'
# Each name of a group, and the beginning of what the page shows for it.
HOSTILE = {
    MARKUP: MARKUP,
    "..": "..",
    "a/b?c=d&view=topic#%41+": "a/b?c=d&view=topic#%41+",
    "left\u202eright\n\x1b[31m": r"left\u{202e}right\u{a}\u{1b}[31m",
    "Z" + "\u0301\u0316" * 50: "Z\u0301",
    "W" * 30_000: "W" * 127 + "…",
}
LONG_TOPIC = "long-" + "x" * 244
NARROW = 390


def fill(bootstrap: str) -> list[object]:
    """Writes what the checks look for. Returns the clients that must stay connected."""
    common: dict[str, str | int | float | bool] = {"bootstrap.servers": bootstrap, "log_level": 2}
    admin = AdminClient(common)
    topics = [NewTopic("orders", 3, config={"retention.ms": "86400000"}), NewTopic("invoices", 2)]
    for created in admin.create_topics([*topics, NewTopic("wide", 250), NewTopic(LONG_TOPIC, 1)]).values():
        created.result(WAIT_SECONDS)
    for offset, name in enumerate(HOSTILE):
        idle = Consumer(common | {"group.id": name})
        idle.commit(offsets=[TopicPartition("orders", 0, 100 + offset)], asynchronous=False)
        idle.close()
    producer = Producer(common)
    for _ in range(1000):
        producer.produce("orders", b"card number", partition=0)
    producer.flush(WAIT_SECONDS)
    member = Consumer(common | {"group.id": "billing", "client.id": MARKUP, "enable.auto.commit": False})
    member.subscribe(["orders"])
    until("the member has partitions", lambda: member.poll(0) or member.assignment())
    biller, stuck = (Producer(common | {"transactional.id": name}) for name in ("biller-1", MARKUP))
    for transactional in (stuck, biller):
        transactional.init_transactions(WAIT_SECONDS)
        transactional.begin_transaction()
        for topic, partition in [("invoices", 1)] * 3 + [("orders", 2)]:
            transactional.produce(topic, b"card number", partition=partition)
        transactional.flush(WAIT_SECONDS)
    consumed = [TopicPartition("orders", 0, 960)]
    biller.send_offsets_to_transaction(consumed, member.consumer_group_metadata(), WAIT_SECONDS)
    biller.commit_transaction(WAIT_SECONDS)
    return [member, stuck]


def check_views(page: Browser, pictures: Path) -> None:
    def keep(name: str) -> None:
        page.picture(pictures / f"{name}-narrow.png", NARROW)
        page.picture(pictures / f"{name}.png")

    page.expect("All voters are in sync.", "orders\t3\t1,001", "billing\t1\t41", "Open transactions: 1", "iB of ")
    page.expect(*HOSTILE.values(), LONG_TOPIC)
    page.expect("Protected by the standby on nodes 1, 2, 3", absent=("As a new leader",))
    keep("overview")
    page.click("orders")
    page.expect("Topic orders", "retention.ms\t86400000 (1 d)\ttopic", "0\t0\t1,000\t1,000")
    keep("topic")
    page.click("billing")
    page.expect("Group billing", "Stable. Lag: 41 records.", f"{MARKUP}\t127.0.0.1\t3", "orders\t0\t40\t960\t1,000")
    keep("group")
    page.click("Log entries")
    commit = "invoices[1]: 3 records, offsets 0–2\norders[2]: 1 record, offset 0\n"
    page.expect(commit + "group billing commits orders[0] at 960", absent=("card number",))
    keep("entries")
    page.search("BILLER")
    page.expect(commit, absent=("create topics",))


def check_navigation(page: Browser, pictures: Path) -> None:
    for offset, shown in enumerate(HOSTILE.values()):
        page.click("Overview")
        page.expect("Topics: 4")
        page.click(shown)
        page.expect(f"Group {shown}", f"Lag: {901 - offset} records.")
    page.picture(pictures / "long-name-narrow.png", NARROW)
    if page.evaluate("document.images.length"):
        raise Failure("a name has become an element")
    page.search("wid")
    page.expect("Topics: 1", "Groups: 0", absent=("orders",))
    page.click("wide")
    for rows in ("Rows 1 to 100", "Rows 101 to 200"):
        page.expect(rows)
        page.click("Next")
    page.expect("Rows 201 to 250", absent=("Next",))
    page.evaluate("history.back()")
    page.expect("Rows 101 to 200")
    page.evaluate("location.hash = 'view=topic&name=missing'")
    page.expect("there is no topic of this name", absent=("Rows",))


def main() -> None:
    directory, pictures, bootstrap, admins = Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], sys.argv[4:]
    cluster = partial(run, ROOT / "scripts/cluster.sh", "--dir", directory)
    with sync_playwright() as playwright:
        page = Browser(playwright)
        _clients = fill(bootstrap)
        leader = int(cluster("leader"))
        first, last = leader % 3 + 1, (leader + 1) % 3 + 1
        # Operators put the login into the URL, which the page's own requests must cope with.
        page.open(f"http://user:password@{admins[leader - 1]}/")
        check_views(page, pictures)
        check_navigation(page, pictures)
        check_link(page, directory, pictures, bootstrap)
        check_share_group(page, pictures, bootstrap, admins[leader - 1], admins[first - 1])
        page.open(f"http://{admins[last - 1]}/")
        page.expect(f"This is node {last}", "billing\t1\t41")
        page.expect(f"Only the leader's page, on node {leader}, says whether they are protected.")
        cluster("kill", str(first))
        page.expect(f"Down: node {first}.", f"{first}\tdown", absent=("All voters are in sync.",))
        page.picture(pictures / "node-down.png")
        page.open(f"http://{admins[leader - 1]}/")
        page.expect("Protected by the log, because too few voters hold the standby.")
        page.open(f"http://{admins[last - 1]}/")
        page.expect(f"This is node {last}", "billing\t1\t41")
        cluster("kill", str(leader))
        page.expect("No node leads", f"{leader}\tdown", "orders\t3\t1,001")
        page.picture(pictures / "no-leader-dark.png", scheme="dark")
        cluster("kill", str(last))
        page.expect("This node cannot be asked", "Out of date")
        page.picture(pictures / "unreachable.png")


if __name__ == "__main__":
    main()
