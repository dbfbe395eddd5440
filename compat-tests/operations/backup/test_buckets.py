"""Runs nodes against a mock of a bucket with a lock or with limited rights, and counts their uploads."""

import time

from bucket import DENIED, Bucket
from commands import unit_tests, verified_batches
from harness import Cluster, Node
from pytest import fixture, mark

pytestmark = [
    mark.stage(
        "buckets",
        shows="With a mock of S3, the backup works on a locked bucket and with rights limited to a prefix. Commands "
        "wait for a silent token server.",
    ),
    mark.extended,
]


@fixture
def bucket(case):
    return Bucket(case)


def test_a_locked_bucket_gets_a_backup_although_every_put_is_repeated(case, bucket):
    bucket.stored_status = 500
    node = Node(case, bucket.settings).start()
    node.cli("topic", "create", "orders")
    node.cli("topic", "produce", "orders", stdin="paid\n")
    case.wait("a base", lambda: bucket.keys("/bases/"))
    case.wait("the record in the backup", lambda: verified_batches(case, bucket.flags))
    assert len(bucket.keys("/base-data/")) == 1


def test_a_locked_half_written_base_does_not_stop_the_pruning_of_the_log(case, bucket):
    case.patience = 120
    node = Node(case, bucket.settings).start()
    case.wait("a base", lambda: bucket.keys("/bases/"))
    cluster, tenure = bucket.keys("/tenures/")[0].split("/tenures/")
    block = f"{cluster}/base-data/{1:020}-1-{tenure}/000000"
    log = f"{cluster}/log/{1:020}-{tenure}/{1:020}-{1:020}-1-0-0-0-0"
    # A leader prunes the log once for each base, so the objects must be there before its first sweep.
    node.stop()
    with bucket.lock:
        bucket.held.add(block)
        bucket.objects |= dict.fromkeys([block, log], bytes(100))
    node.start()
    case.wait("the log before the base to be deleted", lambda: not bucket.keys(log))
    case.wait("a warning with the locked key", lambda: node.process.lines(f"{tenure}: AccessDenied"))


def test_three_nodes_begin_the_backup_if_missing_keys_get_access_denied(case, bucket):
    bucket.missing = DENIED
    Cluster(case, 3, bucket.settings).start()
    case.wait("each node's id", lambda: len(bucket.keys("/members/")) == 3)
    case.wait("a base", lambda: bucket.keys("/bases/"))


def test_a_longer_upload_interval_saves_puts_and_shows_in_the_backups_age(case, bucket):
    began = time.monotonic()
    node = Node(case, [*bucket.settings, "katomic.backup.upload.interval.ms=5s"]).start()
    node.cli("topic", "create", "orders")
    case.wait("a base", lambda: bucket.keys("/bases/"))
    case.wait("a current backup", lambda: node.metric("katomic_backup_age_seconds") == 0)
    ages = []

    def write():
        node.cli("topic", "produce", "orders", stdin="paid\n")
        ages.append(node.metric("katomic_backup_age_seconds"))
        return len(bucket.keys("/log/")) >= 4 and ages[-1] > 2

    case.wait("four uploads, and writes that wait for the next", write)
    assert len(bucket.keys("/log/")) <= 1 + (time.monotonic() - began) / 5
    case.wait("all records in the backup", lambda: verified_batches(case, bucket.flags) == len(ages), 1)
    case.wait("a current backup", lambda: node.metric("katomic_backup_age_seconds") == 0)


def test_commands_wait_for_silent_token_servers():
    unit_tests("store::tests::tokens --ignored")
