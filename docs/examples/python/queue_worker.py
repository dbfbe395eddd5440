"""Writes one mail for each job of a queue. One atomic write stores the mail and completes the job."""

import base64
import logging
import os
import signal
import sys
import time
from collections import deque
from typing import Any

import urllib3
from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer

CLUSTER = {"bootstrap.servers": os.getenv("KATOMIC_BOOTSTRAP", "127.0.0.1:9092")}
NODES = deque(os.getenv("WORKER_HTTP", "127.0.0.1:8082").split(","))
HTTP = urllib3.PoolManager(retries=False, timeout=30)
GROUP = "mailers"


def call(method: str, path: str, body: object = None, patience: float = 300) -> Any:
    """Repeats a request at one node after another, until its outcome is known. A repeated write stores nothing."""
    deadline = time.monotonic() + patience
    while time.monotonic() < deadline:
        for _ in range(len(NODES)):
            try:
                response = HTTP.request(method, f"http://{NODES[0]}/v1/{path}", json=body)
                if response.status not in (503, 504):
                    return response.json()
                logging.warning("retrying: %s", response.json())
                deadline = time.monotonic() + patience
            except (urllib3.exceptions.HTTPError, ValueError) as error:
                logging.warning("retrying: no answer from %s: %s", NODES[0], error)
            NODES.rotate()
        time.sleep(1)
    sys.exit(f"stopped: no HTTP port at {','.join(NODES)}. Start the node with --http-proxy-addr, or set WORKER_HTTP")


def read_epoch(patience: float) -> str:
    """Exits unless the group is atomic. Any other group drops a job after a few failed deliveries."""
    answer = call("GET", f"queues/{GROUP}", patience=patience)
    if answer.get("error") not in (None, "GROUP_ID_NOT_FOUND"):
        sys.exit(f"stopped: cannot read the epoch of {GROUP}: {answer}")
    if not answer.get("atomic"):
        settings = "katomic.share.acks=atomic share.auto.offset.reset=earliest"
        sys.exit(f"stopped: the group is not atomic. Run: katomic group config {GROUP} {settings}")
    return str(answer["epoch"])


def outputs(job: Message) -> list[dict[str, str]]:
    """Does the job. It can run twice, but only one run's records are stored."""
    return [{"topic": "mail", "value_base64": base64.b64encode(b"Welcome, " + (job.value() or b"")).decode()}]


def work(consumer: ShareConsumer, epoch: str) -> None:
    """Returns when the epoch has changed."""
    while True:
        for job in consumer.poll(1):
            if job.error() is not None:
                raise KafkaException(job.error())
            ack = dict(group=GROUP, epoch=epoch, topic=job.topic(), partition=job.partition(), offset=job.offset())
            answer = call("POST", "atomic", {"records": outputs(job), "acks": [ack]})
            if "log_index" in answer or answer["error"] == "CONDITION_FAILED":  # Settled now, or earlier.
                logging.info("finished job %s of partition %s", job.offset(), job.partition())
                consumer.acknowledge(job, AcknowledgeType.ACCEPT)
            elif answer["error"] == "STALE_EPOCH":
                logging.warning("starting again: %s", answer)
                return
            elif answer["error_code"] in (413, 422):  # This job's output is refused. Other jobs may succeed.
                logging.warning("releasing job %s of partition %s: %s", job.offset(), job.partition(), answer)
                consumer.acknowledge(job, AcknowledgeType.RELEASE)
            else:
                sys.exit(f"stopped: {answer}")


def main() -> None:
    epoch = read_epoch(patience=3)  # Always before the consumer exists, so that no job is older than the epoch.
    while True:
        # In the default mode, a poll accepts all jobs of the previous one, whatever became of them.
        with ShareConsumer({**CLUSTER, "group.id": GROUP, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe(["jobs"])
            work(consumer, epoch)
        epoch = read_epoch(patience=300)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # It is safe to end at any moment.
    try:
        main()
    except KafkaException as fatal:
        sys.exit(f"stopped: {fatal}")
