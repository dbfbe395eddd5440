"""`katomic relay` beside Debezium's outbox router on Kafka Connect, in exactly-once mode: records, and speed."""

import itertools
import os
import statistics
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_END, Consumer, TopicPartition
from debezium import Connect
from harness import Node, say
from harness.measuring import paired
from harness.processes import memory_mib
from pytest import mark
from relayed import COLUMNS, TOPIC, Outbox

pytestmark = mark.needs("postgresql", "java")
PARTITIONS = 6
TABLE = f"{COLUMNS}, type text DEFAULT 'changed', PRIMARY KEY (id)"
STREAMS = "SELECT active FROM pg_replication_slots WHERE slot_name = 'debezium'"
# Debezium at its best: a short poll interval, large batches, both compilers, and a heap that needs few collections.
TUNED = {"poll.interval.ms": 1, "max.batch.size": 8192, "max.queue.size": 32768, "snapshot.mode": "no_data"}
TUNED |= {"producer.override.linger.ms": 0, "producer.override.batch.size": 262144}
# The task reads its offset back after each commit. Now and then, that waits for the end of an idle Fetch.
TUNED |= {"consumer.override.fetch.max.wait.ms": 5}
JVM = "-Xmx2g", "-Xms1g", "-XX:TieredStopAtLevel=4"
FIGURES = "p50, ms", "p99, ms", "backlog, rows/s", "memory, MiB"
RATE, ROW_BYTES = 200, 1024
# A connector that has just started is slow with its first rows.
START_SECONDS = 4


@mark.stage("relay")
@mark.extended
@mark.long
def test_debeziums_router_gives_the_same_records(case):
    settings, case.patience = [f"num.partitions={PARTITIONS}"], 180
    outbox, other = Outbox(case, settings=settings).create(TABLE), Node(case, settings, name="other").start()
    Connect(case, other.kafka, 1).route(outbox.server.port, {"snapshot.mode": "no_data"})
    case.wait("Debezium to read the log", lambda: outbox.sql(STREAMS))
    outbox.start()
    payloads = '{"b": [1.50, null], "a": "é\\n"}', '"text"', "7"
    rows = list(itertools.product(("order", "Refund"), [*map(str, range(30)), "ü", ""], payloads))
    with outbox.connect() as database:
        database.cursor().executemany("INSERT INTO outbox VALUES (DEFAULT, %s, %s, %s)", rows)

    def headers(record):
        return [it for it in record.headers() if not it[0].startswith("__debezium.context.")]

    def all_records():
        records = outbox.records(TOPIC) + outbox.records("outbox.event.Refund")
        found = [(it.topic(), it.partition(), it.offset(), it.key(), it.value(), headers(it)) for it in records]
        return len(found) == len(rows) and sorted(found)

    relayed = case.wait("the relay's records", all_records)
    outbox.client["bootstrap.servers"] = other.kafka
    assert case.wait("Debezium's records", all_records) == relayed


def delays_ms(outbox, seconds):
    """Returns p50 and p99 from the moment before each COMMIT until a consumer has the record, after a warm-up."""
    began, delays, seconds = {}, [], seconds + START_SECONDS

    def write():
        with outbox.connect() as database:
            first = time.monotonic()
            for number in range(RATE * seconds):
                time.sleep(max(0, first + number / RATE - time.monotonic()))
                payload = f'"{uuid.uuid4().hex}{os.urandom(ROW_BYTES // 2 - 17).hex()}"'
                database.execute("INSERT INTO outbox (aggregateid, payload) VALUES (%s, %s)", [str(number), payload])
                began[payload.encode()] = time.monotonic()
                database.commit()

    with Consumer({**outbox.client, "group.id": "timer", "enable.auto.commit": False}) as consumer:
        consumer.assign([TopicPartition(TOPIC, number, OFFSET_END) for number in range(PARTITIONS)])
        consumer.poll(2)
        with ThreadPoolExecutor() as threads:
            writer = threads.submit(write)
            while len(delays) < RATE * seconds:
                record = consumer.poll(60)
                assert record is not None, writer.result()
                delays.append(1000 * (time.monotonic() - began[record.value()]))
    cuts = statistics.quantiles(delays[RATE * START_SECONDS :], n=100)
    return cuts[49], cuts[98]


