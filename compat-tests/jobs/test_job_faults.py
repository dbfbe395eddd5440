"""32 workers on one partition store each job's outputs exactly once, under the faults of scripts/faults.sh."""

import collections
import random
import re
import signal
import time

import nemesis
from harness import HTTP, ROOT, page, run, say, shell
from job_clients import ATOMIC, EARLIEST, configure, program, read
from pytest import fixture, mark

pytestmark = [mark.stage("jobs-faults", seconds=(1800, 20), seed=1), mark.full, mark.needs("go", "curl")]
PROCESSES, WORKERS_EACH, DELIVERIES = 4, 8, 12
BOUNDS = ["group.share.min.record.lock.duration.ms=1000", f"group.share.max.delivery.count.limit={DELIVERIES}"]
GROUP = {
    "share.record.lock.duration.ms": "3000",
    "share.delivery.count.limit": str(DELIVERIES),
    "katomic.share.retry.backoff.ms": "5",
    "errors.deadletterqueue.topic.name": "dlq.jobs",
    "errors.deadletterqueue.copy.record.enable": "true",
}


@fixture
def cluster(case):
    script, folder = ROOT / "scripts/cluster.sh", case.home / "cluster"
    case.callback(run, script, "--dir", folder, "down", "--keep")
    settings = [word for setting in (HTTP, *BOUNDS) for word in ("--set", setting)]
    shell("", script, "--dir", folder, "up", "--binary", case.binary, *settings)
    return nemesis.Cluster(script, folder, 3)


def address(cluster, node, port):
    words = dict(line.split("=") for line in (cluster.directory / f"node-{node}/ports").read_text().split())
    return f"{words['HOST']}:{words[port]}"


def total(cluster, series):
    """Returns the sum of the leader's series, or -1 without any."""
    text = page(address(cluster, cluster.leader() or 1, "ADMIN"), "/metrics") or ""
    return sum(map(float, re.findall(rf"^katomic_share_(?:{series})\{{.* (\S+)$", text, re.MULTILINE) or [-1]))


def disturb(case, cluster, workers, start_worker, size):
    """After each fault, jobs must be settled again."""
    faults, dice = nemesis.Nemesis(cluster, size.seed, [], lambda *_: None), random.Random(size.seed)
    began, count = time.monotonic(), 0
    while time.monotonic() - began < size.seconds:
        time.sleep(dice.uniform(0.2, 3))
        victim, harm = dice.randrange(PROCESSES), dice.choice([signal.SIGKILL, signal.SIGSTOP, signal.SIGCONT])
        case.check()
        workers[victim].child.send_signal(harm)
        names, _ = faults.round()
        if harm == signal.SIGKILL:
            workers[victim].kill()
            workers[victim] = start_worker()
        workers[victim].child.send_signal(signal.SIGCONT)
        settled, count = case.wait("the leader", lambda: max(0, total(cluster, "settled_total"))), count + len(names)
        case.wait("more jobs to be settled", lambda before=settled: total(cluster, "settled_total") > before, 0.5)
        say(f"{time.monotonic() - began:5.0f} s  {' + '.join(names):44} {harm.name}  {settled:.0f} settled")
    return count


def test_each_job_has_its_outputs_once_and_each_poison_record_one_letter(case, cluster, size):
    bootstrap, case.patience = cluster.call("bootstrap"), 180
    for topic in "jobs", "mail", "audit", "dlq.jobs --config errors.deadletterqueue.group.enable=true":
        run(case.binary, "topic", "create", *topic.split(), "--partitions", 1, "--bootstrap", bootstrap)
    configure(bootstrap, "workers", EARLIEST | ATOMIC | GROUP)
    command = [program(), "-brokers", bootstrap, "-http", ",".join(address(cluster, n, "HTTP") for n in cluster.nodes)]

    def start_worker():
        return case.spawn("workers", [*command, "-workers", WORKERS_EACH, "work"])

    feed, workers = case.spawn("feed", [*command, "feed"]), [start_worker() for _ in range(PROCESSES)]
    case.checks += [cluster.check_alive, lambda: [worker.check_running() for worker in workers]]
    case.wait("all workers to join", lambda: total(cluster, "members") == PROCESSES * WORKERS_EACH)
    case.wait("two runs of one job", lambda: workers[0].lines("late"))
    faults = disturb(case, cluster, workers, start_worker, size)
    feed.check_running()
    feed.kill()
    case.wait("the queue to be empty", lambda: total(cluster, "lag|owed_letters") == 0, 1)

    jobs, mail, audit, letters = (read(bootstrap, topic) for topic in ("jobs", "mail", "audit", "dlq.jobs"))
    poison = {job.key(): job for job in jobs if job.value() in (b"reject", b"fail")}
    outputs = [(it.key(), it.value()) for it in mail]
    reports = [line.encode().split() for line in workers[0].lines("stored", "late")]
    assert not cluster.deaths
    assert {line.encode() for line in feed.output().split()} <= {job.key() for job in jobs}
    assert sorted(key for key, _ in outputs) == sorted(job.key() for job in jobs if job.key() not in poison)
    assert outputs == [(it.key(), it.value()) for it in audit]
    assert {(key, of_run) for verdict, key, of_run in reports if verdict == b"stored"} <= set(outputs)
    assert sorted(letter.key() for letter in letters) == sorted(poison)
    for letter in letters:
        headers, job = dict(letter.headers()), poison[letter.key()]
        assert (int(headers["__dlq.errors.offset"]), letter.value()) == (job.offset(), job.value())
        assert job.value() == b"reject" or int(headers["__dlq.errors.delivery.count"]) == DELIVERIES
    assert len(jobs) > 10 * size.seconds and letters
    late = collections.Counter(verdict for verdict, *_ in reports)[b"late"]
    say(f"{faults} faults, {len(jobs)} jobs, {len(letters)} letters, {late} posts for settled jobs")
