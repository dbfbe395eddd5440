"""Follows records through the status page in Chromium.

`--size pictures=DIR` keeps the screenshots, and `--size update=yes` remakes the one in docs/status-page.md.
"""

import json
import re
import struct

from browser import Browser
from confluent_kafka import AcknowledgeType, ShareConsumer
from harness import HTTP, REGISTRY, ROOT, Cluster, Node, request
from playwright.sync_api import sync_playwright
from pytest import fixture, mark
from shop import FIRST_ID, Shop, post, produce

pytestmark = [
    mark.stage(
        "page-records",
        partitions=(10_000, 120),
        pictures="",
        update="no",
        shows="In Chromium, an order leads to its shipment, and markup stays text. --size update=yes remakes the "
        "manual's screenshot.",
    ),
    mark.full,
    mark.needs("chromium"),
]
MARKUP = '</pre><img src=x onerror="alert(1)"><script>alert(2)</script>'


@fixture(scope="module")
def browser():
    with sync_playwright() as playwright:
        browser = Browser(playwright)
        browser.watch_console()
        yield browser


@fixture
def page(browser, case):
    browser.events.clear()
    yield browser
    browser.open("about:blank")
    assert browser.events == []


@fixture
def keep(page, size):
    """Checks that the view fits a narrow and a wide window."""

    def keep(name, scheme="light"):
        for width in 390, 1200:
            page.picture(ROOT / size.pictures / f"{name}-{width}.png" if size.pictures else None, width, scheme)

    return keep


def test_an_avro_order_leads_to_its_shipment_and_back_on_three_nodes(case, page, keep, size):
    cluster = Cluster(case, 3, [REGISTRY]).start()
    shop, node, wanted = Shop(cluster.leader(), 400), cluster.follower(), FIRST_ID + 17
    shop.ship(16)
    shop.abort(f"aborted {wanted}")
    shop.ship(2)
    case.wait("the follower", lambda: node.json("/v1/overview/group?name=shipping").get("lag") == 382)
    page.open(f"http://user:password@{node.admin}/#view=records")
    page.find(topic="orders", q=f'"id": {wanted}')
    page.follow("Search without the space")
    page.expect("Done. 1 record,")
    page.find(topic="orders, shipments invoices", q=f" {wanted} ")
    page.expect("Done. 3 records", "Covered 436 of 436 offsets in 3 partitions", absent=("aborted",))
    keep("search")
    page.follow("orders[0] @ 17")
    page.expect(f'"id": {wanted},', "source\tweb", "transaction of shipper-1, into invoices, shipments")
    keep("record")
    with page.tab.expect_download() as download:
        page.follow("Download", "#value")
    assert download.value.path().read_bytes() == shop.order(17)["value"]
    page.follow("Schema")
    page.expect('"name": "Order"', "orders-value\t1")
    keep("schema")
    page.tab.go_back()
    page.follow("Commit")
    page.expect("group shipping consumes orders[0], offsets 16–17", "P-17", "keeps the commits since", absent=("P-15",))
    keep("commit")
    if size.update == "yes":
        page.tab.set_viewport_size({"width": 1000, "height": 500})
        page.tab.screenshot(path=ROOT / "docs/status-page.png", full_page=True)
    page.follow("shipments[0] @ 17", "#outputs")
    page.expect('"parcel": "P-17"', "transaction of shipper-1, from orders")
    page.follow("Commit")
    page.follow("orders[0] @ 17", "#inputs")
    page.follow("Records with this key")
    page.tab.reload()
    page.expect("Done. 3 records", "invoices[0] @ 17")
    page.follow("Log entries")
    page.expect("writes shipments[0], offsets 16–17")
    keep("entries")
    page.follow("shipping")
    page.expect("Age of the next record", "orders[0] @ 18")


@mark.long
def test_a_group_shows_its_lag_line_its_rates_and_its_next_record(case, page, keep):
    node = Node(case, [REGISTRY]).start()
    shop = Shop(node, 400)
    shop.ship(1)
    page.open(f"http://{node.admin}/#view=group&name=shipping")
    rates = r"Produced\s+[\d.]+/s.*Consumed\s+[\d.]+/s.*Time to catch up\s+\d"
    case.patience = 120
    case.wait("the rates", lambda: shop.ship(1) or re.search(rates, page.tab.inner_text(".figures"), re.S), 0.5)
    assert "L" in page.tab.get_attribute(".chart .line", "d")
    keep("lag")
    page.follow(f"orders[0] @ {shop.shipped}")
    page.expect(f'"id": {FIRST_ID + shop.shipped},', "No kept commit")


