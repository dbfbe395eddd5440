"""Upgrades three nodes one by one under load, and checks the feature level at each step. See scripts/upgrade.sh."""

import json
import shutil
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Failure, until
from harness.nodes import request
from measure import TOPIC, Writer, at_work, cluster
from offsets_reader import OFFSETS_TOPIC_LEVEL, OffsetsReader
from queue_jobs import QUEUE_LEVEL, QueueJobs
from schema_ids import SchemaIds
from upgrade import compared

COPIES = "copies"
# Unlike COPIES, it never gets send order, so its transactions can stay in memory.
OUTPUTS = "results"
STEPS = "steps"
NODES = ("1", "2", "3")
COORDINATOR_MOVED = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError._TRANSPORT)
WITHIN_SECONDS = 120
# Many checks by the leader, and longer than it counts a silent node as in sync.
OBSERVE_SECONDS = 3
# From this level on, there are send order, atomic writes and the HTTP listeners.
HTTP_LEVEL = 2
# From this level on, the crash of one node aborts no transaction.
STANDBY_LEVEL = 5
LISTENERS = "katomic.registry.addr={registry}\nkatomic.http.proxy.addr={http}"


def fail(reason: str) -> NoReturn:
    print(f"upgrade: FAIL {reason}", flush=True)
    sys.exit(1)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    try:
        until(what, condition, WITHIN_SECONDS, 0.2, (OSError, subprocess.CalledProcessError))
    except Failure as failure:
        fail(str(failure))


