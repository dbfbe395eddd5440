"""Counts the log entries of a busy librdkafka producer: one for a transaction with offsets, otherwise two."""

import re
import statistics
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import COMPAT, ROOT, Cluster, Node, addresses, run, say
from harness.entries import ONE_ENTRY_MAX
from pytest import mark, param

ENTRIES = "katomic_txn_raft_entries_total"
# Three transactions make a producer busy. The first ones also wait for metadata, and so may be slow.
WARM_UP = 8
pytestmark = [mark.stage("entries-librdkafka", transactions=400, distant_transactions=30), mark.extended, mark.alone]


def move_apart(case, cluster, round_trip_ms):
    """Puts a relay before each node's RPC port."""
    doors = addresses(case.ports(len(cluster.nodes))).split(",")
    routes = [f"{door}={node.rpc}" for door, node in zip(doors, cluster.nodes, strict=True)]
    relay = case.spawn("distance", [sys.executable, COMPAT / "entries/distance.py", round_trip_ms / 2, *routes])
    case.checks.append(relay.check_running)
    case.wait("the relay to listen", lambda: relay.lines("ready"))
    for door, node in zip(doors, cluster.nodes, strict=True):
        node.seeds, node.flags = doors, ["--advertise-rpc-addr", door]


def measure(case, cluster, count, partitions=3, has_offsets=True, client=None):
    """Runs transactions of 128 records. Returns the entries for each, and their median time in seconds."""
    leader = cluster.start().await_standby()
    leader.cli("topic", "create", "entries", "--partitions", partitions)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "counted", **(client or {})})
    case.callback(producer.close)
    with Consumer({"group.id": "counted", "log_level": 0}) as consumer:
        group = consumer.consumer_group_metadata()

    def transaction(number):
        began = time.monotonic()
        producer.begin_transaction()
        for record in range(128):
            producer.produce("entries", bytes(512), partition=record % partitions)
        if has_offsets:
            producer.send_offsets_to_transaction([TopicPartition("entries", 0, number)], group, case.patience)
        producer.commit_transaction(case.patience)
        return time.monotonic() - began

    producer.init_transactions(case.patience)
    for number in range(WARM_UP):
        transaction(number)
    before = leader.metric(ENTRIES)
    seconds = statistics.median([transaction(WARM_UP + number) for number in range(count)])
    entries = (leader.metric(ENTRIES) - before) / count
    say(f"{count} transactions over {partitions} partitions: {entries:.2f} entries and {1000 * seconds:.0f} ms each")
    return entries, seconds


@mark.parametrize("partitions", [3, 128])
def test_a_transaction_with_offsets_takes_one_entry(partitions, case, size):
    entries, _ = measure(case, Cluster(case), size.transactions, partitions)
    assert 1 <= entries <= ONE_ENTRY_MAX


def test_it_takes_one_entry_also_for_128_partitions_on_nodes_10_ms_apart(case, size):
    cluster = Cluster(case)
    move_apart(case, cluster, round_trip_ms=10)
    entries, seconds = measure(case, cluster, size.distant_transactions, partitions=128)
    assert 1 <= entries <= ONE_ENTRY_MAX
    # A producer has five requests in flight, each for one partition.
    assert seconds > 128 / 5 * 0.01, "the nodes are not apart"


@mark.parametrize(
    ("settings", "options"),
    [
        param([], {"has_offsets": False}, id="no-offsets"),
        param(["katomic.txn.restartable.auto=false"], {}, id="turned-off"),
        param([], {"client": {"client.id": "waterdrop"}}, id="waterdrop"),
    ],
)
def test_other_transactions_take_two_entries(settings, options, case, size):
    entries, _ = measure(case, Cluster(case, 3, settings), size.transactions, **options)
    assert 2 <= entries <= 1 + ONE_ENTRY_MAX


def test_the_readmes_demonstration_takes_about_1000_entries(case):
    (block,) = re.findall(r"^```python\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    assert "127.0.0.1:9092" in block
    node = Node(case).start()
    run(sys.executable, "-c", block.replace("127.0.0.1:9092", node.kafka), seconds=300)
    entries, commits = node.metrics(ENTRIES, 'katomic_txn_total{result="committed"}')
    say(f"{commits:.0f} transactions in {entries:.0f} entries")
    assert commits == 1000
    assert 1000 <= entries <= 1100
