"""Old, wrapped and renamed clients do not stall on a follower, and do not lose it without need."""

import time

from fan_readers import HERE, OLD, Readers, begin
from fan_topics import Topic
from harness import Cluster, tools
from harness.needs import lacks
from harness.network import Network
from pytest import mark, skip

pytestmark = [mark.stage("moved-clients"), mark.extended, mark.needs("java", "go", "ip"), mark.xdist_group("fan-out")]
RACKS = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
LIMIT = "katomic.network.out.bytes.per.second=1000000"
KARAFKA = ["client.software.name=karafka", "client.software.version=v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0"]
RENAMED = "client.software.name=shipping"


def start(cluster):
    for node in cluster.nodes:
        node.flags += ["--rack", f"rack-{node.id}"]
    return cluster.start()


def moves(cluster, reason):
    return sum(node.metric(rf'katomic_reader_moves_total\S*reason="{reason}"\S*') for node in cluster.nodes)


def served_records(node, topic):
    return node.metric(rf'redpanda_kafka_records_fetched_total\S*"{topic.name}"\S*')


def seeker(cluster, topic, *settings):
    folder, case = HERE / "old-librdkafka", cluster.case
    words = topic.name, case.home / "seek", f"bootstrap.servers={cluster.bootstrap}", *settings
    return case.spawn("seeker", [tools.python(folder), folder / "seeker.py", *words])


def seek_to_end(case, process, topic):
    (case.home / "seek").touch()
    case.wait("the seek to end", lambda: process.lines(f"after the seek: _PARTITION_EOF {topic.rows}"))


@mark.parametrize("settings", [[], [RENAMED, "client.software.version=3.0.0"]], ids=["named", "renamed"])
def test_old_librdkafka_seeks_to_the_end_in_its_rack(case, settings):
    cluster = start(Cluster(case, settings=[RACKS]))
    topic, follower = Topic(cluster, "orders", 1).fill(0.1), cluster.follower()
    process = seeker(cluster, topic, f"client.rack=rack-{follower.id}", *settings)
    with topic.growing(0.5):
        case.wait("the follower to serve it", lambda: served_records(follower, topic))
    seek_to_end(case, process, topic)


def test_old_librdkafka_stays_on_a_full_leader_and_seeks_to_the_end(case):
    cluster = start(Cluster(case, settings=[LIMIT]))
    topic, other = (Topic(cluster, name, 1).fill(30) for name in ("orders", "other"))
    readers = [Readers(cluster, OLD, 4), Readers(cluster, "librdkafka")]
    process = seeker(cluster, topic)
    case.wait("it to read", lambda: served_records(cluster.leader(), topic))
    begin(readers, other)
    case.wait("a move", lambda: moves(cluster, "network_full"))
    # More than a round of moves.
    time.sleep(6)
    seek_to_end(case, process, topic)
    process.forbid("old librdkafka was moved", "preferred replica updated")


@mark.parametrize("cause", [RACKS, LIMIT], ids=["rack", "limit"])
def test_librdkafka_under_karafkas_name_keeps_its_follower(case, cause):
    cluster = start(Cluster(case, settings=[cause]))
    topic, follower = Topic(cluster, "orders", 96, settings={"batch.num.messages": 2}).fill(8), cluster.follower()
    rack = [f"client.rack=rack-{follower.id}"] if cause == RACKS else []
    readers = Readers(cluster, "librdkafka", 12, settings=[*KARAFKA, *rack])
    others = set(cluster.nodes) - {cluster.leader()}
    case.wait("the readers to start", lambda: readers.is_ready)
    readers.tell("add", topic, range(24))
    case.wait("the moves", lambda: readers.served_by(*others) >= readers.count // 2 or moves(cluster, "no_progress"))
    # The client fetches once more if a partition starts while a redirect arrives. Karafka pauses and resumes often.
    for first in 24, 48, 72:
        before = sum(readers.totals())
        for command in ["add", *["pause", "resume"] * 5]:
            readers.tell(command, topic, range(first, first + 24))
        case.wait("more records", lambda before=before: sum(readers.totals()) > before + 200)
    assert moves(cluster, "no_progress") == 0


def leave_follower(cluster, host, fault):
    topic, follower = Topic(cluster, "live"), cluster.follower()
    readers = [Readers(cluster, it, 1, host, [RENAMED, f"client.rack=rack-{follower.id}"]) for it in (OLD, "franz-go")]
    begin(readers, topic)
    with topic.growing(1):
        cluster.case.wait("the follower to serve them", lambda: all(it.served_by(follower) for it in readers))
        fault(follower)
        written = topic.rows
        cluster.case.wait("newer records", lambda: topic.rows > written + 1)
    for it in reversed(readers):
        cluster.case.wait(f"{it.name} to read newer records", lambda it=it: it.least(topic) == topic.rows)


def test_renamed_franz_go_leaves_a_dead_follower(case):
    leave_follower(start(Cluster(case, settings=[RACKS])), None, lambda follower: follower.kill())


def test_renamed_franz_go_leaves_a_stale_follower(case):
    if missing := lacks("root") or lacks("nft"):
        skip(f"a cut between nodes needs {missing}")
    network = Network(case)
    cluster = start(network.cluster(settings=[RACKS]))

    def cut(follower):
        for peer in set(cluster.nodes) - {follower}:
            network.cut(follower, peer)

    leave_follower(cluster, network.host(), cut)
