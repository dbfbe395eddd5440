"""Loses all three disks under transactional load with faults, and checks restores of the end and of earlier moments."""

import contextlib
import datetime
import os
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from history import Content, History
from processes import Cluster, Failure, Node, Store, client, cluster, katomic, now_ms, say, until, verified_batches

SETTINGS = [
    "katomic.txn.logged.id.prefixes=logged",
    "katomic.checkpoint.interval.ms=1000",
    "log.cleaner.backoff.ms=1000",
]
BACKUP_ON = "katomic.backup.retention.ms=86400000"
TIERED = ["remote.storage.enable=true", "segment.bytes=65536", "local.retention.bytes=65536"]
# The records of the topic that is deleted by mistake, most of which are only in the store by then.
MISTAKE = "".join(f"line {number} {'x' * 100}\n" for number in range(4000))
FAULTS = ["kill the leader", "pause the store", "move the leadership", "pause the leader", "kill a follower"]
FAULTS += ["pause a follower"]


class Load:
    def __init__(self, nodes: Cluster, out: Path) -> None:
        self.journal = out / "journal"
        with self.journal.open("wb") as journal, (out / "load.log").open("wb") as log:
            words = [os.environ["BACKUP_CLIENT"], "transact", "--bootstrap", nodes.bootstrap]
            self.process = subprocess.Popen(words, stdout=journal, stderr=log)

    def wait_for_commits(self) -> None:
        def commits() -> int:
            if self.process.poll() is not None:
                raise Failure("the load has ended: see load.log")
            return self.journal.read_bytes().count(b"committed")

        before = commits()
        until("transactions commit", lambda: commits() >= before + 20, every=0.1)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


def pause(pid: int, seconds: float) -> None:
    os.kill(pid, signal.SIGSTOP)
    try:
        time.sleep(seconds)
    finally:
        os.kill(pid, signal.SIGCONT)


def inject(fault: str, nodes: Cluster, store: Store) -> None:
    leader = nodes.leader()
    follower = random.choice([node for node in nodes.nodes if node is not leader])
    node = leader if fault.endswith("leader") else follower
    if fault == "pause the store":
        pause(store.pid, random.uniform(1, 4))
    elif fault == "move the leadership":
        nodes.transfer(follower)
    elif fault.startswith("pause"):
        pause(node.pid, random.uniform(0.5, 3))
    else:
        node.kill()
        time.sleep(random.uniform(0, 2))
        node.start()
        node.wait_for("ready")


def turn_backup_on(nodes: Cluster, store: Store) -> None:
    """Turns it on once segments have left the disks, so that the first base depends on archived segments."""
    until("segments are evicted", lambda: nodes.leader().metric("katomic_archive_evicted_bytes_total"), every=0.2)
    nodes.kill()
    for node in nodes.nodes:
        node.settings.append(BACKUP_ON)
    nodes.start()
    verified_batches(source(store))


def source(store: Store) -> list[str]:
    return ["--from", store.url("disaster"), "--endpoint", store.endpoint]


def live_and_die(store: Store, out: Path, seconds: float) -> tuple[History, dict[str, int]]:
    """Returns the history, and the times at which the backup began, the topic was deleted and the nodes were killed."""
    times, faults = {}, 0
    with cluster(out / "lost", 3, SETTINGS + store.settings("disaster")) as nodes, contextlib.ExitStack() as stack:
        nodes.create_topic("plain", 2, "segment.bytes=65536")
        nodes.create_topic("compacted", 1, "segment.bytes=65536", "cleanup.policy=compact")
        nodes.create_topic("tiered", 2, *TIERED)
        nodes.create_topic("mistake", 1, "max.message.bytes=32768", *TIERED)
        katomic("topic", "produce", "mistake", "--bootstrap", nodes.bootstrap, stdin=MISTAKE)
        load = Load(nodes, out)
        stack.callback(load.stop)
        load.wait_for_commits()
        turn_backup_on(nodes, store)
        times["backup"], began = now_ms(), time.monotonic()
        say(f"the backup is on; faults for {seconds:.0f} s")
        load.wait_for_commits()
        while time.monotonic() < began + seconds or "deletion" not in times:
            # The first pass is in order, so that a short run has the most important kinds.
            fault = FAULTS[faults] if faults < len(FAULTS) else random.choice(FAULTS)
            say(fault)
            faults += 1
            inject(fault, nodes, store)
            load.wait_for_commits()
            time.sleep(random.uniform(0, 1))
            if "deletion" not in times and time.monotonic() > began + seconds / 2:
                say("delete a topic by mistake")
                times["deletion"] = now_ms()
                time.sleep(0.05)
                katomic("topic", "delete", "mistake", "--bootstrap", nodes.bootstrap)
        time.sleep(random.uniform(2, 3))
        load.wait_for_commits()
        times["disaster"] = now_ms()
        nodes.kill()
    history = History(load.journal.read_text())
    outcomes = ", ".join(f"{count} {outcome}" for outcome, count in sorted(history.outcomes().items()))
    say(f"all nodes are killed and their disks deleted, after {faults} faults; transactions: {outcomes}")
    return history, times


