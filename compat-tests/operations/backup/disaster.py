"""Loses all three disks under transactional load with faults, and checks restores of the end and of earlier moments."""

import contextlib
import datetime
import os
import random
import shutil
import signal
import time
from collections.abc import Iterator

from commands import client, client_program, create_topic, verified_batches
from harness import Case, Cluster, Failure, Node, run, say, until
from harness.store import Store
from history import Content, History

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


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Load:
    def __init__(self, nodes: Cluster) -> None:
        self.journal, words = (
            nodes.case.home / "journal",
            [client_program(), "transact", "--bootstrap", nodes.bootstrap],
        )
        with self.journal.open("wb") as journal:
            self.process = nodes.case.spawn("load", words, stdout=journal)

    def commits(self) -> int:
        self.process.check_running()
        return self.journal.read_bytes().count(b"committed")

    def wait_for_commits(self) -> None:
        before = self.commits()
        until("transactions commit", lambda: self.commits() >= before + 20, 120)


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


def turn_backup_on(nodes: Cluster, store: Store) -> None:
    """Turns it on once segments have left the disks, so that the first base depends on archived segments."""
    until("segments are evicted", lambda: nodes.leader().metric("katomic_archive_evicted_bytes_total"), 120, 0.2)
    nodes.kill()
    for node in nodes.nodes:
        node.settings.append(BACKUP_ON)
    nodes.start()
    verified_batches(nodes.case, source(store))


def source(store: Store) -> list[str]:
    return ["--from", store.url("disaster"), "--endpoint", store.endpoint]


def live_and_die(case: Case, store: Store, seconds: float) -> tuple[History, dict[str, int]]:
    """Returns the history, and the times at which the backup began, the topic was deleted and the nodes were killed."""
    times, faults = {}, 0
    nodes = Cluster(case, 3, SETTINGS + store.settings("disaster"), "lost").start()
    create_topic(nodes, "plain", 2, "segment.bytes=65536")
    create_topic(nodes, "compacted", 1, "segment.bytes=65536", "cleanup.policy=compact")
    create_topic(nodes, "tiered", 2, *TIERED)
    create_topic(nodes, "mistake", 1, "max.message.bytes=32768", *TIERED)
    nodes.cli("topic", "produce", "mistake", stdin=MISTAKE)
    load = Load(nodes)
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
            nodes.cli("topic", "delete", "mistake")
    time.sleep(random.uniform(2, 3))
    load.wait_for_commits()
    times["disaster"] = now_ms()
    nodes.erase()
    load.process.kill()
    history = History(load.journal.read_text())
    outcomes = ", ".join(f"{count} {outcome}" for outcome, count in sorted(history.outcomes().items()))
    say(f"all nodes are killed and their disks deleted, after {faults} faults; transactions: {outcomes}")
    return history, times


@contextlib.contextmanager
def restored(case: Case, store: Store, moment_ms: int | None, prefix: str | None) -> Iterator[Node]:
    """Restores and starts a node. Its archived segments go to a new prefix of the store, or else to its disk."""
    node = Node(case, store.settings(prefix) if prefix else [], name="restored")
    flags = ["--store", store.url(prefix)] if prefix else ["--download-all"]
    if moment_ms is not None:
        moment = datetime.datetime.fromtimestamp(0, datetime.UTC) + datetime.timedelta(milliseconds=moment_ms)
        flags += ["--to-time", moment.isoformat(timespec="milliseconds")]
    run(case.binary, "restore", *source(store), "--data-dir", node.directory, "--node-id", node.id, *flags)
    yield node.start()
    node.kill()
    shutil.rmtree(node.directory)


def content_of(node: Node) -> Content:
    return Content.parse(client("dump", "--bootstrap", node.kafka))


def require_none(what: str, problems: list[str]) -> None:
    if problems:
        raise Failure(f"{what} has {len(problems)} problems:\n" + "\n".join(problems[:20]))


def check(case: Case, store: Store, seconds: float, moments: int, loss_max: float) -> str:
    history, times = live_and_die(case, store, seconds)
    began = time.monotonic()
    with restored(case, store, None, "latest") as node:
        took, latest = time.monotonic() - began, content_of(node)
        if "mistake" in node.cli("topic", "list"):
            raise Failure("the latest state has the deleted topic")
    require_none("the latest state", history.problems(latest))
    lost = history.missing(latest)
    loss = max(0, times["disaster"] - lost[0][0]) / 1000 if lost else 0
    say(f"restored in {took:.1f} s: {len(latest.names())} transactions; {len(lost)} of the last {loss:.3f} s are lost")
    if loss > loss_max:
        raise Failure(f"the restore has lost {loss:.3f} s, and may lose {loss_max} s")

    with restored(case, store, times["deletion"], None) as node:
        require_none("the moment before the deletion", history.problems_at(times["deletion"], content_of(node), latest))
        if node.cli("topic", "consume", "mistake", "--offset", "start") != MISTAKE:
            raise Failure("the deleted topic has come back with other records")
    say("the deleted topic has come back with all its records")

    end_ms = max(history.endings[name].sent_ms for name in latest.names())
    for number in range(1, moments + 1):
        moment = random.randrange(times["backup"], end_ms)
        with restored(case, store, moment, f"moment-{number}" if number % 5 == 2 else None) as node:
            content = content_of(node)
            require_none(f"the moment {moment}", history.problems_at(moment, content, latest))
        before = (times["disaster"] - moment) / 1000
        say(f"moment {number} of {moments}, {before:.3f} s before the end: {len(content.names())} whole transactions")
    return f"lost_seconds={loss:.3f} lost_transactions={len(lost)} of {len(history.acknowledged)} moments={moments}"
