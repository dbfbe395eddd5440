"""The wire tests of queues that the gate leaves out: with Kafka as a source, an old release, or a checkpoint."""

from harness import shell
from harness.kafka import secured_kafka
from pytest import mark, param

WIRE = "cargo test --locked --test wire -- --ignored"


@mark.stage("queues-checkpoint")
@mark.extended
def test_a_checkpoint_carries_queues():
    shell(f"{WIRE} queues::moves::a_node_that_catches_up")


@mark.stage("link-queues")
@mark.full
@mark.needs("java")
def test_share_groups_move_from_kafka(case):
    small = ["offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"]
    shell(f"{WIRE} share_groups_move_from_kafka", LINK_SOURCE=secured_kafka(case, "PLAINTEXT", small)[0])


# Version 0.2.0 is the only one with atomic writes and without queues.
@mark.stage("upgrade")
@mark.full
@mark.parametrize("old", [param("940c7345", marks=mark.long)], indirect=True)
def test_queues_wait_for_the_last_node(old, binary):
    shell(f"{WIRE} queues::moves::upgrade", KATOMIC_OLD_BIN=old, KATOMIC_BIN=binary)
