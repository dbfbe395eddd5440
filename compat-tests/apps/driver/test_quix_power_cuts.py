"""Quix Streams stores and counts each record once through power cuts, if a supervisor restarts it."""

import os
import random
import time

from application import APPS
from brokers import create_topics
from confluent_kafka.cimpl import NewTopic
from harness import Cluster, say, tools
from harness.entries import await_one_entry
from harness.plugin import stage
from harness.supervisor import Supervisor
from pytest import mark, param
from records import KEYS, PARTITIONS, Feed, Reader, TopicWriter, compare, read_all

# By default a transaction is open for five seconds, and so is logged.
BUSY, DEFAULT = {"COMMIT_SECONDS": "0.02"}, {}
LONG = [mark.stage("quix-power-cuts-long", cuts=(10, 1), settings=""), mark.full]
# A cut can take 45 s: if Quix exits before it has left its group, the next one waits for the session timeout.
CASES = [
    stage("quix-power-cuts", BUSY, marks=[mark.extended], cuts=1, settings=""),
    param(BUSY, id="quix-power-cuts-long-busy", marks=LONG),
    param(DEFAULT, id="quix-power-cuts-long-default", marks=[*LONG, mark.long]),
]
RATE, BACKLOG_MAX = 200, 2000


@mark.parametrize("pace", CASES)
def test_every_record_is_stored_and_counted_once(pace, case, size):
    case.patience = 180
    cluster = Cluster(case, 3, size.settings.split())
    command = [tools.python(APPS), APPS / "quix/app.py", cluster.bootstrap]
    create_topics(case, cluster.start().bootstrap, [NewTopic(name, PARTITIONS) for name in ("in", "out")])
    supervisor = Supervisor(case, lambda life: case.spawn(f"quix-{life}", command, env=os.environ | pace))
    reader, writer = Reader(case, cluster.bootstrap, ["out"]), TopicWriter(case, cluster.bootstrap)
    feed = Feed(case, RATE, writer.write, lambda: len(reader.values) + BACKLOG_MAX)
    # Its waits keep the backlog short, which would otherwise stop the input.
    case.checks.append(reader.poll)

    def await_output(first):
        case.wait(f"the output of record {first} and the next", lambda: reader.has(range(first, first + KEYS)))

    for number in range(size.cuts):
        await_output(feed.count)
        if pace:
            await_one_entry(cluster)
        time.sleep(random.uniform(0, 0.1 if pace else 5))
        cluster.kill()
        cluster.start()
        reader.reconnect()
        say(f"power cut {number + 1} of {size.cuts}")
    await_output(feed.count)
    feed.stop()
    await_output(feed.count - KEYS)
    assert compare(read_all(case, cluster.bootstrap, ["out"]), feed.count, counted=True) == []
    # It exits after either kind of error.
    exits = supervisor.lives[:-1]
    fatal = sum(bool(life.lines("Fatal error", "_FENCED")) for life in exits)
    say(f"{feed.count} records stored once, with {fatal} fatal and {len(exits) - fatal} abortable errors")
    assert len(exits) <= size.cuts * bool(pace), exits[-1].output()[-1500:]
