"""Frameworks that run transactions for the application, on their defaults, through crashes of the leader."""

import json
import re

from brokers import Katomic
from copiers import Copiers
from harness import request, say
from harness.kafka import Kafka
from pytest import fixture, mark

pytestmark = [mark.stage("frameworks", kills=(3, 1), patience=240), mark.full, mark.needs("java")]

# Katomic recognises the first two. The others have their name as their transactional id.
RECOGNISED, ENDING = ("camel", "quarkus"), ("pekko", "reactor", "parallel")
ALL = *RECOGNISED, *ENDING
CHOSEN = "orders"
ABORTABLE = "TransactionAbortableException"
# Reactor Kafka can end by this race of its own threads at any time, on any broker.
RACE = "KafkaConsumer is not safe for multi-threaded access"


@fixture(autouse=True)
def patience(case, size):
    case.patience = size.patience


@fixture
def katomic(case):
    broker = Katomic(case, 3, [], relayed=False)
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


def stuck(katomic):
    return [row["transactional_id"] for row in txn(katomic, "list") if "stuck" in row]


def ends(copier):
    return [it for it in copier.ended if not (copier.name == "reactor" and it.lines(RACE) and not it.lines(ABORTABLE))]


def assert_undisturbed(copiers):
    """Each still runs, as the member that first joined its group. Quarkus does not log its joins."""
    for it in copiers:
        assert not ends(it), ends(it)[0].output()[-3000:]
        it.process.forbid(f"{it.name} was disturbed", ABORTABLE, "not aware of this member", "UNKNOWN_MEMBER_ID")
        members = set(re.findall(r"Successfully joined group.*memberId='(.*?)'", it.process.output()))
        assert len(members) == (it.name != "quarkus"), members


def test_no_record_is_lost_by_default_if_ended_streams_are_restarted(case, size, katomic):
    copiers = Copiers(case, katomic.bootstrap, ALL)
    crash(katomic, copiers, size.kills)
    assert copiers.differences() == {}
    assert_undisturbed(it for it in copiers.all if it.name in RECOGNISED)
    # A slow machine has no busy producer, and so would pass without the recognition.
    ids = sorted(row["transactional_id"] for row in txn(katomic, "list"))
    known = [it for it in ids if it.startswith(("endpoint", "quarkus"))]
    assert [txn(katomic, "describe", it)[0]["logged"] for it in known] == ["id_prefix", "framework"]
    assert [process.log for it in copiers.all for process in ends(it) if not process.lines(ABORTABLE)] == []


@mark.long
def test_ids_listed_at_run_time_notice_no_crash(case, size, katomic):
    copiers, ids = Copiers(case, katomic.bootstrap, ALL, CHOSEN), [CHOSEN, "quarkus-out", *ENDING]
    change = json.dumps({"upsert": {"katomic.txn.logged.id.prefixes": ",".join(ids)}})
    status, answer = request(katomic.cluster.leader().admin, "PUT /v1/cluster_config", change)
    assert status == 200, answer
    crash(katomic, copiers, size.kills)
    assert copiers.differences() == {}
    assert_undisturbed(copiers.all)
    assert {txn(katomic, "describe", it)[0]["logged"] for it in ids} == {"id_prefix"}


@mark.long
def test_a_crash_of_a_kafka_broker_disturbs_none(case, size):
    kafka = Kafka(case, 3).start()
    copiers = Copiers(case, kafka.bootstrap, ALL)
    crash(kafka, copiers, size.kills)
    assert copiers.differences() == {}
    assert_undisturbed(copiers.all)


@mark.long
def test_a_rehearsal_shows_what_each_does_with_the_abortable_error(case, katomic):
    copiers = Copiers(case, katomic.bootstrap, ALL)
    for row in txn(katomic, "list"):
        katomic.cluster.cli("txn", "abort", row["transactional_id"], "--next-commit")
    copiers.consume()
    assert case.wait("a stuck producer", lambda: stuck(katomic), 1) == ["endpoint2-route1"]
    assert_only_lose(copiers, RECOGNISED)
    assert {it.name: len(ends(it)) for it in copiers.all if ends(it)} == dict.fromkeys(ENDING, 1)


@mark.long
def test_camel_with_a_chosen_id_is_named_as_stuck_after_a_crash(case, katomic):
    copiers = Copiers(case, katomic.bootstrap, ["camel"], CHOSEN)

    def fails_in_a_crash():
        # On a slow machine, the producer is not always busy.
        crash(katomic, copiers, 1)
        return copiers.all[0].process.lines(ABORTABLE)

    case.wait("a crash to abort a transaction", fails_in_a_crash)
    assert case.wait("a stuck producer", lambda: stuck(katomic), 1) == [CHOSEN]
    leader = katomic.cluster.leader()
    assert CHOSEN in case.wait("the warning", lambda: leader.process.lines("a producer is stuck"))[0]
    assert leader.metric("katomic_txn_stuck_producers") == 1
    assert_only_lose(copiers, ["camel"])


def assert_only_lose(copiers, names):
    """These lack records at a lag of 0, and no output has any other fault."""
    kinds = {name: [it.split()[1] for it in found] for name, found in copiers.differences().items()}
    assert kinds == {name: ["missing"] for name in names}
