"""Every client reads a transaction in commit order, which has no marker, after its producer aborted in send order."""

from brokers import create_topics
from confluent_kafka import Producer
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure, attempt
from reading import TOPIC, Written, read, send
from records import client_config
from sides import Katomic


def run(case: Case) -> str:
    katomic, written = Katomic(case, None), Written(committed=[3, 4], end=5, is_mirror=False)
    create_topics(case, katomic.bootstrap, [NewTopic(TOPIC, 1, 3)])

    def set_order(order: str) -> bool:
        change = ["topic", "configs", TOPIC, "--set", f"katomic.txn.order={order}", "--bootstrap", katomic.bootstrap]
        return attempt(case.binary, *change).returncode == 0

    producer = Producer({**client_config(katomic.bootstrap), "transactional.id": "sender"})
    producer.init_transactions()
    case.wait("send order", lambda: set_order("send"))
    producer.begin_transaction()
    send(producer, 2, written.aborted)
    producer.abort_transaction()
    if written.aborted != [0, 1]:
        raise Failure(f"the aborted records got the offsets {written.aborted}")
    case.wait("commit order", lambda: set_order("commit"))
    producer.begin_transaction()
    send(producer, 2, [])
    producer.commit_transaction()
    return f"{len(read(case, katomic, 'both-orders', [0], written))} clients have read the second transaction"
