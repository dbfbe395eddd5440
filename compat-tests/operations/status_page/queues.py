"""Gives a share group a member, locks and a dead letter that must wait, and looks at it on two nodes' pages."""

import os
from functools import partial
from pathlib import Path

from browser import Browser
from confluent_kafka import AcknowledgeType, ShareConsumer
from harness import run, until

GROUP = "<b>mailer"


def check_share_group(page: Browser, pictures: Path, bootstrap: str, leader: str, follower: str) -> None:
    topic, group = (partial(run, os.environ["KATOMIC_BIN"], command, "-b", bootstrap) for command in ("topic", "group"))
    topic("create", "dlq.mail", "--config", "errors.deadletterqueue.group.enable=true")
    group("config", GROUP, "share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dlq.mail")
    topic("delete", "dlq.mail")
    worker = ShareConsumer(
        {"bootstrap.servers": bootstrap, "group.id": GROUP, "share.acknowledgement.mode": "explicit"}
    )
    worker.subscribe(["invoices"])
    worker.acknowledge(until("the worker has records", lambda: list(worker.poll(1)))[0], AcknowledgeType.REJECT)
    worker.commit_sync()
    page.open(f"http://{leader}/")
    page.expect(f"{GROUP} (share group)\t1\t2")
    page.click(GROUP)
    page.expect(f"Share group {GROUP}", "Stable. Lag: 2 records.", "Members: 1", "invoices\t1\t2\t1\t3\t2\t0\t1")
    page.expect("the dead-letter topic does not exist. The group owes 1.", "share.auto.offset.reset\tearliest")
    page.picture(pictures / "share-group-narrow.png", 390)
    page.picture(pictures / "share-group.png")
    page.open(f"http://{follower}/#view=topic&name=invoices")
    page.expect(f"{GROUP} (share group)\t2")
    page.click(GROUP)
    page.expect("Only the leader's page shows members and locks.", "invoices\t1\t2\t1\t3\t–\t–\t1")
    worker.close()
