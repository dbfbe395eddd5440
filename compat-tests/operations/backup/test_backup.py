"""Checks and measures the backup and tiered storage against SeaweedFS. Wrong data fails; a missed speed does not."""

import os

import disaster
import latency
import manual
import tiered
from commands import unit_tests
from harness import ROOT, say
from harness.plugin import stage
from harness.store import Store
from pytest import fixture, mark

pytestmark = mark.needs("go", "seaweedfs")
DISASTERS = [
    # CI machines can stall for seconds, and no standard check may depend on their speed.
    stage("backup", 10, marks=[mark.extended], seconds=5, moments=3),
    stage(
        "disaster",
        2,
        marks=[mark.full, mark.alone],
        seconds=(60, 5),
        moments=(50, 2),
        shows="After the loss of all disks, a restore loses at most 2 s. That restore and those to 50 earlier moments "
        "have whole transactions and matching offsets.",
    ),
]


@fixture
def store(case):
    case.patience = 120
    return Store(case)


@mark.stage("backup", shows="The store, the manual's S3 commands and restores work with SeaweedFS.")
@mark.extended
def test_the_stores_unit_tests_and_the_manuals_commands_work_with_s3(case, store):
    # When one test cancels a GET, SeaweedFS 4.09 can fail the PUTs of another with InvalidRequest.
    unit_tests("store::tests::s3 --ignored", KATOMIC_TEST_S3_ENDPOINT=store.endpoint)
    manual.check(case, store, "S3")


@mark.stage("backup")
@mark.extended
def test_the_manuals_commands_for_google_work_with_an_s3_server_in_its_place(case, store):
    manual.check(case, store, "Google Cloud Storage")


@mark.parametrize("lost_seconds_max", DISASTERS)
def test_restores_after_the_loss_of_all_disks_have_whole_transactions(lost_seconds_max, case, store, size):
    say(disaster.check(case, store, size.seconds, size.moments, lost_seconds_max))


@mark.stage("bench-tiered", gib=(10.0, 0.25), untiered_nodes=0)
@mark.full
@mark.profile("release")
def test_a_tiered_topic_reads_back_byte_for_byte(case, store, size):
    """Three untiered nodes and a new one need 4.5 times the topic's size. With less space, it takes one."""
    assert size.gib >= 0.25, "a smaller topic fits into the node's memory and cache"
    say(tiered.check(case, store, size.gib, size.untiered_nodes))


@mark.stage("bench-store", rounds=(9, 2), seconds=7, baseline="")
@mark.full
@mark.alone
@mark.profile("release")
@mark.needs("java")
def test_commits_are_measured_while_the_store_is_in_use(case, store, size):
    """`baseline` is the absolute path of another build, which then takes turns too."""
    os.environ["BENCH_DRIVER"] = str(ROOT / "scripts/bench/driver/yardstick")
    say(latency.check(case, store, size.rounds, size.seconds, size.baseline))
