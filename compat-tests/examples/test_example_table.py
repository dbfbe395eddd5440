"""Relays a table of Debian's PostgreSQL with docs/examples/python/table_relay.py, through faults on both sides."""

import os
import re
import signal
import sys
from collections import Counter
from pathlib import Path

import psycopg
from confluent_kafka import OFFSET_BEGINNING, TopicPartition
from console_blocks import play
from example_shop import EXAMPLES, Shop
from harness import HOST, Cluster, Failure, expect, run, until
from harness.network import Network
from postgres import ROLE, Server
from pytest import mark, raises

pytestmark = [
    mark.stage(
        "outbox-table",
        shows="The polling script sends each row of a PostgreSQL table once, through late commits and kills of the "
        "relay, the leader and the database.",
    ),
    mark.extended,
    mark.needs("postgresql"),
]

RELAY = EXAMPLES / "python/table_relay.py"
PARTITIONS = 2
# The sessions that have asked for the relay's lock, and do not have it.
WAITING = """SELECT pid FROM pg_stat_activity WHERE state = 'idle' AND query LIKE 'SELECT pg_try_advisory_lock%'
             EXCEPT SELECT pid FROM pg_locks WHERE locktype = 'advisory'"""


class Outbox(Shop):
    """`sent` has the rows that were committed, in that order."""

    def __init__(self, case, nodes=1, settings=()):
        self.cluster = Cluster(case, nodes, [f"num.partitions={PARTITIONS}", *settings]).start()
        self.server = Server(case, case.ports()[0]).start()
        super().__init__(case, "python", self.cluster.bootstrap)
        self.variables |= self.server.variables() | {"PYTHONPATH": str(RELAY.parent)}
        self.command, self.rows, case.patience = [sys.executable, RELAY], 0, 60
        self.cluster.cli("topic", "create", "invoices", "shipments", "outbox-receipts")
        self.sql(RELAY.with_suffix(".sql").read_text())

    def connect(self):
        def attempt():
            name = self.variables["PGDATABASE"]
            return psycopg.connect(host=HOST, port=self.server.port, user=ROLE, dbname=name, client_encoding="utf8")

        return until("PostgreSQL", attempt, ignore=(psycopg.OperationalError,))

    def sql(self, statement):
        with self.connect() as database:
            database.autocommit = True
            cursor = database.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def insert(self, database, count=1, key=""):
        rows = [(key or f"customer {n % 7}", f"order {n}") for n in range(self.rows, self.rows + count)]
        database.cursor().executemany("INSERT INTO outbox (key, value) VALUES (%s, %s)", rows)
        self.rows += count
        return rows

    def add(self, count=10):
        with self.connect() as database:
            database.execute("SET synchronous_commit = on")
            self.sent += self.insert(database, count)

    def rigged(self, *faults):
        return self.start(command=[sys.executable, "-B", Path(__file__).with_name("rigged_relay.py"), *faults])

    def frozen_at(self, step, *faults):
        """Adds rows, and returns a new relay that has stopped at a step of sending them."""
        self.add()
        relay = self.rigged(step, *faults)
        status = Path(f"/proc/{relay.child.pid}/status")
        self.case.wait(f"the relay to freeze at `{step}`", lambda: "(stopped)" in status.read_text(), 0.02)
        return relay

    def end_the_lock(self):
        assert self.sql("SELECT pg_terminate_backend(pid, 10000) FROM pg_locks WHERE locktype = 'advisory'")

    def crash_postgres(self):
        """After the kill of one of its processes, the server ends all others, and recovers from its log."""
        with raises(psycopg.OperationalError), self.connect() as witness, self.connect() as victim:
            os.kill(victim.info.backend_pid, signal.SIGKILL)
            witness.execute("SELECT pg_sleep(60)")

    def drain(self):
        """Adds a last row, and waits until it has left the table."""
        self.add(1)
        last = f"SELECT 1 FROM outbox WHERE value = '{self.sent[-1][1]}'"
        self.case.wait("the last row to be relayed", lambda: not self.sql(last), 0.05)

    def records(self, topic):
        found, ended = [], set()
        with self.consumer() as consumer:
            consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in range(PARTITIONS)])
            while len(ended) < PARTITIONS:
                record = consumer.poll(60)
                assert record is not None, f"{topic} could not be read to its end"
                if record.error() is None:
                    found.append((record.key().decode(), record.value().decode()))
                elif record.error().name() == "_PARTITION_EOF":
                    ended.add(record.partition())
        return found

    def verify(self):
        """Each committed row is in both topics once, each key is in order, and the table is empty."""
        self.drain()
        for topic, prefix in ("invoices", "invoice for "), ("shipments", "parcel for "):
            found, wanted = self.records(topic), [(key, prefix + value) for key, value in self.sent]
            expect(f"missing in {topic}", set(wanted) - set(found), set())
            expect(f"{topic} by key", sorted(found, key=lambda it: it[0]), sorted(wanted, key=lambda it: it[0]))
        expect("rows in the table", self.sql("SELECT id FROM outbox"), [])


