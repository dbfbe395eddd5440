"""Eight writers commit rows for three topics, while the relay, the leader and PostgreSQL are killed in turn."""

import contextlib
import itertools
import random
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
from harness import expect, say
from harness.wire import FETCH, one_partition, to_node
from pytest import mark
from relayed import Outbox

WRITERS, KINDS, ROWS_OF_KIND = 8, ("a", "b", "c"), 4
TOPICS = [f"outbox.event.{kind}" for kind in KINDS]
ROWS = len(KINDS) * ROWS_OF_KIND
INSERT = f"""INSERT INTO outbox (aggregatetype, aggregateid, payload)
    SELECT kind, n, to_jsonb(%s::text || n) FROM generate_series(1, {ROWS_OF_KIND}) n, unnest(%s::text[]) kind"""
# PostgreSQL's other plugin tells what has committed, and in which order.
COMMITTED = r"""SELECT substring(data from '"(.*)"') FROM pg_logical_slot_peek_changes('witness', NULL, NULL)
    WHERE data LIKE '%aggregatetype[text]:''a''%'"""


def write(outbox, numbers, permits, done):
    while not done.is_set():
        try:
            with outbox.connect() as database:
                while not done.is_set():
                    if permits.acquire(timeout=0.1):
                        database.execute(INSERT, [f"{next(numbers)}-", list(KINDS)])
                        done.wait(random.random() / 100)
                        database.commit()
        except psycopg.OperationalError:
            permits.release()


def ends_in_one_fetch(node):
    """Returns the high watermark of each topic that the node serves."""
    topics = b"".join(one_partition(topic)[4:] + struct.pack(">qi", 0, 0) for topic in TOPICS)
    with to_node(node, tls=False) as connection:
        response = connection.request(FETCH, 4, struct.pack(">iiiibi", -1, 0, 0, 0, 1, len(TOPICS)) + topics)
    results = [struct.unpack_from(">hq", response.partition(one_partition(it)[4:])[2]) for it in TOPICS]
    return [end for error, end in results if error == 0]


def watch(cluster, done):
    checked = 0
    while not done.wait(0.002):
        with contextlib.suppress(OSError, struct.error):
            if len(ends := ends_in_one_fetch(random.choice(cluster.nodes))) == len(TOPICS):
                assert len(set(ends)) == 1 and ends[0] % ROWS_OF_KIND == 0, f"a part of a transaction: {ends}"
                checked += 1
    return checked


@mark.stage(
    "relay-kills",
    rows=(100_000, 10_000),
    kills=(10, 1),
    shows="100,000 rows arrive once and in commit order through ten kills each of the relay, the leader and "
    "PostgreSQL.",
)
@mark.full
@mark.needs("postgresql")
def test_every_row_arrives_once_and_in_commit_order(case, programs, size):
    outbox = Outbox(case, programs, nodes=3).create()
    outbox.sql("SELECT pg_create_logical_replication_slot('witness', 'test_decoding')")
    outbox.cluster.cli("topic", "create", *TOPICS)
    relay, numbers, permits, done = outbox.start(), itertools.count(), threading.Semaphore(0), threading.Event()
    faults = ["relay", "leader", "postgres"] * size.kills
    share = -(-size.rows // ROWS // len(faults)) + 1

    def count():
        return outbox.sql("SELECT count(*) FROM outbox")

    with ThreadPoolExecutor(WRITERS + 1) as threads:
        writers = [threads.submit(write, outbox, numbers, permits, done) for _ in range(WRITERS)]
        watcher = threads.submit(watch, outbox.cluster, done)
        try:
            for turn, fault in enumerate(faults):
                permits.release(share)
                case.wait("half of the turn's rows", lambda at=turn: count() >= (at + 0.4) * share * ROWS, 0.01)
                if fault == "relay":
                    case.checks.remove(relay.check_running)
                    relay.kill()
                    relay = outbox.start()
                elif fault == "leader":
                    outbox.cluster.leader().kill()
                    outbox.cluster.start()
                else:
                    outbox.server.stop()
                    outbox.server.start()
                wanted = min(size.rows, (turn + 1) * share * ROWS) // len(KINDS)
                case.wait("the relay to catch up", lambda it=wanted: ends_in_one_fetch(outbox.cluster.leader()) >= [it])
        finally:
            done.set()
    assert [it.result() for it in writers] == [None] * WRITERS and watcher.result() > 100
    with outbox.connect() as database:
        committed = [f'"{value}"' for (value,) in database.execute(COMMITTED)]
    assert len(committed) * len(KINDS) == count() >= size.rows
    for topic in TOPICS:
        case.wait(f"the rows of {topic}", lambda it=topic: len(outbox.values(it)) >= len(committed))
        expect(f"the records of {topic}", outbox.values(topic), committed)
    say(f"{count()} rows through {len(faults)} kills; {watcher.result()} fetches had only whole transactions")
