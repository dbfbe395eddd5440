"""Every client reads a mirror with gaps: from memory and from files, from the start and from inside a gap."""

from brokers import create_topics
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from harness import Case, Failure
from harness.kafka import Kafka
from reading import GROUP, TOPIC, Written, await_readers, read, send
from records import client_config
from sides import Katomic

# Far above any term of the new cluster.
LEADER_EPOCH = 57


def fill(bootstrap: str) -> Written:
    """The log begins with a gap. Gaps come before records and before markers, and the last transaction is aborted."""
    written, plain = Written(), Producer(client_config(bootstrap))
    sender = Producer({**client_config(bootstrap), "transactional.id": "sender"})
    sender.init_transactions()
    for number in range(13):
        is_committed = number % 3 == 1
        sender.begin_transaction()
        send(sender, 3, written.committed if is_committed else written.aborted)
        send(plain, number % 2, written.committed)
        sender.commit_transaction() if is_committed else sender.abort_transaction()
    written.end = max(written.aborted) + 2
    return written


def commit(bootstrap: str, offset: int) -> None:
    consumer = Consumer({**client_config(bootstrap), "group.id": GROUP})
    consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset, leader_epoch=LEADER_EPOCH)], asynchronous=False)
    consumer.close()


def run(case: Case) -> str:
    kafka = Kafka(case, 1).start()
    create_topics(case, kafka.bootstrap, [NewTopic(TOPIC, 1, 1)])
    written = fill(kafka.bootstrap)
    firsts = [0, written.aborted[7]]
    commit(kafka.bootstrap, firsts[1])
    katomic = Katomic(case, kafka.bootstrap)
    katomic.link("create", "--topics", TOPIC, "--groups", GROUP)
    katomic.await_round()
    for reading in read(case, katomic, "memory", firsts, written):
        reading.process.kill()
    for node in katomic.nodes:
        node.stop()
    katomic.start()
    readings = read(case, katomic, "files", firsts, written)
    katomic.link("promote")
    send(Producer(client_config(katomic.bootstrap)), 2, written.committed)
    if written.committed[-2] != written.end:
        raise Failure(f"the first own record has offset {written.committed[-2]}, and the source ends at {written.end}")
    written.end += 2
    await_readers(case, readings, written)
    return f"{len(readings) // len(firsts)} clients have passed the gaps, and have gone on after the promotion"
