"""Careless workers on default settings: misconfigured, slow, crashing on one job, and restarted often."""

import itertools
import os
import re
import sys
import time
from collections import Counter

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from harness import COMPAT, HTTP, ROOT, Cluster, Node
from harness.measuring import show
from harness.processes import attempt
from job_clients import ATOMIC, EARLIEST, configure, program, read
from pytest import fixture, mark

pytestmark = mark.needs("go")
CLIENTS = mark.parametrize("client", ["librdkafka", "franz-go"])
LETTERS = {"errors.deadletterqueue.topic.name": "dlq.jobs", "errors.deadletterqueue.copy.record.enable": "true"}


class Team:
    """A group and a topic of one name, and their workers."""

    def __init__(self, node, client, settings, name="jobs"):
        self.node, self.case, self.client, self.name, self.workers = node, node.case, client, name, []
        self.http = node.http if ATOMIC.items() <= settings.items() else ""
        node.cli("topic", "create", name, f"{name}-out")
        configure(node.kafka, name, EARLIEST | settings)
        batches = {"linger.ms": 10_000, "batch.num.messages": 500}
        self.producer = Producer({"bootstrap.servers": node.kafka, "log_level": 0, **batches})
        self.producer.list_topics(name)

    def produce(self, values, **more):
        for value in values:
            self.producer.produce(self.name, value, partition=0, **more)
        assert self.producer.flush(60) == 0

    def start(self, job_ms=0, *flags):
        command = [sys.executable, COMPAT / "jobs/careless_worker.py", self.node.kafka, self.name, job_ms, self.http]
        if self.client == "franz-go":
            command = [program(), "-brokers", self.node.kafka, "-group", self.name, "-topic", self.name, *flags]
            command += ["-job-time", f"{job_ms}ms", "-http", self.http, "careless"]
        self.workers.append(self.case.spawn(f"{self.name}-{len(self.workers)}", command))
        return self.workers[-1]

    def log(self):
        """Returns the offset and the time of each run."""
        return [
            (int(at), float(end)) for it in self.workers for at, end in re.findall(r"job: (\d+) (\S+)\n", it.output())
        ]

    def runs(self):
        return Counter(offset for offset, _ in self.log())

    def outputs(self):
        return sorted(int(record.value()) for record in read(self.node.kafka, f"{self.name}-out"))

    def metric(self, name):
        return self.node.metric(f'katomic_share_{name}{{group="{self.name}"}}')

    def finish(self, lag=0):
        self.case.wait("the jobs to be settled", lambda: self.runs() and self.metric("lag") == lag)


