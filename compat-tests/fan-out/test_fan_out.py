"""Many readers on full links. Every wait also checks that no reader has repeated, skipped or reset an offset."""

import json
import os
import signal
import statistics
import time

from fan_readers import MOVABLE, OLD, Readers, begin, delivered_bytes
from fan_topics import RECORD_BYTES, Topic
from harness import Cluster, request, say, until
from harness.wire import commits_behind_fetches
from pytest import mark

pytestmark = [
    mark.stage("fan-out"),
    mark.extended,
    mark.needs("java", "go", "ip", "openssl"),
    mark.xdist_group("fan-out"),
]
LIMIT = "katomic.network.out.bytes.per.second"
RACKS = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
ACLS = ["authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"]
# What Java, librdkafka and franz-go log when they give up on a request.
TIMEOUTS = "due to request timeout", "REQTMOUT", "i/o timeout"
BYTES_PER_MEGABIT = 125_000
LARGE_BATCHES = {"batch.num.messages": 10_000, "linger.ms": 100}


def start(cluster):
    for node in cluster.nodes:
        node.flags += ["--rack", f"rack-{node.id}"]
    return cluster.start()


def followers(cluster):
    leader = cluster.leader()
    return [node for node in cluster.nodes if node is not leader]


def total(cluster, series):
    return sum(node.metric(series) for node in cluster.nodes if node.is_up)


def moves(cluster, reason=r"\w+"):
    return total(cluster, rf'katomic_reader_moves_total\S*reason="{reason}"\S*')


def served_records(node):
    return node.metric(r"redpanda_kafka_records_fetched_total\S*")


def set_limit(cluster, bytes_per_second):
    body = json.dumps({"upsert": {LIMIT: bytes_per_second}})
    cluster.case.wait("the limit", lambda: request(cluster.leader().admin, "PUT /v1/cluster_config", body)[0] == 200)


def three_clients(cluster, count=1, host=None, settings=()):
    return [Readers(cluster, client, count, host, settings) for client in MOVABLE]


def await_each(readers, what, holds, seconds=60):
    began = time.monotonic()
    for it in readers:
        left = began + seconds - time.monotonic()
        until(f"{it.name} {what}", lambda it=it: it.case.check() or holds(it), left, 0.3)
        say(f"waited {time.monotonic() - began:.1f} s for {it.name} {what}")


def await_progress(readers, seconds=60):
    before = {it: it.totals() for it in readers}
    await_each(readers, "to advance", lambda it: all(map(int.__gt__, it.totals(), before[it], strict=True)), seconds)


def await_end(readers, topic, seconds=60):
    await_each(readers, f"to reach the end of {topic.name}", lambda it: it.least(topic) == topic.rows, seconds)


def await_move(readers, *nodes):
    await_each(readers, "to read from a follower", lambda it: it.served_by(*nodes))


def assert_undisturbed(readers):
    for it in readers:
        it.check()
        it.process.forbid(f"{it.name} gave up on a request", *TIMEOUTS)
        assert it.errors == []


def crowd(cluster, topic, host=None):
    """Starts so many readers that cannot move that the leader moves three others."""
    old = Readers(cluster, OLD, 6, host)
    begin([old], topic)
    return old


@mark.long
def test_twelve_readers_that_start_at_once_advance_in_every_partition_without_a_timeout(network):
    cluster = start(network.cluster())
    topic, host = Topic(cluster, "wide", 24).fill(30), network.host()
    readers = [*three_clients(cluster, 3, host), Readers(cluster, OLD, 3, host)]
    network.limit_nodes(40)
    begin(readers, topic)
    await_each(readers, "to advance in every partition", lambda it: assert_undisturbed(readers) or it.least(topic))
    say(f"delivered {delivered_bytes(readers)} of {host.received_bytes()} received bytes")
    assert delivered_bytes(readers) >= 0.7 * host.received_bytes()