def test_a_job_leads_to_its_output_and_a_dead_letter_to_its_job(case, page, keep):
    node = Node(case, [HTTP]).start()
    node.cli("topic", "create", "jobs", "mail", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    settings = "share.auto.offset.reset=earliest katomic.share.acks=atomic errors.deadletterqueue.topic.name=dlq.jobs"
    node.cli("group", "config", "mailers", *settings.split())
    produce(node, "jobs", {"value": "no address"}, {"value": "greet Ada"})
    config = {"bootstrap.servers": node.kafka, "group.id": "mailers", "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(config) as worker:
        worker.subscribe(["jobs"])
        worker.acknowledge(case.wait("a job", lambda: list(worker.poll(1)))[0], AcknowledgeType.REJECT)
        worker.commit_sync()
    epoch = json.loads(request(node.http, "GET /v1/queues/mailers")[1])["epoch"]
    ack = {"group": "mailers", "epoch": epoch, "topic": "jobs", "partition": 0, "offset": 1}
    post(node.http, "/v1/atomic", {"records": [{"topic": "mail", "value": "Welcome, Ada"}], "acks": [ack]})
    page.open(f"http://{node.admin}/#view=record&topic=jobs&partition=0&offset=1")
    page.follow("Commit")
    page.expect("queue mailers settles jobs[0], offset 1", "greet Ada", "Welcome, Ada")
    page.open(f"http://{node.admin}/#view=record&topic=dlq.jobs&partition=0&offset=0")
    page.expect("__dlq.errors.group\tmailers", "dead letters, from jobs")
    page.follow("Commit")
    page.expect("queue mailers settles jobs[0], offset 0", "no address", "dlq.jobs[0] @ 0")
    keep("dead-letter", "dark")


def test_markup_stays_text_and_odd_records_are_shown(case, page, keep):
    node = Node(case).start()
    node.cli("topic", "create", "odd", "--config", f"message.timestamp.after.max.ms={2**63 - 1}")
    records = [
        {"key": MARKUP, "value": MARKUP + "left\u202eright\n", "headers": {MARKUP: MARKUP, "none": None}},
        {"key": struct.pack(">q", FIRST_ID + 1), "value": "W" * 100_000, "timestamp": 2**62},
        {"key": "", "value": None},
        {"value": json.dumps({'a, "b": [c]': [], "big": 2**64 - 1}, indent="\t")},
    ]
    produce(node, "odd", *records)
    page.open(f"http://{node.admin}/#view=records&topic=odd")
    page.expect("Done. 4 records", MARKUP + r"left\u{202e}right\u{a}", "0020000000000001", "(empty)")
    keep("odd-list")
    page.find(q=MARKUP)
    page.expect("Done. 1 record,", f"header {MARKUP}: {MARKUP}")
    assert page.tab.locator("img, main script").count() == 0
    page.follow("odd[0] @ 0")
    page.expect(f"{MARKUP}\t{MARKUP}", "none\tnull", absent=("\u202e",))
    assert page.tab.inner_text("#key pre") == MARKUP and page.tab.locator("img, main script").count() == 0
    keep("odd-record")
    record = f"http://{node.admin}/#view=record&topic=odd&partition=0&offset="
    page.open(f"{record}1")
    page.expect("This is only the beginning.")
    page.tab.select_option("#key select", "int64")
    page.expect(str(FIRST_ID + 1))
    page.follow("Records with this key")
    page.expect("Done. 1 record,", "odd[0] @ 1")
    page.open(f"{record}3")
    page.expect(json.dumps(json.loads(records[3]["value"]), indent=2))
    page.open(f"{record}4")
    page.expect("no committed record at this offset")
    page.open(f"http://{node.admin}/#view=records&topic=odd&from=yesterday")
    page.expect("Cannot show records:", "expected start, end")
    keep("failed")


def test_a_tail_counts_what_it_skips_and_leaves_the_reader_alone(case, page, keep):
    node = Node(case).start()
    node.cli("topic", "create", "events")
    page.open(f"http://{node.admin}/#view=topic&name=events")
    page.follow("Tail")
    page.expect("Tailing.", "No records so far.")
    page.tab.fill("[name=q]", "half a wo")
    node.cli("topic", "produce", "events", stdin="first\n")
    page.expect("events[0] @ 0")
    assert page.evaluate("document.activeElement.value") == "half a wo"
    page.press("Stop")
    case.wait("the last poll", lambda: not page.evaluate("lastScan.isBusy"))
    produce(node, "events", *({"value": f"event {number}"} for number in range(1, 251)))
    page.press("Go on")
    page.expect("101 records", "Skipped to keep up: 150 offsets.", "event 250")
    keep("tail")
    row = page.tab.get_by_text("event 200")
    row.evaluate("row => row.scrollIntoView()")
    top = row.bounding_box()["y"]
    node.cli("topic", "produce", "events", stdin="after the scroll\n")
    page.expect("after the scroll")
    assert abs(row.bounding_box()["y"] - top) < 2
    row.select_text()
    node.cli("topic", "produce", "events", stdin="after the selection\n")
    case.wait("the next poll", lambda: page.evaluate("lastScan.found") == 103)
    assert page.evaluate("String(getSelection())") == "event 200"


@mark.long
def test_a_long_search_shows_its_progress_and_can_stop_and_go_on(case, page, keep):
    node, held = Node(case).start(), []
    node.cli("topic", "create", "large")
    produce(node, "large", {"value": "needle"}, *[{"value": "hay " * 200_000}] * 200)
    page.tab.route(re.compile("cursor="), lambda route: held.append(route), times=1)
    page.open(f"http://{node.admin}/#view=records&topic=large&q=needle")
    page.expect("Reading.", "of 201 offsets", "No record matches so far.")
    case.wait("the second request", lambda: 0 < float(page.tab.get_attribute("progress", "value")) < 1 and held)
    keep("progress")
    page.press("Stop")
    held[0].continue_()
    case.wait("its answer", lambda: not page.evaluate("lastScan.isBusy"))
    page.expect("Stopped. 0 records")
    page.press("Go on")
    page.expect("Done. 1 record,", "Covered 201 of 201 offsets")


@mark.long
def test_tiered_records_are_read_only_on_request(case, page, keep):
    store = [f"katomic.store.url={case.home}/store", "remote.log.storage.system.enable=true"]
    node = Node(case, [*store, "log.retention.check.interval.ms=200", "katomic.checkpoint.interval.ms=200"]).start()
    settings = "remote.storage.enable=true", "local.retention.ms=1", "segment.ms=1000"
    node.cli("topic", "create", "cold", *(f"--config={setting}" for setting in settings))
    produce(node, "cold", {"value": "needle"})

    def is_evicted():
        node.cli("topic", "produce", "cold", stdin="hay\n")
        return node.json("/v1/overview/records?topic=cold")["progress"]["tiered"]

    case.wait("a segment that is only in the store", is_evicted, 1)
    page.open(f"http://{node.admin}/#view=records&topic=cold&q=needle")
    page.expect("No record matches.", "Only in tiered storage")
    keep("tiered")
    page.follow("Read tiered storage too")
    page.follow("cold[0] @ 0")
    page.expect("Record cold[0] @ 0", "needle")


def test_the_views_fit_with_no_data_and_with_many_partitions(case, page, keep, size):
    node, count = Node(case, [HTTP]).start(), size.partitions
    page.open(f"http://{node.admin}/#view=records")
    page.expect("There are no topics yet.")
    keep("no-topics")
    node.cli("topic", "create", "wide", "--partitions", count)
    page.follow("wide")
    page.expect("No records.", f"in {count:,} partitions")
    keep("no-records")
    for first in range(0, count, 500):
        places = [{"topic": "wide", "partition": number} for number in range(first, min(count, first + 500))]
        records = [place | {"value": f"in partition {place['partition']}."} for place in places]
        offsets = [place | {"group": "readers", "offset": 0} for place in places]
        index = post(node.http, "/v1/atomic", {"records": records, "offsets": offsets})["log_index"]
    page.press("Start again")
    page.expect("Stopped. 100 records")
    keep("many-records")
    page.press("Go on")
    page.expect(f"{min(count, 200)} records")
    page.follow("wide[")
    page.expect("Written by")
    page.tab.go_back()
    page.expect(f"{min(count, 200)} records")
    page.find(q="partition 77.")
    page.expect("Done. 1 record,", "wide[77] @ 0")
    page.open(f"http://{node.admin}/#view=entries&index={index}")
    page.expect("Rows 1 to 100", f"in partition {first}.")
    keep("many-commit")
    page.follow("Next")
    page.expect(f"in partition {first + 100}.")
    page.follow("readers")
    page.expect(f"Lag: {count:,} records.", "Age of the next record")
    keep("many-lag")


def test_a_production_node_names_the_setting(case, page, keep):
    node = Node(case)
    node.flags = ["--mode", "production"]
    page.open(f"http://{node.start().admin}/#view=records")
    page.expect("records are off", "katomic.page.records", absent=("Log in", "Find"))
    keep("off")


def test_a_secured_node_asks_for_a_password_only_after_the_button(case, page, keep):
    node = Node(case, ["super.users=User:admin"])
    node.variables = {"RP_BOOTSTRAP_USER": "admin:correct-horse"}
    node.start().cli("topic", "create", "cards")
    node.cli("topic", "produce", "cards", stdin="card number\n")
    node.cli("group", "reset", "billing", "--topic", "cards", "--to", "earliest", "--create", "--execute")
    node.stop()
    node.settings.append("listener.security.protocol.map=SASL_PLAINTEXT")
    node.start()
    prompts = page.answer_prompts(None, ("admin", "correct-horse"))
    record = "record&topic=cards&partition=0&offset=0"
    for view in "entries", "entries&index=1", "group&name=billing", "schema&id=1", record, "records&topic=cards":
        page.open("about:blank")
        page.open(f"http://{node.admin}/#view={view}")
        page.expect("Log in", absent=("card number",))
    assert prompts == []
    keep("login")
    page.press("Log in")
    page.expect("The login has failed.")
    page.press("Log in")
    page.follow("cards[0] @ 0")
    page.expect("Logged in as User:admin", "Written by", "card number")
    assert len(prompts) == 2
