"""Kafka's own tools for share groups. `--size target=kafka` tests this test."""

import json
import os
import re

from harness import Node, attempt
from harness.kafka import LAUNCHER, Kafka
from pytest import fixture, mark
from share_setup import Queue

pytestmark = [mark.stage("share-tools", target="katomic"), mark.full, mark.needs("java")]
JOBS = [f"job-{at}" for at in range(10)]


@fixture
def queue(case, size):
    os.environ["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1"
    queue = Queue(Kafka(case, 1).start().bootstrap if size.target == "kafka" else Node(case).start().kafka, "jobs")
    queue.produce(JOBS)
    return queue


def command(queue, line):
    return [LAUNCHER / "tool", *line.split(), "--bootstrap-server", queue.address]


def check(queue, *rows):
    """Runs each command, and searches its output, with single spaces, for a pattern."""
    for line, pattern in rows:
        done = attempt(*command(queue, line), seconds=180)
        assert re.search(pattern, " ".join((done.stdout + done.stderr).split())), (line, done.stdout, done.stderr)


@mark.long
def test_a_groups_life(queue, case):
    consume, groups = "console-share-consumer --topic jobs --group jobs", "share-groups --group jobs"
    configs, reset = "configs --entity-type groups", f"{groups} --reset-offsets --topic jobs --execute"
    member = case.spawn("console", command(queue, consume))
    case.wait("the console consumer's records", lambda: member.lines("job-") == JOBS)
    check(
        queue,
        ("share-groups --list --state", "jobs Stable"),
        ("groups --list", "jobs Share share"),
        (f"{groups} --describe --state", "Stable 1"),
        (f"{groups} --describe --members", r"/127.0.0.1 console-share-consumer 1 jobs:0"),
        (f"{groups} --describe", r"jobs jobs 0 \d+ 0\b"),
        (f"{groups} --delete", "(?i)not ?empty"),
    )
    member.stop(60)
    check(
        queue,
        (f"{reset} --to-earliest", "jobs jobs 0 0"),
        (f"{configs} --entity-name jobs --alter --add-config share.delivery.count.limit=1", "InvalidConfiguration"),
        (f"{configs} --entity-name jobs --alter --add-config share.delivery.count.limit=2", "Completed"),
        (f"{configs} --describe", "group jobs .* share.delivery.count.limit=2"),
        (f"{configs} --entity-name jobs --describe --all", "share.record.lock.duration.ms=30000"),
        # With --max-messages the last release would come with the close, and Katomic repeats such an attempt.
        (f"{consume} --release --timeout-ms 15000", " ".join(JOBS * 2)),
    )
    case.wait("the dead letters", lambda: sorted(value.decode() for _, value, _ in queue.letters()) == JOBS)
    check(
        queue,
        (f"{groups} --delete-offsets --topic jobs", "jobs Successful"),
        (f"{groups} --delete", "was successful"),
        (f"{groups} --describe", "(?i)not ?found|does not exist"),
    )


@mark.parametrize("mode", ["auto", "sync", "async"])
def test_the_verifiable_consumer_acknowledges_every_record(mode, queue):
    line = "org.apache.kafka.tools.VerifiableShareConsumer --topic jobs --group-id other --max-messages 10"
    done = attempt(
        *command(queue, f"{line} --offset-reset-strategy earliest --acknowledgement-mode {mode}"), seconds=180
    )
    events = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    for name in "records_consumed", "offsets_acknowledged":
        parts = [part for it in events if it["name"] == name and it.get("success", True) for part in it["partitions"]]
        assert sorted(offset for part in parts for offset in part["offsets"]) == list(range(10)), done
