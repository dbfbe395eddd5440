"""Frameworks that run transactions for the application, on their defaults, through crashes of the leader."""

import collections
import json
import os
import random
import re
import time

from brokers import Katomic
from copiers import CHOSEN, Copiers
from harness import request, say, until
from harness.kafka import Kafka
from pytest import fixture, mark

pytestmark = [mark.stage("frameworks", kills=(10, 1), control_kills=2, patience=240), mark.full, mark.needs("java")]

# Katomic always logs the transactions of the first two.
RECOGNISED = "camel", "quarkus"
# After the abortable error, these lose records, or end.
LOSING, ENDING = (CHOSEN, "relay", "micronaut"), ("pekko", "reactor", "parallel")
ALL = *RECOGNISED, *LOSING, *ENDING
# The transactional ids of the others.
IDS = {name: name for name in (*LOSING, *ENDING)} | {"relay": "tx-0"}
# Of Java 4, and of older clients.
ABORTABLE = "TransactionAbortableException", "InvalidPidMappingException"
# Reactor Kafka can end by this race of its own threads at any time, on any broker.
RACE = "KafkaConsumer is not safe for multi-threaded access"


@fixture(autouse=True)
def patience(case, size):
    case.patience = size.patience


def start(case, *settings):
    broker = Katomic(case, 3, settings, relayed=False)
    broker.start()
    return broker


def crash(broker, copiers, times):
    for _ in range(times):
        copiers.consume()
        say("killing the leader")
        broker.stop_leader(planned=False)
        broker.await_successor()
        broker.start()
    copiers.consume()


def txn(katomic, *words):
    return json.loads(katomic.cluster.cli("txn", *words, "--json"))


def logged(katomic, transactional_id):
    """Returns why the id's last commit under this leader was logged, if it was."""
    return txn(katomic, "describe", transactional_id)[0].get("logged")


def stuck(katomic):
    return sorted(row["transactional_id"] for row in txn(katomic, "list") if "stuck" in row)


def ends(copier):
    return [it for it in copier.ended if copier.name != "reactor" or not it.lines(RACE) or it.lines(*ABORTABLE)]


def assert_undisturbed(copiers):
    """Each still runs, as the member that first joined its group. Quarkus does not log its joins."""
    for it in copiers:
        assert not ends(it), ends(it)[0].output()[-3000:]
        it.process.forbid(f"{it.name} was disturbed", *ABORTABLE, "not aware of this member", "UNKNOWN_MEMBER_ID")
        members = set(re.findall(r"Successfully joined group.*memberId='(.*?)'", it.process.output()))
        assert len(members) == (it.name != "quarkus"), members


def assert_only_lose(copiers, names):
    """These lack records at a lag of 0, and no output has any other fault."""
    kinds = {name: [it.split()[1] for it in found] for name, found in copiers.differences().items()}
    assert kinds == {name: ["missing"] for name in names}


def await_busy(katomic, copiers):
    """Returns the frameworks whose last commit came from memory. On a slow machine, not all are busy at once."""
    for _ in range(4):
        # Each commits under this leader meanwhile.
        copiers.consume(12)
        busy = [name for name, transactional_id in IDS.items() if not logged(katomic, transactional_id)]
        if len(busy) == len(IDS):
            break
    return busy


def await_open_transaction(copier):
    """Returns within milliseconds. At a random moment, these frameworks would almost always be idle."""
    with copier.process.log.open("rb") as log:
        log.seek(0, os.SEEK_END)
        until("a transaction", lambda: b"APP is in a transaction" in log.read(), copier.case.patience, 0.002)
    time.sleep(random.uniform(0, 0.005))


def test_a_crash_of_the_leader_disturbs_none(case, size):
    katomic, in_memory, recovered = start(case), collections.Counter(), 0
    cluster, copiers = katomic.cluster, Copiers(case, katomic.bootstrap, ALL)
    for number in range(size.kills):
        cluster.await_standby()
        busy = await_busy(katomic, copiers)
        in_memory.update(busy)
        leader = cluster.await_standby()
        copiers.allow_input()
        await_open_transaction(copiers["micronaut" if number % 2 else "relay"])
        leader.kill()
        successor = cluster.leader()
        cluster.start()
        copiers.consume(1)
        assert successor.metric("katomic_txn_lost_total") == 0
        recovered += (found := successor.metric("katomic_txn_recovered_total"))
        say(f"kill {number + 1} of {size.kills}: {found:.0f} transactions recovered; in memory: {', '.join(busy)}")
    copiers.consume()
    assert copiers.differences() == {}
    assert_undisturbed(copiers.all)
    # Logged transactions would pass without a standby.
    assert all(2 * in_memory[name] >= size.kills for name in IDS), in_memory
    assert recovered or size.kills < 10
    ids = sorted(row["transactional_id"] for row in txn(katomic, "list"))
    known = [it for it in ids if it.startswith(("endpoint", "quarkus"))]
    assert [logged(katomic, it) for it in known] == ["id_prefix", "framework"]


@mark.long
def test_recognised_and_listed_ids_notice_no_crash_of_all_nodes(case, size):
    katomic = start(case)
    copiers, ids = Copiers(case, katomic.bootstrap, ALL), IDS.values()
    change = json.dumps({"upsert": {"katomic.txn.logged.id.prefixes": ",".join(ids)}})
    status, answer = request(katomic.cluster.leader().admin, "PUT /v1/cluster_config", change)
    assert status == 200, answer
    for _ in range(size.control_kills):
        copiers.consume()
        say("killing all nodes")
        katomic.cluster.kill()
        katomic.start()
    copiers.consume()
    assert copiers.differences() == {}
    assert_undisturbed(copiers.all)
    assert {logged(katomic, it) for it in ids} == {"id_prefix"}


@mark.long
def test_a_crash_of_a_kafka_broker_disturbs_none(case, size):
    kafka = Kafka(case, 3).start()
    copiers = Copiers(case, kafka.bootstrap, ALL)
    crash(kafka, copiers, size.control_kills)
    assert copiers.differences() == {}
    assert_undisturbed(copiers.all)


@mark.long
def test_a_rehearsal_shows_what_each_does_with_the_abortable_error(case):
    katomic = start(case)
    copiers = Copiers(case, katomic.bootstrap, ALL)
    for row in txn(katomic, "list"):
        katomic.cluster.cli("txn", "abort", row["transactional_id"], "--next-commit")
    copiers.consume()
    case.wait("two stuck producers", lambda: len(stuck(katomic)) >= 2, 1)
    assert_only_lose(copiers, [*RECOGNISED, *LOSING])
    assert stuck(katomic) == ["endpoint2-route1", CHOSEN]
    assert {it.name: len(ends(it)) for it in copiers.all if ends(it)} == dict.fromkeys(ENDING, 1)
    assert [process.log for it in copiers.all for process in ends(it) if not process.lines(*ABORTABLE)] == []


@mark.long
def test_without_a_standby_camel_is_named_as_stuck_after_a_crash(case):
    katomic = start(case, "katomic.txn.staging=memory")
    copiers = Copiers(case, katomic.bootstrap, [CHOSEN])
    crash(katomic, copiers, 1)
    assert copiers[CHOSEN].process.lines(*ABORTABLE)
    assert case.wait("a stuck producer", lambda: stuck(katomic), 1) == [CHOSEN]
    leader = katomic.cluster.leader()
    assert CHOSEN in case.wait("the warning", lambda: leader.process.lines("a producer is stuck"))[0]
    assert leader.metric("katomic_txn_stuck_producers") == 1
    assert_only_lose(copiers, [CHOSEN])