def backlog_rate(outbox, rows, resume):
    """Returns the rows a second from the first visible record to the last. A transaction has ten rows."""

    def stored():
        return outbox.cluster.leader().metric(rf'redpanda_kafka_max_offset{{.*"{TOPIC}".*}}')

    insert = f"INSERT INTO outbox (aggregateid, payload) SELECT i, to_jsonb(repeat(md5(i::text), {ROW_BYTES // 32}))"
    loop = f"FOR i IN 1..{rows // 10} LOOP {insert} FROM generate_series(1, 10); COMMIT; END LOOP"
    with outbox.connect(autocommit=True) as database:
        database.execute("SET synchronous_commit = off")
        database.execute(f"DO $$ BEGIN {loop}; END $$")
        database.execute("CHECKPOINT")
    before = stored()
    resume()
    first = outbox.case.wait("the first records", lambda: stored() - before, 0.05)
    began = time.monotonic()
    outbox.case.wait("the whole backlog", lambda: stored() - before == rows, 0.05)
    return (rows - first) / (time.monotonic() - began)


def turn_of_relay(outbox, size):
    """Returns the figures of a relay with a new slot."""
    outbox.sql("SELECT pg_drop_replication_slot('orders')")
    outbox.init("--at", "slot")
    relays = [outbox.start()]
    delays = delays_ms(outbox, size.seconds)
    outbox.end(relays.pop())
    rate = backlog_rate(outbox, size.rows, lambda: relays.append(outbox.start()))
    memory = memory_mib(relays[0].child.pid, "VmHWM")
    outbox.end(relays.pop())
    return *delays, rate, memory


def show(figures):
    """Prints the medians of two series of turns, and of their ratios."""
    for at, name in enumerate(FIGURES):
        ours, theirs = ([it[at] for it in rounds] for rounds in figures.values())
        ratios = sorted(one / other for one, other in zip(ours, theirs, strict=True))
        medians = " | ".join(f"{statistics.median(it):,.1f}" for it in (ours, theirs))
        say(f"| {name} | {medians} | {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}) |")


@mark.stage("bench-relay", rounds=(5, 1), seconds=(10, 3), rows=(300_000, 50_000), warm_up=(60, 3))
@mark.full
@mark.alone
@mark.profile("release")
def test_speed_beside_debezium(case, size):
    """They take turns on one table and one cluster. Before a turn, the slot leaves out the rows of the other's."""
    outbox, case.patience = Outbox(case, nodes=3, settings=[f"num.partitions={PARTITIONS}"]).create(TABLE), 300
    outbox.cluster.cli("topic", "create", TOPIC)
    connect, figures = Connect(case, outbox.cluster.bootstrap, 3, JVM), {"relay": [], "Debezium": []}
    connect.route(outbox.server.port, TUNED)

    def set_debezium(runs):
        case.wait("Connect", lambda: connect.rest("PUT", "resume" if runs else "stop"))
        case.wait("Debezium's slot", lambda: outbox.sql(STREAMS) == runs, 0.05)

    set_debezium(True)
    delays_ms(outbox, size.warm_up)
    for turn in range(size.rounds):
        if turn:
            outbox.sql("SELECT pg_drop_replication_slot('debezium')")
            case.wait("Connect", lambda: connect.rest("DELETE", "offsets"))
            set_debezium(True)
        delays = delays_ms(outbox, size.seconds)
        set_debezium(False)
        rate = backlog_rate(outbox, size.rows, lambda: connect.rest("PUT", "resume"))
        figures["Debezium"].append((*delays, rate, memory_mib(connect.process.child.pid)))
        set_debezium(False)

        figures["relay"].append(turn_of_relay(outbox, size))
    show(figures)
    assert all(memory < 50 for *_, memory in figures["relay"])


@mark.stage("bench-relay-standby", rounds=(5, 1), seconds=(5, 3), rows=(150_000, 50_000))
@mark.full
@mark.alone
@mark.profile("release")
def test_speed_with_a_synchronous_standby(case, size):
    """The standby follows in both turns, so they differ only in the waits."""
    outbox, case.patience = Outbox(case, nodes=3, settings=[f"num.partitions={PARTITIONS}"]).create(TABLE), 300
    outbox.cluster.cli("topic", "create", TOPIC)
    outbox.add_standby()

    def turn(names):
        outbox.sql("TRUNCATE outbox")
        outbox.set("synchronous_standby_names", names)
        return dict(zip(FIGURES, turn_of_relay(outbox, size), strict=True))

    sides = {"synchronous": lambda: turn("standby"), "asynchronous": lambda: turn("")}
    rounds = paired("the standby", size.rounds, sides)
    figures = {side: [tuple(it[side].values()) for it in rounds] for side in sides}
    show(figures)
    assert all(memory < 50 for *_, memory in figures["synchronous"])
