"""The leader changes after a librdkafka consumer has got its partitions, and before it asks for their offsets."""

from confluent_kafka import Consumer, TopicPartition
from harness import Cluster
from pytest import mark

pytestmark = [
    mark.stage(
        "new-partitions",
        shows="A librdkafka consumer that is assigned its partitions during a leader change reads them.",
    ),
    mark.extended,
]
PROTOCOLS = {
    "eager": {},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
    "consumer": {"group.protocol": "consumer"},
}


@mark.parametrize("settings", [[], ["katomic.proxy=true"]], ids=["direct", "proxy"])
@mark.parametrize("protocol", PROTOCOLS)
def test_the_consumer_reads_from_its_committed_offset(protocol, settings, case):
    cluster = Cluster(case, settings=settings).start()
    cluster.cli("topic", "create", "orders", "--partitions", 1)
    cluster.cli("topic", "produce", "orders", stdin="old\nnew\n")
    client = {"bootstrap.servers": cluster.bootstrap, "group.id": "billing"}
    earlier = Consumer(client)
    earlier.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    earlier.close()

    consumer, assignments = Consumer(client | PROTOCOLS[protocol]), []
    case.callback(consumer.close)

    def on_assign(_, partitions):
        # The client sends OffsetFetch when this returns, to the node that it still takes for the coordinator.
        if partitions:
            assignments.append(partitions)
            cluster.transfer(cluster.follower())

    consumer.subscribe(["orders"], on_assign=on_assign)
    case.patience = 30
    record = case.wait("a record", lambda: [it for it in consumer.consume(1, 0.2) if not it.error()])[0]
    assert (record.offset(), record.value()) == (1, b"new")
    assert len(assignments) == 1, "a rebalance would hide a stalled consumer"
