"""Transactions: whole, absent, fenced, timed out, retried, and killed in the middle."""

import concurrent.futures
import threading

import kit
import pytest
from kafka.errors import KafkaError, ProducerFencedError


def transaction(producer, end, values, *topics):
    """One transaction over the topics, ended as told."""
    producer.begin_transaction()
    for topic in topics:
        kit.send(producer, topic, *values)
    producer.commit_transaction() if end == "commit" else producer.abort_transaction()


def test_txn_commit(clients):
    a, b = clients.create_topics("commit-a", "commit-b")
    producer, reader = clients.transactional(kit.unique("commit")), clients.reader()
    producer.begin_transaction()
    kit.send(producer, a, "1", "2", "3")
    sent = [producer.send(b, value, partition=0) for value in (b"4", b"5")]
    # Kafka assigns the offsets at once. Katomic has none yet, and the client must not make one up.
    assert [it.get(kit.DEADLINE).offset for it in sent] in ([0, 1], [-1, -1])
    assert kit.end_offset(reader, a) == 0 and kit.end_offset(reader, b) == 0
    producer.commit_transaction()
    assert clients.read_all(a, b) == {a: ["1", "2", "3"], b: ["4", "5"]}
    transaction(producer, "commit", ["6"], a)
    assert clients.read_all(a) == ["1", "2", "3", "6"]


def test_txn_abort(clients):
    topic, producer = clients.create_topics("abort"), clients.transactional(kit.unique("abort"))
    for value in ("dropped-1", "kept", "dropped-2"):
        transaction(producer, "commit" if value == "kept" else "abort", [value], topic)
    assert clients.read_all(topic) == ["kept"]


def test_txn_empty(clients):
    topic, producer = clients.create_topics("empty"), clients.transactional(kit.unique("empty"))
    for step in ("commit", "abort", "full-1", "commit", "abort", "abort", "full-2", "abort", "commit"):
        full = step.startswith("full")
        transaction(producer, "commit" if full else step, [step] if full else [], topic)
    assert clients.read_all(topic) == ["full-1", "full-2"]


def commits_and_aborts(producer, topic):
    """Alternates, and returns what was committed."""
    kept = []
    for n in range(20):
        values = kit.numbered(f"{n}-", 3)
        transaction(producer, "commit" if n % 2 else "abort", values, topic)
        kept += values if n % 2 else []
    return kept


def test_aborted_never_visible_tailing(clients):
    topic, plain = clients.create_topics("tailing"), clients.producer()
    kit.send(plain, topic, "first")
    messages = kit.polled(clients.reader(topic))
    assert kit.text(next(messages)) == "first"

    def tail():
        seen = []
        while (value := kit.text(next(messages))) != "last":
            seen.append(value)
        return seen

    with concurrent.futures.ThreadPoolExecutor() as beside:
        seen = beside.submit(tail)
        kept = commits_and_aborts(clients.transactional(kit.unique("tailing")), topic)
        kit.send(plain, topic, "last")
        assert seen.result() == kept


def test_aborted_never_visible_fresh(clients):
    topic = clients.create_topics("fresh")
    kept = commits_and_aborts(clients.transactional(kit.unique("fresh")), topic)
    assert clients.read_all(topic) == kept


def test_multi_topic_whole_or_absent(clients):
    topics = clients.create_topics("multi-a", "multi-b", "multi-c")
    rounds, each = 40, 3
    kept = [n for n in range(rounds) if n % 4 != 3]

    def write():
        producer, plain = clients.transactional(kit.unique("multi")), clients.producer()
        for n in range(rounds):
            transaction(producer, "commit" if n in kept else "abort", kit.numbered(f"{n}:", each), *topics)
        for topic in topics:
            kit.send(plain, topic, "last")

    reader, ends = clients.reader(*topics), clients.reader()
    seen, finished, newest = {topic: [] for topic in topics}, set(), -1
    with concurrent.futures.ThreadPoolExecutor() as beside:
        written = beside.submit(write)
        for message in kit.polled(reader):
            if kit.text(message) == "last":
                finished.add(message.topic)
                if len(finished) == len(topics):
                    break
                continue
            seen[message.topic].append(kit.text(message))
            n = int(kit.text(message).split(":")[0])
            if kit.STRICT and n > newest:
                newest = n
                covered = each * (kept.index(n) + 1)
                for topic in topics:
                    assert kit.end_offset(ends, topic) >= covered, f"transaction {n} shows in part"
        written.result()
    whole = [value for n in kept for value in kit.numbered(f"{n}:", each)]
    assert seen == {topic: whole for topic in topics}