class Copier(threading.Thread):
    """A group member that copies every record exactly once, with its offsets in the transaction."""

    def __init__(self, bootstrap: str, name: str, output: str) -> None:
        super().__init__(name=name, daemon=True)
        common = {"bootstrap.servers": bootstrap, "metadata.recovery.strategy": "none", "log_level": 2}
        group = {"group.id": name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(common | group)
        self.settings, self.output = common | {"transactional.id": name}, output
        self.producer = Producer(self.settings)
        self.copied, self.aborted, self.fenced = 0, 0, 0
        self.may_be_fenced = False
        # The offset of the last transaction that it has begun.
        self.attempted = 0
        self.error: str | None = None

    def run(self) -> None:
        try:
            self.producer.init_transactions(60)
            self.consumer.subscribe([TOPIC])
            while True:
                try:
                    self.copy_some()
                except KafkaException as error:
                    if not (self.may_be_fenced and error.args[0].fatal()):
                        raise
                    self.replace_producer()
        except KafkaException as error:
            self.error = str(error)

    def replace_producer(self) -> None:
        """After a fatal error, only the committed offset tells whether the last transaction has committed."""
        self.producer = Producer(self.settings)
        retry(lambda: self.producer.init_transactions(60))
        if self.committed() == self.attempted:
            self.copied = self.attempted
        self.rewind()
        self.fenced += 1

    def copy_some(self) -> None:
        records = [record for record in self.consumer.consume(200, 0.1) if not record.error()]
        # After a rebalance the consumer reads from the committed offset again, which must be the next one to copy.
        if [record.offset() for record in records] != list(range(self.copied, self.copied + len(records))):
            self.rewind()
        elif records:
            self.attempted = self.copied + len(records)
            self.producer.begin_transaction()
            offsets = [TopicPartition(TOPIC, 0, self.attempted)]
            member = self.consumer.consumer_group_metadata()
            try:
                self.send([record.value() for record in records])
                retry(lambda: self.producer.send_offsets_to_transaction(offsets, member, 60))
                retry(lambda: self.producer.commit_transaction(60))
                self.copied += len(records)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                self.aborted += 1
                retry(lambda: self.producer.abort_transaction(60))
                self.rewind()

    def send(self, values: list[bytes | None]) -> None:
        try:
            for value in values:
                self.producer.produce(self.output, value)
        except KafkaException as error:
            # The transaction has failed meanwhile. The next call says how.
            if error.args[0].code() not in (KafkaError._STATE, KafkaError._FATAL):
                raise

    def committed(self) -> int:
        while True:
            try:
                return max(int(self.consumer.committed([TopicPartition(TOPIC, 0)], 60)[0].offset), 0)
            except KafkaException as error:
                # librdkafka does not repeat this request when the coordinator has moved.
                if error.args[0].code() not in COORDINATOR_MOVED:
                    raise
                time.sleep(0.1)

    def rewind(self) -> None:
        """Returns to the group's committed offset, and checks that it is that of the last commit."""
        if (committed := self.committed()) != self.copied:
            self.error = f"the group's offset is {committed} after {self.copied} copies"
        # Fails while the partition is not assigned. The next assignment starts at the committed offset.
        with suppress(KafkaException):
            self.consumer.seek(TopicPartition(TOPIC, 0, self.copied))


def retry(call: Callable[[], object]) -> None:
    for attempts_left in reversed(range(5)):
        try:
            call()
            return
        except KafkaException as error:
            if not attempts_left or not error.args[0].retriable() or error.args[0].txn_requires_abort():
                raise


def read(bootstrap: str, topic: str) -> list[bytes | None]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "reader", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values: list[bytes | None] = []
    while (record := consumer.poll(WITHIN_SECONDS)) is not None:
        error = record.error()
        if error is None:
            values.append(record.value())
        elif error.code() == KafkaError._PARTITION_EOF:
            consumer.close()
            return values
    fail(f"{topic} cannot be read to its end")


class Upgrade:
    """The steps of the upgrade. Each waits until all clients have made progress again."""

    def __init__(self, writers: list[Writer], worker: Copier, copier: Copier) -> None:
        self.dir, self.old, self.new = Path(sys.argv[2]), sys.argv[3], sys.argv[4]
        self.writers, self.worker, self.members = writers, worker, (worker, copier)
        self.running = set(NODES)
        self.initial_level = self.level("1")
        self.schemas = SchemaIds(cluster("bootstrap"))
        self.has_http: dict[str, bool] = {}
        self.receipts = 0
        self.showed_records = request(self.address(cluster("leader"), "ADMIN"), "GET /v1/overview/login")[0] == 200
        self.queue: QueueJobs | None = None
        self.offsets: OffsetsReader | None = None

    def progress(self) -> list[int]:
        for member in self.members:
            if member.error:
                fail(f"the group member {member.name} failed: {member.error}")
        return [len(writer.times) for writer in self.writers] + [member.copied for member in self.members]

    def group_aborts(self) -> int:
        return sum(member.aborted for member in self.members)

    def address(self, node: str, port: str) -> str:
        ports = dict(line.split("=") for line in (self.dir / f"node-{node}/ports").read_text().split())
        return f"{ports['HOST']}:{ports[port]}"

    def get(self, node: str, path: str) -> Any:
        with urllib.request.urlopen(f"http://{self.address(node, 'ADMIN')}{path}", timeout=10) as response:
            return json.load(response)

    def level(self, node: str, which: str = "current") -> int:
        """Returns 0 for a build without feature levels."""
        return int(self.get(node, "/v1/cluster/status").get("feature_level", {}).get(which, 0))

    def output(self, node: str) -> str:
        """Returns what the node has logged since its last start."""
        return (self.dir / f"node-{node}/out.log").read_text().rsplit("=== start", 1)[-1]

    def stop(self, node: str) -> None:
        cluster("stop", node)
        self.running.discard(node)

    def launch(self, node: str, program: str, setting: str = "") -> None:
        self.has_http[node] = program == self.new or self.initial_level >= HTTP_LEVEL
        (self.dir / "settings").write_text(f"{setting}\n{LISTENERS if self.has_http[node] else ''}\n")
        cluster("use", program)
        cluster("start", node)

    def restart(self, node: str, program: str, setting: str = "") -> None:
        self.stop(node)
        self.start(node, program, setting)

    def start(self, node: str, program: str, setting: str = "") -> None:
        self.launch(node, program, setting)
        wait_for(f"node {node} is ready", lambda: self.get(node, "/v1/status/ready"))
        wait_for(f"node {node} follows", lambda: self.get(node, "/v1/cluster/health_overview")["is_healthy"])
        self.running.add(node)

    def lead(self, node: str) -> None:
        wait_for(f"node {node} leads", lambda: cluster("leader") == node or not cluster("transfer", node))

    def expect(self, level: int, step: str) -> None:
        before = self.progress()
        time.sleep(OBSERVE_SECONDS)
        wait_for(
            f"all clients go on ({step})", lambda: all(a < b for a, b in zip(before, self.progress(), strict=True))
        )
        levels = {node: self.level(node) for node in sorted(self.running)}
        if set(levels.values()) != {level}:
            fail(f"{step}: the feature levels are {levels}, not {level}")
        with_http = [node for node in levels if self.has_http.get(node)]
        if wrong := self.schemas.step([self.address(node, "REGISTRY") for node in with_http], level):
            fail(f"{step}: {wrong}")
        self.try_send_order(level, step)
        if level >= HTTP_LEVEL:
            self.repeat_atomic_writes(with_http, step)
        if level >= QUEUE_LEVEL:
            proxies = [self.address(node, "HTTP") for node in NODES]
            self.queue = self.queue or QueueJobs(self.new, cluster("bootstrap"), proxies)
            self.queue.step(level)
        if level >= OFFSETS_TOPIC_LEVEL:
            self.offsets = self.offsets or OffsetsReader(cluster("bootstrap"))
            self.offsets.await_commit("copier", self.progress()[-1])
        print(f"level {level}, node {cluster('leader')} leads: {step}", flush=True)

    def repeat_atomic_writes(self, nodes: list[str], step: str) -> None:
        """Adds an atomic write, and sends all of them to each node. Each must keep its offset."""
        self.receipts += 1
        body = json.dumps({"records": [{"topic": STEPS, "value": "step"}]}).encode()
        for node in nodes:
            for number in range(self.receipts):
                headers = {"Content-Type": "application/json", "Idempotency-Key": str(number)}
                request = urllib.request.Request(f"http://{self.address(node, 'HTTP')}/v1/atomic", body, headers)
                with urllib.request.urlopen(request, timeout=60) as response:
                    if (offset := json.load(response)["records"][0]["offset"]) != number:
                        fail(f"{step}: node {node} gives atomic write {number} the offset {offset}")

    def try_send_order(self, level: int, step: str) -> None:
        """The group member's output gets send order as soon as that is allowed, and not before."""
        change = [self.new, "topic", "alter-config", COPIES, "--set", "katomic.txn.order=send"]
        done = subprocess.run([*change, "--bootstrap", cluster("bootstrap")], capture_output=True, text=True)
        is_refused = "InvalidConfig" in done.stderr and "katomic.txn.order" in done.stderr
        if not (is_refused if level < HTTP_LEVEL else done.returncode == 0):
            fail(f"{step}: at level {level}, send order gives: {done.stdout}{done.stderr}")

    def kill_busy_leader(self, leader: str, *others: str) -> None:
        """Kills nodes while the worker's transactions are in the leader's memory."""
        self.lead(leader)
        describe = [self.new, "txn", "describe", self.worker.name, "--json", "--bootstrap", cluster("bootstrap")]

        def is_in_memory() -> bool:
            copied = self.worker.copied
            wait_for("the worker commits", lambda: self.progress() and self.worker.copied > copied)
            return json.loads(subprocess.check_output(describe))[0]["logged"] is None

        wait_for("the worker is busy", is_in_memory)
        cluster("kill", leader, *others)
        self.running -= {leader, *others}

    def crash_leader(self, leader: str, program: str, step: str) -> None:
        """The next leader must recover the standby, so that no client notices."""
        aborts = self.group_aborts()
        self.kill_busy_leader(leader)
        self.expect(self.initial_level, step)
        if self.group_aborts() > aborts:
            fail(f"{step}: a transaction of a group member was aborted")
        self.start(leader, program)

    def lose_standby(self, new: str, old: str) -> None:
        """Kills the only new node, which leads, and an old one. The next leader is old, and has too few standbys."""
        aborts = [len(writer.aborted) for writer in self.writers]
        self.worker.may_be_fenced = True
        self.kill_busy_leader(new, old)
        self.launch(old, self.old)
        wait_for(f"node {old} is ready", lambda: self.get(old, "/v1/status/ready"))
        self.running.add(old)
        self.expect(self.initial_level, "an old leader follows two crashes")
        self.worker.may_be_fenced = False
        for writer, count in zip(self.writers, aborts, strict=True):
            del writer.aborted[count:]
        self.start(new, self.new)

    def crash_new_leader(self, new: str, old: str) -> None:
        self.crash_leader(new, self.new, "an old leader has recovered the standby of a new one")
        # 0.5.0 gives the worker no grant, and fences it for one that it cannot settle.
        gives_grants = [b" 0.5.0 " not in subprocess.check_output([it, "--version"]) for it in (self.old, self.new)]
        # A stall just before the kill can cost the worker its grant.
        for _ in range(3):
            self.lose_standby(new, old)
            if self.worker.fenced or gives_grants != [False, True]:
                return
        fail("the old leader has not fenced the worker, so the new one gave it no grant")

    def run(self) -> int:
        """Returns the feature level at the end."""
        last = cluster("leader")
        first, second = (node for node in NODES if node != last)
        held = self.initial_level
        if held >= QUEUE_LEVEL:
            # The worker needs an HTTP listener while the first node restarts.
            self.restart(second, self.old)
            self.expect(held, "all nodes are old")
        self.restart(first, self.new)
        self.expect(held, "an old leader has a new follower")
        self.lead(first)
        self.expect(held, "a new leader has two old followers")
        if held >= STANDBY_LEVEL:
            self.crash_new_leader(first, second)
            self.lead(first)
        self.restart(second, self.new)
        self.expect(held, "one old follower is left")
        if held >= STANDBY_LEVEL:
            self.crash_leader(last, self.old, "a new leader has recovered the standby of an old one")
        self.stop(last)
        self.expect(held, "the last old node is down")
        self.restart(last, self.new, f"katomic.feature.level.max={held}")
        self.expect(held, "all nodes are new, and a follower's setting holds the level")
        self.lead(last)
        self.expect(held, "that node leads")
        self.restart(last, self.old)
        self.lead(last)
        self.expect(held, "it is rolled back, and leads two new followers")
        self.stop(last)
        shutil.copytree(self.dir / f"node-{last}/data/katomic", self.dir / "before-the-raise")
        self.restart(last, self.new)
        latest = self.level(last, "supported")
        wait_for("the level is raised", lambda: all(self.level(node) == latest for node in NODES))
        self.expect(latest, "the last node is upgraded")
        if latest > held:
            self.late_rollback(last)
            self.stale_member(last, latest)
            self.restart(last, self.new)
            self.expect(latest, "the new build runs again on the directory that the old one refused")
        aborts = self.group_aborts()
        self.restart(cluster("leader"), self.new)
        self.expect(latest, "the leader is restarted")
        if latest > 0 and self.group_aborts() > aborts:
            fail("a planned restart of the upgraded cluster aborted a transaction of the group member")
        if self.queue:
            print(f"each of {self.queue.finish()} jobs has one output or one dead letter", flush=True)
        self.turn_records_on()
        print(f"every node has kept all {len(self.schemas.known)} schema ids", flush=True)
        return latest

    def turn_records_on(self) -> None:
        """An upgraded node shows records only with the setting, unless the old build showed them too."""
        path, body = f"/v1/overview/records?topic={STEPS}", '{"upsert": {"katomic.page.records": true}, "remove": []}'
        statuses = {request(self.address(node, "ADMIN"), f"GET {path}")[0] for node in NODES}
        if statuses != {200 if self.showed_records else 403}:
            fail(f"without the setting, the upgraded nodes answer a request for records with {statuses}")
        admin = self.address(cluster("leader"), "ADMIN")
        wait_for("records are turned on", lambda: request(admin, "PUT /v1/cluster_config", body)[0] == 200)
        wait_for(
            "every node shows the atomic writes",
            lambda: all(len(self.get(node, path)["records"]) == self.receipts for node in NODES),
        )

    def late_rollback(self, node: str) -> None:
        self.stop(node)
        self.launch(node, self.old)
        wait_for("the old build has ended", lambda: " down " in cluster("status").splitlines()[int(node) - 1])
        output = self.output(node)
        # The HTTP listeners open before the log is read.
        has_served = "serving" in output.replace("serving HTTP", "")
        if has_served or not any(word in output for word in ("format", "version", "feature level")):
            fail(f"the old build did not refuse the directory clearly: {output}")
        print(f"the old build says: {output.splitlines()[-1]}", flush=True)

    def stale_member(self, node: str, level: int) -> None:
        """Runs the old build on a directory that lacks the raise, like a member that was rolled back just before it."""
        data = self.dir / f"node-{node}/data/katomic"
        aside = data.rename(self.dir / "after-the-raise")
        (self.dir / "before-the-raise").rename(data)
        self.launch(node, self.old)
        reasons = "speaks version", "feature level"
        wait_for("the old build logs why it is left out", lambda: any(why in self.output(node) for why in reasons))
        self.expect(level, "an old member is back, and is refused")
        with suppress(OSError):
            self.get(node, "/v1/status/ready")
            fail("the old member calls itself ready")
        self.stop(node)
        shutil.rmtree(data)
        aside.rename(data)


def main() -> None:
    bootstrap = cluster("bootstrap")
    writers = at_work(bootstrap)
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 2})
    for created in admin.create_topics([NewTopic(name, 1, 3) for name in (COPIES, OUTPUTS, STEPS)]).values():
        created.result(30)
    worker, copier = Copier(bootstrap, "worker", OUTPUTS), Copier(bootstrap, "copier", COPIES)
    worker.start()
    copier.start()
    upgrade = Upgrade(writers, worker, copier)
    wait_for("all clients work", lambda: all(upgrade.progress()))
    level = upgrade.run()
    if wrong := compared(bootstrap, writers):
        fail(wrong)
    if errors := [text for writer in writers for text in writer.failed + writer.aborted]:
        fail(f"{len(errors)} writes failed: {errors[0]}")
    written = read(bootstrap, TOPIC)
    wait_for("every record is copied", lambda: min(upgrade.progress()[-2:]) >= len(written))
    for topic in COPIES, OUTPUTS:
        if (copies := read(bootstrap, topic)) != written:
            lost, doubled = Counter(written) - Counter(copies), Counter(copies) - Counter(written)
            fail(f"the records of {topic} differ: {lost.total()} lost, {doubled.total()} doubled")
    errors_handled = f"group_aborts={upgrade.group_aborts()} fenced={worker.fenced}"
    print(f"upgrade: PASS level={level} written={len(written)} copied={len(copies)} {errors_handled}")


if __name__ == "__main__":
    try:
        main()
    except (AssertionError, Failure) as problem:
        fail(str(problem))
