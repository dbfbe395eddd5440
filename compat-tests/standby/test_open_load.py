"""Expensive open transactions neither depose a leader nor hold up other writers, and survive its kill.

A *mixed batch* is compressed, and has one duplicate among its records. To remove that, the leader compresses it again.
"""

import random
import time

from confluent_kafka import Producer
from harness import say
from harness.plugin import stage
from open_load import Load, json_record, mixed
from pytest import mark
from raw_producers import Payload

BATCHES, PAUSE_SECONDS_MAX = 4, 5
# A slow leader needs longer to validate 32 MiB of gzip than it keeps the first transactions in memory.
SHARE_AT_KILL = 0.75
pytestmark = mark.alone
# With 54 producers, the open batches nearly fill the standby's 32 MiB. `step_ms` is for an optimised build.
SIZES = {"batch_bytes": 990_000, "producers": (12, 4), "step_ms": 50}
MIXED = [
    stage("mixed-batches", marks=[mark.extended], producers_at_kill=(12, 4), **SIZES),
    stage("mixed-batches-long", marks=[mark.full], producers_at_kill=(54, 4), **SIZES),
]
PLAIN = [stage("standby-large", marks=[mark.extended], mib=(29, 4), transactions=(1200, 100))]


def mixed_payloads(size):
    """Ids count only within a partition, so producers of different partitions can share these."""
    return [Payload(mixed(f"batch{number}", size.batch_bytes), is_compressed=True) for number in range(BATCHES)]


def finish(load, step_ms=None):
    pause = load.writer.longest_pause(load.began)
    nodes = [node for node in load.cluster.nodes if node.is_up]
    decide, apply = (
        1000 * max(node.metric(f'katomic_longest_step_seconds{{step="{step}"}}') for node in nodes)
        for step in ("decide", "apply")
    )
    say(f"the small writer's longest pause: {pause:.2f} s; longest steps: decide {decide:.0f} ms, apply {apply:.0f} ms")
    load.check_term()
    load.check_stored_once()
    if load.producers:
        load.check_offset()
    assert pause <= PAUSE_SECONDS_MAX
    assert step_ms is None or 0 < decide <= step_ms


def commit_with_or_without_a_wait(load, waits):
    if waits:
        load.case.wait("the move to the log", lambda: load.leader.metric("katomic_txn_standby_bytes") < 10_000)
    load.commit()


def commit_after_a_kill(load, share=1):
    load.kill_leader()
    load.commit()
    count, recovered = len(load.producers), "katomic_txn_recovered_total"
    load.case.wait("the transactions to count as recovered", lambda: load.leader.metric(recovered) >= share * count)
    say(f"{load.leader.metric(recovered):.0f} of {count} were recovered from the standby")
    assert load.leader.metric(recovered) <= count
    assert load.leader.metric("katomic_txn_lost_total") == 0


@mark.parametrize("waits", [True, False], ids=["after-a-wait", "at-once"])
@mark.parametrize((), MIXED)
def test_mixed_batches_commit_under_one_leader(waits, case, size):
    load = Load(case, size.producers)
    load.open([mixed_payloads(size)] * size.producers)
    commit_with_or_without_a_wait(load, waits)
    finish(load, size.step_ms)


@mark.parametrize((), MIXED)
def test_mixed_batches_commit_after_a_kill_of_the_leader(case, size):
    load = Load(case, size.producers_at_kill)
    load.open([mixed_payloads(size)] * size.producers_at_kill, wave=6, share=SHARE_AT_KILL)
    commit_after_a_kill(load, SHARE_AT_KILL)
    finish(load, size.step_ms)


@mark.parametrize("ending", ["after-a-wait", "at-once", "after-a-kill"])
@mark.parametrize((), MIXED)
def test_a_batch_may_repeat_an_earlier_one_of_its_transaction(ending, case, size):
    batches = [mixed("batch0", size.batch_bytes)]
    for number in range(1, BATCHES):
        batches.append(mixed(f"batch{number}", size.batch_bytes, duplicate=batches[-1][number]))
    load = Load(case, size.producers)
    load.open([[Payload(records, is_compressed=True) for records in batches]] * size.producers)
    if ending == "after-a-kill":
        commit_after_a_kill(load)
    else:
        commit_with_or_without_a_wait(load, waits=ending == "after-a-wait")
    finish(load, size.step_ms)


def rival_of(records):
    """Returns every other record of a batch, between new ones, and in reverse order."""
    others = [json_record(f"rival-{name}", len(value)) for name, value in records[1::2]]
    return [record for pair in zip(records[::2], others, strict=True) for record in pair][::-1]


@mark.parametrize("rivals", [1, 2], ids=["alone", "racing"])
@mark.parametrize((), MIXED)
def test_idempotent_producers_send_mixed_batches(rivals, case, size):
    """Rivals write to the same partition at the same time."""
    load, batches = Load(case, size.producers // rivals), [payload.records for payload in mixed_payloads(size)]
    sides = batches, [rival_of(records) for records in batches]
    settings = {"bootstrap.servers": load.cluster.bootstrap, "enable.idempotence": True, "compression.type": "gzip"}
    settings |= {"batch.num.messages": len(batches[0]), "batch.size": 2**21, "message.max.bytes": 2**21}
    producers = [Producer({**settings, "linger.ms": 10_000}) for _ in range(rivals * load.partitions)]
    for producer in producers:
        case.callback(producer.close)
        case.callback(producer.purge)
    load.watch()
    for batch in range(BATCHES):
        for number, producer in enumerate(producers):
            load.produce(producer, number // rivals, sides[number % rivals][batch])
    case.wait("all deliveries", lambda: not sum(producer.flush(0.01) for producer in producers), 0.05)
    say(f"all are delivered after {time.monotonic() - load.began:.1f} s")
    finish(load, size.step_ms)
    sent = len(producers) * BATCHES * len(batches[0])
    assert load.leader.metric("katomic_dedupe_duplicates_total") == sent - (len(load.expected) - load.partitions)


@mark.parametrize((), PLAIN)
def test_a_nearly_full_standby_is_recovered(case, size):
    """Each producer has one MiB."""
    payloads = [Payload([(f"record{number}", random.randbytes(2**20 // BATCHES))]) for number in range(BATCHES)]
    load = Load(case, size.mib, is_deduplicated=False)
    load.open([payloads] * size.mib)
    commit_after_a_kill(load)
    finish(load)


@mark.parametrize((), PLAIN)
def test_many_open_transactions_are_recovered(case, size):
    load = Load(case, 4, is_deduplicated=False)
    load.open([[Payload([(f"record{number}", b"value")])] for number in range(size.transactions)])
    commit_after_a_kill(load)
    finish(load)