def test_a_follower_that_falls_behind_serves_nothing_three_seconds_after_a_revocation(network):
    # The test asks the admin ports from another host, without a login.
    cluster = start(network.cluster(settings=[RACKS, *ACLS, "katomic.unsecured.ports=admin"]))
    follower, host = cluster.follower(), network.host()
    readers = three_clients(cluster, 1, host, [f"client.rack=rack-{follower.id}"])
    topic, bulk = (Topic(cluster, name, 1, settings=LARGE_BATCHES) for name in ("secret", "bulk"))
    topic.fill(40)
    acl = "acl", "create", "--topic", topic.name, "--operation"
    cluster.cli(*acl, "all", "--allow-principal", "*")
    # So the backlog outlasts the test.
    host.limit_receiving(24)
    begin(readers, topic)
    await_move(readers, follower)
    network.host_of(follower).limit_receiving(8)
    with bulk.growing(16):
        # By then, an entry takes six seconds to reach the follower.
        cluster.case.wait("12 MB of writes", lambda: bulk.rows * RECORD_BYTES > 12e6)
        cluster.leader().cli(*acl, "read", "--deny-principal", "*")
        time.sleep(3)
        served = served_records(follower)
        time.sleep(2)
        assert served_records(follower) == served
        assert follower.metric("katomic_follower_stale") == 1
        await_each(readers, "to be refused", lambda it: "TOPIC_AUTHORIZATION_FAILED" in str(it.errors), 20)


def test_transactions_are_read_once_across_moves_and_leader_changes(case):
    cluster = start(Cluster(case))
    topic, readers = Topic(cluster, "orders"), three_clients(cluster, settings=["isolation.level=read_committed"])
    # A transaction has 1.3 MB, so responses end between its partitions.
    topic.transact(24, 40)
    set_limit(cluster, 1_000_000)
    old = crowd(cluster, topic)
    begin(readers, topic)
    await_move(readers, *followers(cluster))
    cluster.transfer(cluster.follower())
    topic.transact(3, 40)
    await_progress(readers)
    case.wait("a move by the new leader", lambda: cluster.leader().metric(r'katomic_reader_moves\S*"network_full"\S*'))
    assert min(it.least(topic) for it in readers) < topic.rows
    cluster.leader().kill()
    set_limit(cluster, -1)
    topic.transact(3, 40)
    await_end([*readers, old], topic)


@mark.long
def test_readers_that_cannot_reach_their_follower_return_to_the_leader_and_stay(network):
    cluster = start(network.cluster())
    topic, host = Topic(cluster, "backlog").fill(40), network.host()
    for node in followers(cluster):
        network.cut(host, node)
    readers = three_clients(cluster, 1, host, [f"bootstrap.servers={cluster.leader().kafka}"])
    network.limit_nodes(16)
    crowd(cluster, topic, network.host())
    begin(readers, topic)
    # librdkafka takes longest: it tries to connect for 30 s.
    cluster.case.patience = 120
    cluster.case.wait("three readers to return", lambda: moves(cluster, "no_progress") >= 3, 1)
    await_progress(readers, 15)
    # More than a round of moves.
    time.sleep(5)
    await_progress(readers, 15)
    assert moves(cluster, "network_full") == 3


@mark.long
def test_a_distant_and_a_stalled_reader_do_not_slow_the_others(network):
    cluster = start(network.cluster())
    topic, far, near = Topic(cluster, "backlog").fill(40), network.host(), network.host()
    distant, stalled = Readers(cluster, OLD, 1, far), Readers(cluster, OLD, 1, near)
    readers = three_clients(cluster, 1, near)
    network.limit_nodes(40)
    far.limit_receiving(4, queue_ms=300)
    begin([distant, stalled], topic)
    await_progress([stalled])
    stalled.process.child.send_signal(signal.SIGSTOP)
    # Meanwhile, the only queue that the leader sees is that of the distant reader.
    time.sleep(5)
    begin(readers, topic)
    time.sleep(2)
    before, began = near.received_bytes(), time.monotonic()
    time.sleep(4)
    megabits = (near.received_bytes() - before) / (time.monotonic() - began) / BYTES_PER_MEGABIT
    say(f"the others received {megabits:.1f} Mbit/s")
    assert megabits >= 0.6 * 40
    stalled.process.child.send_signal(signal.SIGCONT)
    await_progress([distant, stalled])
    assert_undisturbed([distant, *readers])


