"""Consumers behind a slow link of their own, while the nodes' links are free."""

import os
import signal
import statistics
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from fan_readers import Readers, begin
from fan_topics import RECORD_BYTES, Topic
from harness import say
from harness.measuring import paired, show
from harness.wire import slowly_read_sizes
from pytest import mark, param
from test_fan_out import RACKS, assert_undisturbed, await_each, await_progress, followers, moves, start, total

pytestmark = mark.needs("java", "go", "ip")
PROXY = "katomic.proxy=true"
SITES = {"one-node": (1, []), "three-nodes": (3, []), "racks": (3, [RACKS]), "proxy": (3, [PROXY])}
FAR_MEGABITS, NEAR_RECORD = 8, os.urandom(500_000)


def far_readers(test):
    return mark.stage("far-readers")(mark.extended(test))


class Branch:
    """Far consumers replay a topic, and a near one waits for large records. All read from the same node."""

    def __init__(self, network, site):
        count, settings = SITES[site]
        self.cluster = cluster = start(network.cluster(count, settings))
        self.node = cluster.follower() if settings else cluster.leader()
        own = {"bootstrap.servers": self.node.kafka, "client.rack": f"rack-{self.node.id}" if site == "racks" else ""}
        self.backlog, self.host = Topic(cluster, "backlog").fill(60), network.host()
        self.host.limit_receiving(FAR_MEGABITS, queue_ms=100)
        self.far = Readers(cluster, "librdkafka", 1 if count == 1 else 6, self.host, [*map("=".join, own.items())])
        self.producer = Producer(Topic(cluster, "live", 1).config | {"linger.ms": 0})
        with network.host().entered():
            self.near = Consumer(own | {"group.id": "near", "enable.auto.commit": False, "log_level": 0})
        cluster.case.callback(self.near.close)
        self.near.assign([TopicPartition("live", 0, OFFSET_BEGINNING)])
        self.delay_ms(1)
        begin([self.far], self.backlog)
        await_each([self.far], "to read from their node", lambda it: it.served_by(self.node) == it.count)

    def assert_free(self):
        assert total(self.cluster, "katomic_(?:fetch_limit_bytes_per_second|network_full)") == 0
        assert moves(self.cluster, "network_full") == 0

    def delay_ms(self, seconds):
        """Returns the median time from a record's send to its delivery."""
        end, delays = time.monotonic() + seconds, []
        while (began := time.monotonic()) < end:
            self.producer.produce("live", NEAR_RECORD)
            assert self.near.poll(60).value() == NEAR_RECORD
            delays.append(1000 * (time.monotonic() - began))
            self.assert_free()
            time.sleep(0.2)
        return statistics.median(delays)

    def beside_far(self, seconds):
        before = self.host.received_bytes()
        delay = self.delay_ms(seconds)
        assert self.host.received_bytes() - before > 0.5 * seconds * FAR_MEGABITS * 1e6 / 8
        return delay


@far_readers
@mark.parametrize("site", [param(it, marks=[] if it == "one-node" else [mark.long]) for it in SITES])
def test_far_consumers_cause_no_pacing_and_no_move(network, site):
    branch = Branch(network, site)
    say(f"the near consumer waited {branch.beside_far(7):.0f} ms")
    assert_undisturbed([branch.far])


@far_readers
@mark.long
def test_a_pause_of_the_followers_starts_no_pacing(network):
    branch = Branch(network, "three-nodes")
    paused = [node.process.child for node in followers(branch.cluster)]
    for _ in range(3):
        for sent in signal.SIGSTOP, signal.SIGCONT:
            for child in paused:
                child.send_signal(sent)
            time.sleep(0.5)
        branch.assert_free()
    branch.beside_far(3)


@far_readers
@mark.long
@mark.parametrize("site", ["one-node", "proxy"])
def test_a_far_consumers_responses_arrive_before_its_timeout(network, site):
    cluster = start(network.cluster(*SITES[site]))
    topic, address = Topic(cluster, "wide", 24).fill(30), f"bootstrap.servers={cluster.follower().kafka}"
    readers = [Readers(cluster, client, 1, network.host(), [address]) for client in ("java", "franz-go")]
    for it in readers:
        # 8 MiB would take longer than either client waits.
        it.host.limit_receiving(2, queue_ms=300)
    begin(readers, topic)
    await_each(readers, "to read 1 MB", lambda it: assert_undisturbed(readers) or it.totals()[0] * RECORD_BYTES > 1e6)
    await_progress(readers, 14)
    assert_undisturbed(readers)


@far_readers
@mark.long
def test_a_receiver_that_reads_slowly_gets_its_responses_within_franz_gos_timeout(network):
    cluster, rate = start(network.cluster(1)), 800_000
    topic = Topic(cluster, "backlog", 1).fill(40)
    with network.host().entered():
        sizes = slowly_read_sizes(cluster.leader(), topic.name, 4, rate)
    say(f"the responses had {sizes} bytes")
    assert all(rate < it < 15 * rate for it in sizes[1:])


@mark.stage("bench-far", rounds=(5, 3))
@mark.full
@mark.alone
@mark.profile("release")
@mark.parametrize("site", SITES)
def test_far_consumers_change_a_near_ones_delay_by_less_than_a_fifth(network, site, size):
    branch = Branch(network, site)

    def is_far_link_idle():
        before = branch.host.received_bytes()
        time.sleep(0.3)
        return branch.host.received_bytes() - before < RECORD_BYTES

    def alone():
        branch.far.tell("pause", branch.backlog)
        branch.cluster.case.wait("the last responses to arrive", is_far_link_idle)
        return {"delay, ms": branch.delay_ms(3)}

    def beside():
        branch.far.tell("resume", branch.backlog)
        branch.cluster.case.wait("the far consumers to go on", lambda: not is_far_link_idle())
        return {"delay, ms": branch.beside_far(3)}

    rounds = paired(site, size.rounds, {"beside": beside, "alone": alone})
    assert show("beside ÷ alone", (it["beside"]["delay, ms"] / it["alone"]["delay, ms"] for it in rounds)) < 1.2