@contextlib.contextmanager
def restored(store: Store, out: Path, moment_ms: int | None, prefix: str | None) -> Iterator[Node]:
    """Restores and starts a node. Its archived segments go to a new prefix of the store, or else to its disk."""
    node = Node(1, out / "restored", store.settings(prefix) if prefix else [])
    flags = ["--store", store.url(prefix)] if prefix else ["--download-all"]
    if moment_ms is not None:
        moment = datetime.datetime.fromtimestamp(0, datetime.UTC) + datetime.timedelta(milliseconds=moment_ms)
        flags += ["--to-time", moment.isoformat(timespec="milliseconds")]
    katomic("restore", *source(store), "--data-dir", node.directory, "--node-id", node.id, *flags)
    try:
        node.start()
        node.wait_for("ready")
        yield node
    finally:
        node.kill()
    shutil.rmtree(node.directory)


def content_of(node: Node) -> Content:
    return Content.parse(client("dump", "--bootstrap", node.kafka))


def require_none(what: str, problems: list[str]) -> None:
    if problems:
        raise Failure(f"{what} has {len(problems)} problems:\n" + "\n".join(problems[:20]))


def run(store: Store, out: Path, seconds: float, moments: int, loss_max: float) -> str:
    history, times = live_and_die(store, out, seconds)
    began = time.monotonic()
    with restored(store, out, None, "latest") as node:
        took, latest = time.monotonic() - began, content_of(node)
        if "mistake" in katomic("topic", "list", "--bootstrap", node.kafka):
            raise Failure("the latest state has the deleted topic")
    require_none("the latest state", history.problems(latest))
    lost = history.missing(latest)
    loss = max(0, times["disaster"] - lost[0][0]) / 1000 if lost else 0
    say(f"restored in {took:.1f} s: {len(latest.names())} transactions; {len(lost)} of the last {loss:.3f} s are lost")
    if loss > loss_max:
        raise Failure(f"the restore has lost {loss:.3f} s, and may lose {loss_max} s")

    with restored(store, out, times["deletion"], None) as node:
        require_none("the moment before the deletion", history.problems_at(times["deletion"], content_of(node), latest))
        if katomic("topic", "consume", "mistake", "--offset", "start", "--bootstrap", node.kafka) != MISTAKE:
            raise Failure("the deleted topic has come back with other records")
    say("the deleted topic has come back with all its records")

    end_ms = max(history.endings[name].sent_ms for name in latest.names())
    for number in range(1, moments + 1):
        moment = random.randrange(times["backup"], end_ms)
        with restored(store, out, moment, f"moment-{number}" if number % 5 == 2 else None) as node:
            content = content_of(node)
            require_none(f"the moment {moment}", history.problems_at(moment, content, latest))
        before = (times["disaster"] - moment) / 1000
        say(f"moment {number} of {moments}, {before:.3f} s before the end: {len(content.names())} whole transactions")
    return f"lost_seconds={loss:.3f} lost_transactions={len(lost)} of {len(history.acknowledged)} moments={moments}"