@mark.long
def test_busy_cores_do_not_make_loopback_look_full(case):
    cluster = start(Cluster(case))
    topic, readers, leader = Topic(cluster, "backlog").fill(60), three_clients(cluster, 4), cluster.leader()

    def assert_not_paced():
        assert leader.metric("katomic_(?:fetch_limit_bytes_per_second|network_full)") == 0

    case.checks.append(assert_not_paced)
    begin(readers, topic)
    for _ in os.sched_getaffinity(0):
        case.spawn("busy", ["timeout", 60, "sha256sum", "/dev/zero"])
    await_end(readers, topic)
    assert moves(cluster) == 0
    assert total(cluster, "katomic_fetch_sent_bytes_total") >= delivered_bytes(readers)


@mark.long
def test_readers_advance_while_a_bulk_producer_fills_the_link(network):
    cluster = start(network.cluster())
    topic, host = Topic(cluster, "backlog").fill(60), network.host()
    bulk = Topic(cluster, "bulk", 1, settings=LARGE_BATCHES)
    readers = [*three_clients(cluster, 1, host), Readers(cluster, OLD, 1, host)]
    network.limit_nodes(24)
    with bulk.growing(100):
        cluster.case.wait("the producer to fill the link", lambda: bulk.rows > 600)
        begin(readers, topic)
        written = bulk.rows
        for _ in range(4):
            await_progress(readers, 15)
            time.sleep(1)
        assert bulk.rows > written
        network.limit_nodes(None)
    assert_undisturbed(readers)


@mark.long
def test_a_moved_reader_resumes_a_partition_and_adds_a_topic_of_factor_one(case):
    cluster, paused = start(Cluster(case)), [0]
    readers = three_clients(cluster)
    topic, single = Topic(cluster, "backlog").fill(40), Topic(cluster, "single", 1, factor=1).fill(0.2)
    set_limit(cluster, 1_000_000)
    crowd(cluster, topic)
    begin(readers, topic)
    for it in readers:
        it.tell("pause", topic, paused)
    await_move(readers, *followers(cluster))
    before = {it: it.least(topic, paused) for it in readers}
    for it in readers:
        it.tell("resume", topic, paused)
    await_each(readers, "to read the resumed partition", lambda it: it.least(topic, paused) > before[it], 30)
    for it in readers:
        it.tell("add", single)
    await_end(readers, single, 30)

    def requests():
        return sum(sum(it.counters("data_segs_out", cluster.nodes)) for it in readers)

    sent, moved = requests(), moves(cluster)
    time.sleep(5)
    assert requests() - sent < 300
    assert moves(cluster) - moved <= len(readers)
    set_limit(cluster, -1)
    await_end(readers, topic)
    assert_undisturbed(readers)


@mark.long
def test_a_thousand_readers_of_small_responses_fill_the_link_and_move(network):
    cluster = start(network.cluster())
    topic = Topic(cluster, "small", 1, settings={"batch.num.messages": 1}).fill(2)
    readers = Readers(cluster, "franz-go", 1000, network.host(), [f"max.partition.fetch.bytes={RECORD_BYTES}"])
    network.limit_nodes(16, queue_ms=150)
    others = followers(cluster)
    begin([readers], topic)
    cluster.case.wait("half of the readers to move", lambda: moves(cluster, "network_full") >= 500, 1)
    cluster.case.wait("the followers to serve them", lambda: readers.served_by(*others) >= 500, 3)
    await_progress([readers])
    assert delivered_bytes([readers]) <= total(cluster, "katomic_fetch_sent_bytes_total")
    assert readers.errors == []