@fixture
def node(case):
    case.patience = 120
    node = Node(case, [HTTP, "group.share.min.record.lock.duration.ms=1000"]).start()
    node.cli("topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    return node


@mark.stage("jobs-careless")
@mark.extended
class TestEveryJobIsAccountedFor:
    def test_a_worker_that_ignores_refused_acks_loses_nothing_until_its_group_is_made_atomic(self, case, node):
        team = Team(node, "librdkafka", LETTERS)
        team.http = node.http
        team.produce([b"job"] * 20)
        team.start()
        case.wait("more runs than the limit", lambda: team.runs()[19] > 5 or team.runs() and team.metric("lag") < 20)
        assert (team.metric("lag"), team.outputs()) == (20, [])
        configure(node.kafka, "jobs", ATOMIC)
        team.finish()
        assert team.outputs() == list(range(20))

    @CLIENTS
    @mark.parametrize("settings", [ATOMIC, LETTERS], ids=["atomic", "letters"])
    def test_a_job_that_ends_its_worker_blocks_no_other(self, case, node, client, settings):
        team, good = Team(node, client, settings), [0, 1, *range(3, 20)]
        team.produce(b"job" if at in good else None for at in range(20))
        team.start()
        case.checks.append(lambda: team.workers[-1].ended() and team.start())
        team.finish(lag=int(settings is ATOMIC))
        if settings is ATOMIC:
            assert team.outputs() == good
        else:
            case.wait("the letters", lambda: team.metric("owed_letters") == 0)
            assert (sorted(team.runs()), [it.value() for it in read(node.kafka, "dlq.jobs")]) == (good, [None])

    @CLIENTS
    @mark.parametrize("settings", [ATOMIC, {}], ids=["atomic", "default"])
    def test_a_batch_that_outlasts_its_locks_runs_each_job_at_most_twice(self, case, node, client, settings):
        team = Team(node, client, settings | {"share.record.lock.duration.ms": "3000"})
        for _ in range(6):
            team.start(250)
        case.wait("all members", lambda: team.metric("members") == 6)
        team.produce([b"job"] * 60)
        team.finish()
        case.wait("the first worker to end its batch", lambda: team.runs()[59] > 1)
        assert (len(team.runs()), max(team.runs().values()), team.metric("dropped_records_total")) == (60, 2, 0)
        assert team.outputs() == list(range(60 if settings else 0))

    def test_librdkafka_polls_a_whole_batch_whatever_its_record_limit(self, case, node):
        Team(node, "librdkafka", {}).produce([b"job"] * 20)
        with ShareConsumer({"bootstrap.servers": node.kafka, "group.id": "jobs", "max.poll.records": 1}) as consumer:
            consumer.subscribe(["jobs"])
            assert len(case.wait("a poll with jobs", lambda: list(consumer.poll(1)))) == 20

    def test_clean_restarts_of_workers_that_fetch_ahead_drop_no_job(self, case, node):
        team = Team(node, "franz-go", {})
        team.produce([b"job"] * 200)
        for number in range(3 + 18):
            if number >= 3:
                oldest, before = team.workers[number - 3], team.runs().total()
                case.wait("a job", lambda known=before: team.runs().total() > known or team.metric("lag") == 0, 0.1)
                oldest.stop(60)
            team.start(50, "-per-poll", 1)
        team.finish()
        assert (sorted(team.runs()), team.metric("dropped_records_total")) == (list(range(200)), 0)

    def test_a_worker_that_starts_before_its_topic_exists_skips_no_job(self, case, node):
        """franz-go sends no subscription until one of its topics exists."""
        team = Team(node, "librdkafka", {"share.auto.offset.reset": "latest"})
        node.cli("topic", "delete", "jobs")
        team.start()
        case.wait("the member", lambda: team.metric("members") == 1)
        node.cli("topic", "create", "jobs")
        node.cli("topic", "produce", "jobs", stdin="job\n" * 10)
        assert team.metric("lag") == 10 or team.runs()
        team.finish()
        assert sorted(team.runs()) == list(range(10))

    def test_the_manuals_script_replays_each_letter_once_and_names_those_without_a_copy(self, case, node):
        team = Team(node, "librdkafka", LETTERS)
        node.cli("topic", "configs", "jobs", "--set", "katomic.dedupe.header=id")
        node.cli("topic", "configs", "dlq.jobs", "--set", "max.message.bytes=2000")
        for number, value in enumerate([b"\xff\n", b"x" * 3000, None]):
            team.produce([value], key=b"key", headers={"id": str(number)})
        client = {"bootstrap.servers": node.kafka, "group.id": "jobs", "share.acknowledgement.mode": "explicit"}
        with ShareConsumer(client) as consumer:
            consumer.subscribe(["jobs"])
            case.checks.append(
                lambda: [consumer.acknowledge(job, AcknowledgeType.REJECT) for job in consumer.poll(0.2)]
            )
            case.wait("the letters", lambda: team.metric("letters_total") == 3)
        script, variables = ROOT / "docs/examples/python/replay_letters.py", {"KATOMIC_BOOTSTRAP": node.kafka}
        first, second = (attempt(sys.executable, script, "dlq.jobs", env=os.environ | variables) for _ in range(2))
        assert (first.returncode, first.stdout) == (1, "replayed: 2, skipped: 1\n"), first.stderr
        assert "too large" in first.stderr
        assert (second.returncode, second.stdout) == (0, "replayed: 0, skipped: 0\n"), second.stderr
        replayed = [(it.key(), it.value(), it.headers()) for it in read(node.kafka, "jobs")[3:]]
        assert replayed == [
            (b"key", value, [("__dlq.original.id", at)]) for value, at in [(b"\xff\n", b"0"), (None, b"2")]
        ]


def recovery_ratio(team):
    """Returns the rate at which three workers finish a dead one's 500 jobs, over their rate on a backlog."""

    def seconds_until(jobs, began):
        team.case.wait(f"{jobs} jobs", lambda: len(team.runs()) == jobs)
        return max(end for _, end in team.log()) - began

    team.produce([b"job"] * 500)
    stuck = team.start(3_600_000, "-per-poll", 1)
    team.case.wait("the locks", lambda: team.metric("locked_records") == 500)
    others = [team.start(1) for _ in range(3)]
    team.case.wait("all members", lambda: team.metric("members") == 4)
    jobs = 500
    while not all(it.lines("job: ") for it in others):
        team.produce([b"job"] * 10)
        seconds_until((jobs := jobs + 10) - 500, 0)
    began = time.time()
    stuck.kill()
    after_crash = 500 / seconds_until(jobs, began)
    began = time.time()
    team.produce([b"job"] * 3000)
    usual = 3000 / seconds_until(jobs + 3000, began)
    for worker in others:
        worker.kill()
    return after_crash / usual


@mark.stage("bench-retries", rounds=(5, 1))
@mark.full
@mark.alone
@mark.profile("release")
def test_a_dead_workers_jobs_are_finished_at_a_quarter_of_the_usual_rate_or_more(case, size):
    leader, medians = Cluster(case, 3, [HTTP]).start().leader(), []
    for client, (kind, settings) in itertools.product(
        ["librdkafka", "franz-go"], [("default", {}), ("atomic", ATOMIC)]
    ):
        teams = (Team(leader, client, settings, f"{client}-{kind}-{number}") for number in range(size.rounds))
        medians.append(show(f"{client}, {kind} group: after a crash ÷ usual", map(recovery_ratio, teams)))
    assert min(medians) >= 0.25