def test_txn_offsets(clients):
    source, out = clients.create_topics("offsets-in", "offsets-out")
    kit.send(clients.producer(), source, *kit.numbered("", 10))
    group = kit.unique("offsets")
    member, now = clients.consumer(source, group=group), clients.consumer(group=group, isolation="read_uncommitted")
    next(message for message in kit.polled(member) if message.offset == 9)
    producer = clients.transactional(kit.unique("offsets"))
    for upto, end in ((4, "abort"), (10, "commit")):
        producer.begin_transaction()
        kit.send(producer, out, str(upto))
        producer.send_offsets_to_transaction(kit.offsets(source, upto), member.group_metadata())
        assert kit.committed(now, source) is None
        producer.commit_transaction() if end == "commit" else producer.abort_transaction()
        assert kit.committed(member, source) == (upto if end == "commit" else None)
    assert clients.read_all(out) == ["10"]


def test_txn_offsets_visible_together(clients):
    source, out = clients.create_topics("together-in", "together-out")
    group, rounds, turn = kit.unique("together"), 20, threading.Semaphore(1)

    def write():
        producer = clients.transactional(kit.unique("together"))
        for n in range(rounds):
            assert turn.acquire(timeout=kit.DEADLINE)
            producer.begin_transaction()
            kit.send(producer, out, str(n))
            producer.send_offsets_to_transaction(kit.offsets(source, n + 1), group)
            producer.commit_transaction()

    reader, offsets = clients.reader(out), clients.consumer(group=group)
    now = clients.consumer(group=group, isolation="read_uncommitted")
    with concurrent.futures.ThreadPoolExecutor() as beside:
        written = beside.submit(write)
        for n, message in enumerate(kit.polled(reader)):
            assert kit.text(message) == str(n)
            assert kit.committed(offsets, source) == n + 1, f"output {n} shows without its offset"
            turn.release()
            if n + 1 == rounds:
                break
            if kit.STRICT:
                offset = kit.committed(now, source) or 0
                assert kit.end_offset(reader, out) >= offset, f"offset {offset} shows without its output"
        written.result()


def test_zombie_fenced(clients):
    topic, name = clients.create_topics("zombie"), kit.unique("zombie")
    zombie = clients.transactional(name)
    zombie.begin_transaction()
    kit.send(zombie, topic, "of the zombie")
    heir = clients.transactional(name)
    with pytest.raises(ProducerFencedError):
        zombie.commit_transaction()
    transaction(heir, "commit", ["of the heir"], topic)
    assert clients.read_all(topic) == ["of the heir"]


def test_txn_timeout(clients):
    source, out = clients.create_topics("timeout-in", "timeout-out")
    name, group, short = kit.unique("timeout"), kit.unique("timeout"), {"transaction_timeout_ms": 5000}
    producer = clients.transactional(name, **short)
    producer.begin_transaction()
    kit.send(producer, out, "too late")
    producer.send_offsets_to_transaction(kit.offsets(source, 7), group)
    stable = clients.consumer(group=group)
    # A stable offset is not given while one is pending: this returns when the transaction has ended.
    assert kit.committed(stable, source) is None
    with pytest.raises(KafkaError) as caught:
        producer.commit_transaction()
    producer = kit.recover(clients, producer, caught.value, name, **short)
    transaction(producer, "commit", ["in time"], out)
    assert clients.read_all(out) == ["in time"]
    assert kit.committed(stable, source) is None


def test_end_txn_cut(clients, relay):
    a, b = clients.create_topics("cut-a", "cut-b", bootstrap=kit.RELAYED)
    producer = clients.transactional(kit.unique("cut"), kit.RELAYED)
    for value in kit.numbered("", 3):
        rule = relay.arm("cut", "response", kit.END_TXN)
        transaction(producer, "commit", [value], a, b)
        relay.fired(rule)
    assert clients.read_all(a, b, bootstrap=kit.RELAYED) == {a: ["0", "1", "2"], b: ["0", "1", "2"]}


def test_broker_killed_in_txn(clients):
    a, b = clients.create_topics("killed-a", "killed-b")
    name, expected = kit.unique("killed"), []
    producer = clients.transactional(name)
    for value in ("before", "inside", "after"):
        producer.begin_transaction()
        kit.send(producer, a, value)
        kit.send(producer, b, value)
        if value == "inside":
            kit.broker("kill")
            kit.broker("start")
        try:
            producer.commit_transaction()
            expected.append(value)
        except KafkaError as error:
            assert value == "inside", error
            producer = kit.recover(clients, producer, error, name)
    assert clients.read_all(a, b) == {a: expected, b: expected}
