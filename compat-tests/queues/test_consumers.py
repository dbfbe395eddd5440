"""Unmodified share consumers on default settings, while workers and nodes die.

A worker prints each job with its delivery count. It exits at once on a poison record, and on any error of its client.
"""

import contextlib
import itertools
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import COMPAT, Cluster, Node, tools
from harness.plugin import stage
from pytest import mark
from share_setup import Queue

pytestmark = mark.needs("java", "go")
HERE, POISONED = COMPAT / "queues", 9


def commands():
    jars = tools.class_path(COMPAT / "java/kafka-clients", HERE / "ShareWorker.java", profile="4.4")
    return {
        "java": [*tools.JVM, "-cp", jars, "ShareWorker"],
        "franz-go": [tools.go(COMPAT / "go/franz-go", "./queue")],
        "librdkafka": [sys.executable, HERE / "share_worker.py"],
    }


class Workers:
    """Works on a queue, and replaces each worker that a poison record has killed."""

    def __init__(self, case, queue, command, count, job_ms):
        self.queue = queue
        self.spawn = lambda at: case.spawn(f"{queue.name}-{at}", [*command, queue.address, queue.name, job_ms])
        self.processes = [self.spawn(at) for at in range(count)]
        case.checks.append(self.replace_the_dead)

    def replace_the_dead(self):
        for at, process in enumerate(self.processes):
            if process.ended():
                assert process.child.returncode == POISONED, process.output()[-3000:]
                self.processes[at] = self.spawn(at)

    def jobs(self):
        found = (re.findall(r"job: (\S+) (\d+)\n", it.output()) for it in self.processes)
        return [(value, int(deliveries)) for value, deliveries in itertools.chain(*found)]

    def finish(self, case, node, values):
        """Waits until every record is settled, and checks that each has run."""
        open_or_owed = f'katomic_share_(?:lag|owed_letters){{group="{self.queue.name}"}}'
        case.wait(f"{self.queue.name} to settle all jobs", lambda: self.jobs() and node.metric(open_or_owed) == 0)
        assert {value for value, _ in self.jobs()} == set(map(str, values)), self.queue.name


@mark.stage("share-consumers")
@mark.extended
def test_poison_records_kill_every_worker_and_take_no_other_record_with_them(case):
    node, teams = Node(case).start(), []
    # The second one is beyond the first locks, so a client that fetches ahead could hold it beside last attempts.
    values = [f"poison-{at}" if at in (7, 130) else at for at in range(150)]
    for name, command in commands().items():
        queue = Queue(node.kafka, name, {"share.partition.max.record.locks": 100})
        queue.produce(values)
        teams.append(Workers(case, queue, command, count=2, job_ms=1))
    case.patience = 180
    for team in teams:
        team.finish(case, node, values)
        assert sorted(value for _, value, _ in team.queue.letters()) == [b"poison-130", b"poison-7"], team.queue.name
        assert {("poison-7", 5), ("poison-130", 5)} <= set(team.jobs())


@contextlib.contextmanager
def arriving_jobs(queues):
    """Yields the growing list of values. A tenth of the batches take a worker half a second."""
    values, over = [], threading.Event()

    def produce():
        for count in itertools.cycle([50] + [4] * 9):
            values.extend(range(len(values), len(values) + count))
            for queue in queues:
                queue.produce(values[-count:])
            if over.wait(0.1):
                return

    with ThreadPoolExecutor() as pool:
        producing = pool.submit(produce)
        try:
            yield values
        finally:
            over.set()
        producing.result()


RESTARTS = [
    stage("share-consumers", True, marks=[mark.extended], rounds=1),
    stage("share-restarts", False, marks=[mark.full], rounds=(10, 1)),
]


@mark.parametrize("kills", RESTARTS)
def test_a_leader_change_loses_no_job_and_counts_no_failure(kills, case, size):
    def await_workers():
        case.wait("all members", lambda: cluster.leader().metric(r"katomic_share_members\S*") == 2 * len(teams))
        latest = str(len(values))
        case.wait("a new job in each group", lambda: all(latest in dict(team.jobs()) for team in teams))

    cluster = Cluster(case).start()
    teams = [Workers(case, Queue(cluster.bootstrap, name), it, count=2, job_ms=10) for name, it in commands().items()]
    with arriving_jobs([team.queue for team in teams]) as values:
        await_workers()
        for _ in range(size.rounds):
            for node in cluster.nodes:
                assert node.stop() == 0
                node.start()
            await_workers()
        if kills:
            cluster.leader().kill()
            await_workers()
    for team in teams:
        team.finish(case, cluster.leader(), values)
        print(f"{team.queue.name}: {len(values)} jobs, {len(team.jobs()) - len(values)} repeated")
    assert {team.queue.name for team in teams for _, deliveries in team.jobs() if deliveries > 1} == set()
    assert cluster.leader().metric(r"katomic_share_failures_total\S*") == 0
