"""Runs the checks of the store, the backup and tiered storage against Azurite."""

import disaster
import manual
from azurite import KEY, Azurite
from commands import unit_tests
from harness import Node, say, until
from pytest import fixture, mark, param

pytestmark = [
    mark.stage(
        "azure",
        seconds=5,
        moments=3,
        shows="The tests of a faulty store, tiering, the audit and restores, the manual's commands, and the loss of "
        "all disks pass with Azurite.",
    ),
    mark.extended,
    mark.needs("go", "node"),
]
# Each gets a new server, because Azurite slows down with the number of its blobs.
UNIT_TESTS = {
    "requests": "store::tests::azurite --ignored --skip paginated",
    "faults": "store::tests::faulty store::tests::cache",
    "listings": "store::tests::azurite::a_paginated --ignored",
    "tiering": "log::tests::archive --skip archive::backup",
    "audit": "log::tests::archive::backup::audit",
    "restores": "log::tests::archive::backup log::offline::restore --skip backup::audit",
}


@fixture
def store(case):
    case.patience = 120
    return Azurite(case)


@mark.parametrize("subject", [param(it, marks=[] if it == "requests" else [mark.long]) for it in UNIT_TESTS])
def test_the_unit_tests_pass_with_their_objects_in_azurite(subject, store):
    """With the variable, the faulty store sends its requests there: see src/store/tests/relay.rs."""
    passed = unit_tests(UNIT_TESTS[subject], KATOMIC_TEST_AZURITE_ENDPOINT=store.endpoint)
    writes = len(store.process.lines('"PUT /'))
    assert writes > passed
    say(f"{subject}: {passed} tests, {writes} writes")


def test_the_manuals_commands_work_with_azure(case, store):
    manual.check(case, store, "Azure Blob Storage")


def test_a_topic_is_tiered_with_only_redpandas_settings(case, store):
    node = Node(case, [*store.settings(""), "cloud_storage_enable_remote_write=true"]).start()
    node.cli("topic", "create", "events", "--config=segment.ms=1", "--config=local.retention.ms=1")
    node.cli("topic", "produce", "events", stdin="old\n")
    until("the segment is evicted", lambda: node.metric("katomic_archive_evicted_bytes_total"), 120, 0.2)
    node.stop()
    assert node.start().cli("topic", "consume", "events") == "old\n"
    assert node.metric("katomic_store_cache_misses_total") > 0
    assert not node.process.lines(KEY)


@mark.long
def test_a_cluster_that_lost_all_disks_is_restored_from_azure(case, store, size):
    say(disaster.check(case, store, size.seconds, size.moments, 10))
