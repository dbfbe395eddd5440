"""Runs the commands of docs/queues.md and its reference, and the example worker that they show."""

import os
import re
import shlex
import sys

from harness import HTTP, ROOT, Cluster
from job_clients import read
from pytest import mark

PAGES = (ROOT / "docs/queues.md").read_text() + (ROOT / "docs/reference/queues.md").read_text()


@mark.stage("jobs-manual")
@mark.extended
def test_two_workers_store_each_output_once_through_a_crash_and_a_new_epoch(case):
    cluster = Cluster(case, 3, [HTTP]).start()
    for command in re.findall(r"^\$ katomic ((?:topic create|group config) .*)$", PAGES, re.MULTILINE):
        cluster.cli(*shlex.split(command))
    leader, worker = cluster.leader(), [sys.executable, ROOT / "docs/examples/python/queue_worker.py"]
    variables = os.environ | {"KATOMIC_BOOTSTRAP": cluster.bootstrap, "WORKER_HTTP": cluster.follower().http}
    case.checks += [case.spawn("worker", worker, env=variables).check_running for _ in range(2)]

    def produce(numbers):
        cluster.cli("topic", "produce", "jobs", stdin="".join(f"{number}\n" for number in numbers))

    def is_done(count):
        return len(read(cluster.bootstrap, "mail")) >= count

    produce(range(300))
    case.wait("the first output", lambda: is_done(1), 0.01)
    leader.kill()
    case.wait("all outputs", lambda: is_done(300))
    # These jobs have the offsets of settled ones, and the workers still have the old epoch.
    cluster.cli("topic", "delete", "jobs")
    cluster.cli("topic", "create", "jobs")
    produce(range(300, 320))
    case.wait("the outputs of the new topic", lambda: is_done(320))
    case.wait("an empty queue", lambda: cluster.leader().metric(r"katomic_share_lag\{.*\}") == 0)
    outputs = sorted(record.value().decode() for record in read(cluster.bootstrap, "mail"))
    assert outputs == sorted(f"Welcome, {number}" for number in range(320))
