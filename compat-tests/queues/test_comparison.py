"""Sends the same requests to Katomic and Apache Kafka. Results are equal, or differ by a documented rule."""

import re
from collections import Counter

from harness import ROOT, Node, say
from harness.kafka import Kafka
from pytest import mark
from raw_members import Group
from share_cases import DIFFERENCES, TABLES
from share_play import Play

SETTINGS = ["group.share.min.record.lock.duration.ms=1000"]
QUICKER = ["share.coordinator.state.topic.num.partitions=1", "group.share.assignment.interval.ms=0"]


def play_table(address, name, table):
    group = Group(address, name, {})
    group.open()
    group.produce(range(10))
    return {what: call(group) for what, call in table.items()}


@mark.stage("share-comparison", seeds=(100, 2), first=1, steps=120)
@mark.full
@mark.alone
@mark.needs("java")
def test_kafka_answers_the_same_or_differs_by_a_documented_rule(case, size):
    kafka = Kafka(case, 1, [*SETTINGS, *QUICKER]).start()
    addresses, differences = [Node(case, SETTINGS).start().kafka, kafka.bootstrap], {}
    for number, table in enumerate(TABLES):
        say(f"table {number + 1} of {len(TABLES)}")
        ours, kafkas = (play_table(address, f"table-{number}", table) for address in addresses)
        differences |= {what: (ours[what], kafkas[what]) for what in table if ours[what] != kafkas[what]}
    counts = Counter(rule for rule, _, _ in DIFFERENCES.values())
    for seed in range(size.first, size.first + size.seeds):
        say(f"seed {seed}, after {counts.total()} comparisons")
        play = Play(addresses, seed, counts)
        try:
            play.run(size.steps)
        except AssertionError:
            print(*play.history, f"again: --size first={seed} --size seeds=1", sep="\n")
            raise
    print(dict(counts))
    section = (ROOT / "docs/reference/queues.md").read_text().split("## Differences from Kafka")[1]
    stated = re.findall(r"- \*\*(.+?)\.\*\*", section)
    assert counts.keys() - set(stated) == {"equal", "equal fetches", "equal letters"}
    assert differences == {what: row[1:] for what, row in DIFFERENCES.items()}