@mark.long
def test_tls_is_paced_and_a_commit_behind_a_fetch_waits_about_a_second(case, network):
    cluster, host = start(network.cluster(tls=True)), network.host()
    tls = {"security.protocol": "SSL", "ssl.ca.location": str(case.home / "ca.pem")}
    readers = three_clients(cluster, 2, host, [f"{name}={value}" for name, value in tls.items()])
    topic, leader = Topic(cluster, "backlog", settings=tls).fill(40), cluster.leader()
    network.limit_nodes(16)
    begin(readers, topic)
    case.wait("the leader to pace", lambda: leader.metric("katomic_fetch_limit_bytes_per_second"))
    with host.entered():
        sizes, waits = zip(*commits_behind_fetches(leader, topic.name, 7), strict=True)
    say(f"commits waited {[round(it, 2) for it in waits]} s behind {sizes} bytes")
    assert min(sizes) > RECORD_BYTES
    assert statistics.median(waits) <= 1.25
    assert max(waits) <= 3
    case.wait("a reader to move", lambda: any(it.served_by(*followers(cluster)) for it in readers))
    await_progress(readers)
    assert_undisturbed(readers)


@mark.parametrize("fault", ["kill", "stop", "refusal"])
@mark.long
def test_moved_readers_outlive_their_follower_and_old_franz_go_is_never_moved(case, fault):
    cluster = start(Cluster(case))
    # With a factor of 2, all moves go to one follower.
    readers, topic = three_clients(cluster), Topic(cluster, "backlog", factor=2).fill(20)
    [follower] = topic.listed_followers()
    set_limit(cluster, 1_000_000)
    old = crowd(cluster, topic)
    begin(readers, topic)
    await_move(readers, follower)
    assert old.served_by(*followers(cluster)) == 0
    assert old.served_by(cluster.leader()) == old.count
    if fault == "kill":
        follower.kill()
    elif fault == "refusal":
        # The follower stays up, and answers NOT_LEADER_OR_FOLLOWER.
        body = json.dumps({"upsert": {"katomic.reads.spread": False}})
        assert request(cluster.leader().admin, "PUT /v1/cluster_config", body)[0] == 200
    else:
        assert follower.stop() == 0
    set_limit(cluster, -1)
    await_end([*readers, old], topic.fill(0.1), 25)
    old.process.forbid("old franz-go was redirected", "preferred replicas")


@mark.parametrize("fault", ["kill", "cut"])
@mark.long
def test_rack_readers_leave_a_lost_follower_even_with_old_franz_go(network, fault):
    cluster = start(network.cluster(settings=[RACKS]))
    topic, follower, host = Topic(cluster, "live"), cluster.follower(), network.host()
    readers = [Readers(cluster, it, 1, host, [f"client.rack=rack-{follower.id}"]) for it in (OLD, *MOVABLE)]
    begin(readers, topic)
    with topic.growing(1):
        await_move(readers, follower)
        if fault == "kill":
            follower.kill()
        else:
            for peer in set(cluster.nodes) - {follower}:
                network.cut(follower, peer)
        written = topic.rows
        await_each(readers, "to read newer records", lambda it: it.least(topic) > written + 1, 30)
    await_end(readers, topic, 30)


@mark.long
def test_nothing_moves_below_a_full_link(network):
    cluster = start(network.cluster())
    readers, topic = three_clients(cluster, 2, network.host()), Topic(cluster, "live").fill(0.1)
    network.limit_nodes(40)
    begin(readers, topic)
    await_end(readers, topic)
    # Six readers and two followers take half of the link, for two rounds of moves.
    topic.write_evenly(2.5, seconds=9)
    await_end(readers, topic)
    assert moves(cluster) == 0
    assert [served_records(node) for node in followers(cluster)] == [0, 0]
    assert_undisturbed(readers)
