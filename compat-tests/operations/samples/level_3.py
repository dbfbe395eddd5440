"""Has a released build write samples of what feature level 3 stores. See write.py, and the README of the samples.

    python compat-tests/operations/samples/level_3.py PROGRAM src/log/tests/samples/RELEASE
"""

import json
import sys
import tempfile
import urllib.request
from pathlib import Path

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from level_1 import SECURED, katomic
from level_2 import (
    PROXY,
    REGISTRY,
    SOURCE,
    ask,
    promote,
    write,
    write_link,
    write_receipt_and_schemas,
    write_send_order,
    write_source,
)
from write import ADMIN, KAFKA, address, client, create_topic, keep, ready, running, send, wait_for, write_log_only

TAKES_LETTERS = "errors.deadletterqueue.group.enable"
BACKOFF = "katomic.share.retry.backoff.ms"


def work(group: str, verdicts: dict[int, AcknowledgeType]) -> None:
    """Acknowledges the jobs at these offsets. No other may be delivered."""
    with ShareConsumer(client(**{"group.id": group, "share.acknowledgement.mode": "explicit"})) as consumer:
        consumer.subscribe(["jobs"])

        def is_done() -> bool:
            for job in consumer.poll(1):
                consumer.acknowledge(job, verdicts.pop(job.offset() or 0))
            consumer.commit_sync(30)
            return not verdicts

        wait_for("the jobs", is_done)


def write_queue() -> None:
    """Job 0 has a letter, 1 has failed once, 2 and 4 are accepted, 3 is owed a letter, and 5 was never delivered."""
    create_topic("jobs", {})
    create_topic("dlq.jobs", {TAKES_LETTERS: "true"})
    katomic(
        f"group config mailers share.auto.offset.reset=earliest share.delivery.count.limit=7 {BACKOFF}=60000 "
        "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true"
    )
    producer = Producer(client())
    send(producer, "jobs", "job-0")
    work("mailers", {0: AcknowledgeType.REJECT})
    wait_for("the letter", lambda: katomic("topic consume dlq.jobs"))
    katomic(f"topic alter-config dlq.jobs --set {TAKES_LETTERS}=false")
    send(producer, "jobs", "job-1", "job-2", "job-3", "job-4")
    accepted = dict.fromkeys([2, 4], AcknowledgeType.ACCEPT)
    work("mailers", accepted | {1: AcknowledgeType.RELEASE, 3: AcknowledgeType.REJECT})
    katomic(f"group config mailers --reset {BACKOFF}")
    send(producer, "jobs", "job-5")
    katomic("group config unused consumer.session.timeout.ms=50000")


def write_atomic_queue() -> None:
    """Every job has failed once. Job 2 is then settled with an output, whose key is the group's epoch."""
    create_topic("bills", {})
    katomic(f"group config billers share.auto.offset.reset=earliest katomic.share.acks=atomic {BACKOFF}=60000")
    work("billers", dict.fromkeys(range(6), AcknowledgeType.RELEASE))
    with urllib.request.urlopen(f"http://{PROXY}/v1/queues/billers", timeout=30) as response:
        epoch = json.load(response)["epoch"]
    ack = {"group": "billers", "epoch": epoch, "topic": "jobs", "partition": 0, "offset": 2}
    ask("POST", f"{PROXY}/v1/atomic", {"records": [{"topic": "bills", "key": epoch, "value": "v"}], "acks": [ack]})


def write_context() -> None:
    ask("POST", f"{REGISTRY}/subjects/:.billing:jobs-value/versions", {"schema": '"double"'})
    ask("PUT", f"{REGISTRY}/config/:.billing:", {"compatibility": "FULL"})


def write_link_options() -> None:
    katomic(f"link update --ignore-groups console.* --acls --quotas --admin-addr {address(1, ADMIN)}")
    wait_for("the source's quota", lambda: "123456" in katomic("quota list"))


def write_samples(out: Path, *names: str) -> None:
    """Writes these data directories, and the peer frames."""
    out.mkdir(parents=True)
    steps = [write_receipt_and_schemas, write_send_order, write_context, write_link, write_link_options]
    # They come last, because a link raises the term, and that changes a group's epoch.
    queues = [write_queue, write_atomic_queue]
    with tempfile.TemporaryDirectory() as scratch, running(Path(scratch) / "source", SOURCE, *SECURED):
        ready(SOURCE)
        write_source()
        katomic(f"quota set --for-user ann producer_byte_rate=123456 --bootstrap {address(SOURCE, KAFKA)}")
        for name in names:
            data = Path(scratch) / name
            write(data, name, [*steps, promote, *queues] if name == "promoted" else steps + queues)
            # It names the folder of the store on this machine.
            (data / "store.json").unlink(missing_ok=True)
            keep(data, out / name)
        write_log_only(Path(scratch) / "first", out)


if __name__ == "__main__":
    write_samples(Path(sys.argv[2]), "linked", "killed", "promoted")
