"""Carries a queue and its running worker through the upgrade of rolling_upgrade.py."""

import json
import threading
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from itertools import count
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions
from harness import run, until

JOBS, OUTPUTS, LETTERS = "jobs", "outputs", "dlq.jobs"
# The second group has queues, and no worker.
WORKERS, STOPPED = "workers", "stopped"
# From these levels on there are queues, and a queue begins with its partition.
QUEUE_LEVEL, EARLY_QUEUE_LEVEL = 3, 4
WITHIN_SECONDS = 120
# A poll's jobs must fit into their lock, also on a slow machine.
BACKLOG_MAX = 5


class QueueJobs:
    """An atomic group's worker stores an output for each good job and rejects each bad one, under a single epoch."""

    def __init__(self, program: str, bootstrap: str, proxies: list[str]) -> None:
        self.program, self.bootstrap, self.proxies = program, bootstrap, proxies
        self.config: dict[str, Any] = {"bootstrap.servers": bootstrap, "log_level": 2}
        self.producer = Producer(self.config | {"enable.idempotence": True})
        self.numbers, self.partitions = count(), 1
        self.sent: list[str] = []
        self.begun: set[str] = set()
        self.ending, self.finished = threading.Event(), threading.Event()
        self.katomic(f"topic create {JOBS} {OUTPUTS} --partitions 1")
        self.katomic(f"topic create {LETTERS} --partitions 1 --config errors.deadletterqueue.group.enable=true")
        self.katomic(
            f"group config {WORKERS} katomic.share.acks=atomic share.auto.offset.reset=earliest "
            f"errors.deadletterqueue.topic.name={LETTERS} errors.deadletterqueue.copy.record.enable=true"
        )
        with ShareConsumer(self.config | {"group.id": STOPPED}) as consumer:
            consumer.subscribe([JOBS])
            self.wait("the stopped group has a queue", lambda: not consumer.poll(1) and self.starts(STOPPED))
        self.epoch = until("the epoch", lambda: self.ask(f"queues/{WORKERS}"), WITHIN_SECONDS)["epoch"]
        self.feeder, self.worker = (threading.Thread(target=it, daemon=True) for it in (self.feed, self.work))
        self.feeder.start()
        self.worker.start()

    def katomic(self, words: str) -> str:
        return run(self.program, *words.split(), "--bootstrap", self.bootstrap)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        until(what, condition, WITHIN_SECONDS, 0.5)

    def starts(self, group: str) -> list[int]:
        rows = json.loads(self.katomic(f"group describe {group} --json"))
        return [row["start"] for row in rows if row.get("start") is not None]

    def ask(self, path: str, body: object = None) -> Any:
        """Returns the first answer that is final, or None."""
        data = None if body is None else json.dumps(body).encode()
        for proxy in self.proxies:
            request = Request(f"http://{proxy}/v1/{path}", data, {"Content-Type": "application/json"})
            with suppress(OSError, HTTPException):
                try:
                    with urlopen(request, timeout=3) as response:
                        return json.load(response)
                except HTTPError as error:
                    if error.code not in (503, 504):
                        return json.load(error)
            self.proxies = [*self.proxies[1:], proxy]
        return None

    def feed(self) -> None:
        while not self.ending.wait(0.2):
            if len(self.sent) - len(self.begun) >= BACKLOG_MAX:
                continue
            number = next(self.numbers)
            value = f"{'bad' if number % 10 == 9 else 'good'}-{number}"
            self.sent.append(value)
            self.producer.produce(JOBS, value)
            self.producer.poll(0)

    def work(self) -> None:
        with ShareConsumer(self.config | {"group.id": WORKERS, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([JOBS])
            while not self.finished.is_set():
                for job in consumer.poll(1):
                    consumer.acknowledge(job, self.do(job))

    def do(self, job: Message) -> AcknowledgeType:
        value = (job.value() or b"").decode()
        self.begun.add(value)
        if value.startswith("bad"):
            return AcknowledgeType.REJECT
        place = {"topic": JOBS, "partition": job.partition(), "offset": job.offset()}
        acks = [{"group": WORKERS, "epoch": self.epoch, **place}]
        body = {"records": [{"topic": OUTPUTS, "value": value}], "acks": acks}
        answer = until("an atomic write", lambda: self.ask("atomic", body), WITHIN_SECONDS, 0.2)
        assert answer.get("error") in (None, "CONDITION_FAILED"), answer
        return AcknowledgeType.ACCEPT

    def stored(self, topic: str) -> list[str]:
        assert self.worker.is_alive(), "the queue's worker has failed"
        return self.katomic(f"topic consume {topic}").split()

    def step(self, level: int) -> None:
        """Adds a partition with a job, and waits until all jobs so far are settled."""
        admin = AdminClient(self.config)
        admin.create_partitions([NewPartitions(JOBS, self.partitions + 1)])[JOBS].result(WITHIN_SECONDS)
        added, value = self.partitions, f"good-{next(self.numbers)}"
        self.partitions += 1
        self.wait("the partition", lambda: added in self.producer.list_topics(JOBS, 30).topics[JOBS].partitions)
        self.sent.append(value)
        self.producer.produce(JOBS, value, partition=added)
        self.await_jobs()
        starts = self.starts(STOPPED)
        expected = [0] * (self.partitions if level >= EARLY_QUEUE_LEVEL else 1)
        assert starts == expected, f"at level {level}, the queues of a group without workers start at {starts}"

    def await_jobs(self) -> None:
        sent = set(self.sent)
        self.wait("every job is settled", lambda: sent <= {*self.stored(OUTPUTS), *self.stored(LETTERS)})

    def finish(self) -> int:
        """Checks that each job has one output or one letter, and returns their number."""
        self.ending.set()
        self.feeder.join()
        self.await_jobs()
        for topic, kind in (OUTPUTS, "good"), (LETTERS, "bad"):
            expected = sorted(value for value in self.sent if value.startswith(kind))
            assert sorted(self.stored(topic)) == expected, f"{topic} does not have each {kind} job once"
        self.finished.set()
        self.worker.join()
        return len(self.sent)