def commit_late(outbox):
    with outbox.connect() as late, outbox.connect() as undone:
        rows = outbox.insert(late, key="late")
        outbox.insert(undone, key="undone")
        outbox.add(250)
        outbox.drain()
        undone.rollback()
    outbox.sent += rows
    outbox.verify()


def test_a_late_commit_is_relayed_and_a_cursor_misses_it(case):
    outbox = Outbox(case)
    relay = outbox.start()
    commit_late(outbox)
    outbox.kill(relay)
    outbox.rigged("cursor")
    with raises(Failure, match=r"missing in invoices: \{\('late', 'invoice for order \d+'\)\}"):
        commit_late(outbox)


def test_rows_are_relayed_once_through_kills_of_the_relay_the_leader_and_postgresql(case):
    outbox = Outbox(case, nodes=3)
    # The relay must not rely on the server's default.
    outbox.sql("ALTER DATABASE postgres SET synchronous_commit = off")
    outbox.sql("ALTER SYSTEM SET wal_writer_delay = '10s'")
    outbox.sql("SELECT pg_reload_conf()")
    for step in "marked", "committed", "sent", "committed":
        outbox.kill(outbox.frozen_at(step))
    for fault in "request-lost", "reply-lost":
        outbox.add()
        relay = outbox.rigged(fault)
        case.wait(fault, lambda it=relay: it.lines("-lost"), 0.05)
        outbox.drain()
        outbox.kill(relay)
    # With the leader's kill: a relay that goes on to commit, and a successor that needs the receipt.
    for step in "sent", "committed":
        relay = outbox.frozen_at(step)
        outbox.cluster.leader().kill()
        if step == "committed":
            outbox.kill(relay)
            relay = outbox.start()
        relay.child.send_signal(signal.SIGCONT)
        outbox.drain()
        outbox.kill(relay)
        outbox.cluster.start()
    relay = outbox.frozen_at("committed")
    outbox.crash_postgres()
    relay.child.send_signal(signal.SIGCONT)
    outbox.verify()


def test_a_second_relay_waits_and_a_replaced_one_repeats_nothing(case):
    outbox = Outbox(case)
    for step in "locked", "marked", "sent", "committed":
        # Once, the server ends the frozen relay's session by itself.
        times_out = step == "sent"
        first = outbox.frozen_at(step, "impatient" if times_out else "")
        second = outbox.start()
        if not times_out:
            case.wait("the second relay to be refused the lock", lambda: outbox.sql(WAITING), 0.05)
            outbox.end_the_lock()
        outbox.drain()
        first.child.send_signal(signal.SIGCONT)
        case.wait("the first relay to notice", lambda it=first: it.lines("starting again: "), 0.05)
        outbox.drain()
        outbox.kill(first)
        outbox.kill(second)
    outbox.start()
    outbox.verify()


def test_the_relay_stops_at_a_refused_row_and_without_a_receipt(case):
    outbox = Outbox(case)
    outbox.cluster.cli("topic", "config", "shipments", "max.message.bytes=10000")
    # Both topics refuse the first size, and one of them the second.
    outbox.add(3)
    for size in 2_000_000, 20_000:
        outbox.sql(f"UPDATE outbox SET value = repeat('x', {size}) WHERE id = 2")
        words = outbox.last_words(outbox.start())
        assert "bytes of the id 2\n" in words and "too large" in words
    assert not outbox.records("invoices")
    outbox.sql("DELETE FROM outbox WHERE id = 2")
    del outbox.sent[1]

    # Deleting the group stands for the expiry of its offsets. An idle relay renews them, and a stopped one cannot.
    def receipt():
        return "outbox-receipts" in outbox.cluster.cli("group", "describe", "outbox-relay")

    relay = outbox.rigged()
    outbox.drain()
    outbox.cluster.cli("group", "delete", "outbox-relay")
    until("a new receipt", receipt, ignore=(Failure,))
    outbox.kill(relay)
    outbox.kill(outbox.frozen_at("committed"))
    outbox.cluster.cli("group", "delete", "outbox-relay")
    assert "the receipt is gone" in outbox.last_words(outbox.start())
    outbox.sql("DELETE FROM outbox WHERE batch IS NOT NULL")
    outbox.start()
    outbox.verify()


