"""Real producers, on default settings, get a rehearsed abort, ignore it for a while, and then recover."""

from harness import COMPAT, Node, tools
from pytest import mark, param


def command(client):
    if client == "librdkafka":
        return [tools.python(), "hesitant.py"]
    return ["java", "-cp", tools.class_path(COMPAT / "java/kafka-clients", profile=client), "Hesitant.java"]


@mark.stage("rehearsal")
@mark.extended
@mark.needs("java")
@mark.parametrize("client", ["librdkafka", "4.4", param("3.7", marks=mark.long)])
def test_a_producer_is_named_until_it_aborts_and_is_not_fenced(client, case, tmp_path):
    words, node, signal = command(client), Node(case).start(), tmp_path / "abort"
    node.cli("topic", "create", "numbers", "--partitions", 1)
    producer = case.spawn("producer", [*words, node.kafka, signal], cwd=COMPAT / "entries")
    case.wait("it commits", lambda: producer.lines("committed 10"))
    node.cli("txn", "abort", "hesitant", "--next-commit")
    case.wait("it is stuck", lambda: node.metric("katomic_txn_stuck_producers") == 1, every=1)
    assert "katomic.txn.logged.id.prefixes" in node.cli("txn", "list")
    count = len(producer.lines("committed ")) + 5
    signal.touch()
    case.wait("it goes on", lambda: producer.lines(f"committed {count}"))
    assert node.metric("katomic_txn_stuck_producers") == 0
    assert node.metric('katomic_txn_broker_aborts_total{cause="rehearsal"}') == 1
    stored = node.cli("topic", "consume", "numbers").split()
    assert stored[:count] == [str(number) for number in range(count)]
