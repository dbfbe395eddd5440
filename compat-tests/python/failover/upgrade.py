"""Restarts nodes while clients write, and compares the records. Used by day.py and rolling_upgrade.py."""

import sys
import time

from confluent_kafka import Consumer, TopicPartition

from measure import TOPIC, cluster

FOLLOWS_WITHIN = 60
# The leader calls a node in step for 2 s after it heard from it last.
KNOWN_TO_BE_GONE = 2.5


def in_step(admin):
    """Whether every node is a replica in step."""
    partition = admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions[0]
    return len(partition.isrs) == 3


def stored(bootstrap):
    """Every record that is there, once for each time."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "upgrade", "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    found, end = [], time.monotonic() + 60
    while time.monotonic() < end:
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            consumer.close()
            return found
        found.append(message.value())
    sys.exit("upgrade: FAIL the records cannot be read to their end")


def one_by_one(admin, writers):
    """Stops and starts every node, the leader last. Yields what is wrong with each, or nothing, and what it was like."""
    leader = cluster("leader")
    for node in sorted("123", key=lambda node: node == leader):
        began, bad = time.monotonic(), None
        cluster("stop", node)
        cluster("start", node)
        time.sleep(KNOWN_TO_BE_GONE)
        while not in_step(admin):
            if time.monotonic() - began > FOLLOWS_WITHIN:
                bad = f"node {node} does not follow after {FOLLOWS_WITHIN} s"
                break
            time.sleep(0.1)
        paused = " ".join(f"{w.name} {w.pause_around(began, time.monotonic()):.2f} s" for w in writers)
        yield bad, f"node {node} follows after {time.monotonic() - began:.1f} s; longest pause: {paused}"


def compared(bootstrap, writers):
    """Ends the writers. What is wrong with the records that are there, or nothing."""
    for writer in writers:
        writer.over.set()
        writer.join(90)
    # Both number what they write from 0, so each number stands there as often as it was acknowledged.
    found, written = stored(bootstrap), sum(len(w.times) for w in writers)
    expected = sorted(b"%d" % n for w in writers for n in range(len(w.times)))
    return None if sorted(found) == expected else f"{len(found)} records are there, {written} were acknowledged"