def test_a_table_that_would_be_shuffled_or_repeated_stops_the_relay(case):
    outbox = Outbox(case)
    outbox.sql("ALTER TABLE outbox ALTER id DROP IDENTITY; ALTER TABLE outbox ALTER id TYPE uuid USING NULL")
    assert "identity column" in outbox.last_words(outbox.start())
    outbox.sql(f"DROP TABLE outbox; {RELAY.with_suffix('.sql').read_text()}")
    outbox.sql("CREATE ROLE limited LOGIN; GRANT ALL ON outbox TO limited")
    outbox.sql("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
    for verb in "SELECT", "UPDATE":
        outbox.sql(f"CREATE POLICY may_{verb} ON outbox FOR {verb} USING (true)")
    outbox.variables["PGUSER"] = "limited"
    outbox.add(1)
    for _ in range(2):
        assert "sent rows stay" in outbox.last_words(outbox.start())
    outbox.sql("CREATE POLICY may_delete ON outbox FOR DELETE USING (true)")
    outbox.start()
    outbox.verify()


@mark.parametrize("encoding", ["UTF8", "SQL_ASCII"])
def test_columns_arrive_as_postgresql_prints_them_at_the_partitions_of_murmur2(case, encoding):
    outbox = Outbox(case)
    outbox.sql(f"CREATE DATABASE other ENCODING {encoding} TEMPLATE template0")
    outbox.variables["PGDATABASE"], wanted = "other", []
    keys = [f"{number:08}-0000-4000-8000-000000000000" for number in range(8)]
    for kind, literal, value in (
        ("jsonb", """'{"paid":true,"é":1}'""", '{"é": 1, "paid": true}'.encode()),
        ("bytea", r"'\x00ff'", b"\0\xff"),
        ("text", "NULL", b""),
    ):
        table = RELAY.with_suffix(".sql").read_text().replace("key text", "key uuid").replace("text NOT NULL", kind)
        rows = ", ".join(f"('{key}', {literal})" for key in keys)
        outbox.sql(f"DROP TABLE IF EXISTS outbox; {table}; INSERT INTO outbox (key, value) VALUES {rows}")
        relay = outbox.start()
        case.wait("the rows to be sent", lambda it=relay: it.lines("committed 8 rows"))
        outbox.kill(relay)
        wanted += [(key.encode(), b"invoice for " + value) for key in keys]
    assert outbox.read("invoices") == Counter(wanted)
    outbox.cluster.cli("topic", "produce", "invoices", "--key-separator=:", stdin="".join(f"{it}:\n" for it in keys))
    for partition in range(PARTITIONS):
        found = outbox.cluster.cli("topic", "consume", "invoices", f"--partition={partition}", "--format=%k\\n")
        assert set(Counter(found.split()).values()) == {4}


def test_what_the_topics_accept_goes_through_and_a_missing_topic_is_named(case):
    outbox = Outbox(case, settings=["auto.create.topics.enable=false"])
    outbox.cluster.cli("topic", "delete", "shipments")
    outbox.add(1)
    words = outbox.last_words(outbox.start())
    assert "shipments" in words and "UNKNOWN_TOPIC" in words and "of the id" not in words
    outbox.cluster.cli("topic", "create", "shipments")
    outbox.start()
    for limit, count, length in (262144, 100, 5000), (5_000_000, 1, 1_200_000):
        for topic in "invoices", "shipments":
            outbox.cluster.cli("topic", "config", topic, f"max.message.bytes={limit}")
        outbox.sql(f"INSERT INTO outbox (key, value) SELECT 'k', repeat('x', {length}) FROM generate_series(1,{count})")
        outbox.sent += [("k", "x" * length)] * count
        outbox.verify()


def test_the_relay_finds_the_primary_and_leaves_the_applications_locks_alone(case):
    outbox = Outbox(case)
    standby = Server(case, case.ports()[0], primary=outbox.server)
    (standby.data / "standby.signal").touch()
    outbox.variables |= {"PGHOST": f"{HOST},{HOST}", "PGPORT": f"{standby.start().port},{outbox.server.port}"}
    outbox.start()
    outbox.drain()
    assert outbox.sql("SELECT pg_try_advisory_lock('outbox'::regclass::bigint)") == [(True,)]
    outbox.server.stop(signal.SIGINT)
    outbox.server.start()
    outbox.verify()


@mark.long
@mark.needs("root", "ip", "nft")
def test_the_relay_notices_a_database_that_vanishes(case):
    Network(case)
    outbox = Outbox(case)
    relay = outbox.start()
    outbox.drain()
    chain = f"chain input {{ type filter hook input priority 0; tcp dport {outbox.server.port} drop; }}"
    run("nft", "-f", "-", stdin=f"table ip gone {{\n{chain}\n}}\n")
    case.wait("the relay to notice", lambda: relay.lines("starting again: "))
    run("nft", "delete table ip gone")
    # The server has not noticed yet.
    outbox.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'")
    outbox.verify()


def test_the_manuals_commands_print_what_it_shows(case):
    (block,) = re.findall(r"```console\n(\$ psql .*?)```", RELAY.with_suffix(".md").read_text(), re.DOTALL)
    play(case, [("", block)], Server(case, case.ports()[0]).start().variables())
