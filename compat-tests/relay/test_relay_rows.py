"""What `katomic relay` makes of the rows and transactions of a real PostgreSQL."""

import json
import os
import re
import time

from confluent_kafka import Producer
from console_blocks import play
from harness import ROOT, say
from harness.processes import memory_mib
from postgres import Server
from pytest import mark
from relayed import COLUMNS, PUBLISH, TOPIC, Outbox

pytestmark = mark.needs("postgresql")
STANDARD = mark.stage(
    "relay",
    shows="With PostgreSQL 15 and 18, katomic relay is exact through changes of the table, and connects where "
    "psql does.",
)


@mark.stage("relay-short")
@mark.gate
@mark.profile("debug")
def test_rows_arrive_once_and_in_commit_order_across_a_kill(case):
    outbox = Outbox(case).create()
    relay = outbox.start()
    with outbox.connect() as early, outbox.connect() as rolled_back:
        late = outbox.insert(early, 2)
        outbox.insert(rolled_back)
        outbox.check_exact()
        outbox.end(relay, gently=False)
        rolled_back.rollback()
    outbox.sent += late
    assert "already" in outbox.init()
    (described,) = json.loads(outbox.cluster.cli("group", "describe", "katomic-relay-orders", "--json"))
    shown = outbox.cluster.nodes[0].json("/v1/overview/group?name=katomic-relay-orders")
    assert described["lag"] == 0 <= described["delay_seconds"] < 60
    assert 0 <= time.time() - shown["relayed_ms"] / 1000 < 60
    # KatomicRelayBehind subtracts this series from the time.
    series = 'redpanda_kafka_consumer_group_committed_offset{[^}]*redpanda_topic="katomic-relay"[^}]*}'
    assert 0 <= time.time() - outbox.cluster.nodes[0].metric(series) < 60
    relay = outbox.start()
    outbox.check_exact()
    outbox.end(relay)


@STANDARD
@mark.extended
def test_only_committed_inserts_are_sent(case, programs):
    outbox = Outbox(case, programs)
    outbox.server.configure("max_prepared_transactions = 2")
    outbox.server.stop()
    outbox.server.start()
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}, PRIMARY KEY (id)); CREATE PUBLICATION orders FOR TABLE outbox")
    outbox.add()
    outbox.init("--existing", "send")
    outbox.start()
    with outbox.connect(autocommit=True) as database:
        for name in "dropped", "kept":
            database.execute("BEGIN")
            prepared = outbox.insert(database)
            database.execute(f"PREPARE TRANSACTION '{name}'")
        outbox.check_exact()
        database.execute("ROLLBACK PREPARED 'dropped'")
        database.execute("COMMIT PREPARED 'kept'")
        outbox.sent += prepared
        with database.transaction():
            outbox.sent += outbox.insert(database)
            database.execute("DELETE FROM outbox")
    outbox.add()
    outbox.sql("UPDATE outbox SET payload = '0'; TRUNCATE outbox")
    outbox.check_exact()


@STANDARD
@mark.extended
def test_values_are_postgresqls_text_and_bytea_is_raw(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql("CREATE DOMAIN blob AS bytea; ALTER ROLE outbox SET bytea_output = escape")
    outbox.create('id int, "the kind" text, key uuid, body blob, extra jsonb, note text')
    headers = "--header=id:event-id", "--header=note", "--headers=extra"
    outbox.start("--topic=a.{the kind}", "--key=key", "--value=body", *headers)
    toasted, key = os.urandom(300_000), "0a0a0a0a-0000-4000-8000-000000000000"
    with outbox.connect() as database:
        insert = "INSERT INTO outbox VALUES (%s, 'b', %s, %s, %s, %s)"
        database.execute(insert, [1, key, toasted, '{"trace": "é", "n": 1.50}', "\\x41 ü"])
        database.execute(insert, [2, None, None, None, None])
        database.execute(insert, [3, key, b"", "{}", ""])
    records = case.wait("the records", lambda: outbox.records("a.b"))
    members = [("n", b"1.50"), ("trace", "é".encode())]
    assert [(it.key(), it.value(), it.headers()) for it in records] == [
        (key.encode(), toasted, [("event-id", b"1"), ("note", "\\x41 ü".encode()), *members]),
        (None, None, [("event-id", b"2"), ("note", None)]),
        (key.encode(), b"", [("event-id", b"3"), ("note", b"")]),
    ]


@STANDARD
@mark.extended
def test_keys_go_to_the_partitions_of_the_java_client_and_a_commit_takes_one_entry(case):
    outbox = Outbox(case, nodes=3, settings=["num.partitions=6"]).create()
    leader = outbox.cluster.await_standby()
    outbox.start()
    outbox.add(7)
    relayed = {it.key(): it.partition() for it in case.wait("the records", outbox.records)}
    with_murmur2 = Producer({**outbox.client, "partitioner": "murmur2"})
    for key in relayed:
        with_murmur2.produce("compared", b"", key)
    with_murmur2.flush()
    assert {it.key(): it.partition() for it in outbox.records("compared")} == relayed and len(relayed) == 7

    def entries_of(commits):
        before = leader.json("/v1/cluster/status")["committed"]
        for _ in range(commits):
            outbox.add(1)
            time.sleep(0.05)
        return leader.json("/v1/cluster/status")["committed"] - before

    entries_of(30)
    assert entries_of(30) <= 35


@STANDARD
@mark.extended
def test_harmless_changes_of_the_table_lose_nothing(outbox):
    outbox.start()
    for change in (
        "VACUUM FULL",
        "CREATE ROLE reader; GRANT SELECT ON outbox TO reader",
        "ALTER TABLE outbox ADD COLUMN added int DEFAULT 1",
    ):
        outbox.sql(change)
        outbox.check_exact()
    outbox.sql('ALTER TABLE outbox RENAME TO "it\'s; renamed"')
    outbox.check_exact('"it\'s; renamed"')


@STANDARD
@mark.extended
def test_partitions_come_go_and_are_locked(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}) PARTITION BY LIST (aggregatetype); {PUBLISH}")
    outbox.run_printed(outbox.refusal("init", "orders"), "katomic_relay_stays")
    outbox.init()
    outbox.start()
    for name in "first", "second":
        outbox.sql(f"CREATE TABLE {name} PARTITION OF outbox FOR VALUES IN ('order')")
        outbox.check_exact()
        outbox.sql(f"DROP TABLE {name}")
    outbox.sql("CREATE TABLE third PARTITION OF outbox FOR VALUES IN ('order')")
    outbox.sql("CREATE TABLE idle PARTITION OF outbox FOR VALUES IN ('idle')")
    with outbox.connect() as locking:
        locking.execute("LOCK TABLE idle")
        outbox.check_exact()


@STANDARD
@mark.extended
def test_the_settings_of_the_database_and_the_role_change_no_value_and_end_no_transaction(case, programs):
    outbox = Outbox(case, programs).create("id interval, aggregatetype text, aggregateid date, payload float8")
    row = "INSERT INTO outbox VALUES ('1 day 02:00', 'order', '2027-03-04', 0.1::float8 + 0.2)"
    outbox.sql(row)
    outbox.sql("INSERT INTO outbox SELECT NULL, 'large', NULL, generate_series(1, 100000)")
    outbox.sql("CREATE ROLE relay LOGIN SUPERUSER")
    outbox.variables["PGUSER"] = "relay"
    settings = ["extra_float_digits = 0", "IntervalStyle = iso_8601", "DateStyle = German"]
    settings += ["idle_in_transaction_session_timeout = 1"] + ["transaction_timeout = 100"] * bool(programs)
    outbox.sql("".join(f"ALTER ROLE relay SET {it};" for it in settings))
    relay = outbox.start()
    case.wait("the large transaction", lambda: len(outbox.records("outbox.event.large")) == 100_000)
    outbox.end(relay)
    outbox.init("--at", "slot", "--existing", "send")
    expected = b"2027-03-04", b"0.30000000000000004", [("id", b"1 day 02:00:00")]
    assert [(it.key(), it.value(), it.headers()) for it in outbox.records()] == [expected] * 2


@STANDARD
@mark.extended
def test_each_usual_spelling_of_no_headers_is_an_ordinary_row(case):
    outbox = Outbox(case).create(
        "id int, aggregatetype text DEFAULT 'order', aggregateid text, payload text, extra text"
    )
    spellings = ["[]", "{}", "null", "", '""', '"[]"', "a:0:{}", None]
    with outbox.connect() as database:
        database.cursor().executemany("INSERT INTO outbox (id, extra) VALUES (7, %s)", [[it] for it in spellings])
    outbox.start("--headers", "extra")
    assert [it.headers() for it in case.wait("the records", outbox.records)] == [[("id", b"7")]] * len(spellings)


@STANDARD
@mark.extended
def test_a_header_in_debeziums_form_is_refused_with_the_relays(case):
    outbox = Outbox(case).create(f"{COLUMNS}, type text DEFAULT 'paid'")
    refused = outbox.command("run", "orders", "--header", "type:header:eventType,aggregateid:header")
    (flags,) = re.findall(r"write `(.*)`", refused.stderr)
    outbox.start(*flags.split())
    outbox.check_exact()
    assert outbox.records()[0].headers()[1:] == [("eventType", b"paid"), ("aggregateid", b"0")]


@STANDARD
@mark.extended
def test_a_missing_topic_is_named_and_awaited(case):
    outbox = Outbox(case, settings=["auto.create.topics.enable=false"]).create()
    outbox.cluster.cli("topic", "create", "outbox.event.earlier")
    outbox.sql("INSERT INTO outbox (aggregatetype) VALUES ('earlier')")
    outbox.add()
    relay = outbox.start()
    case.wait("the reason", lambda: relay.lines(f"the topic {TOPIC} does not exist"))
    case.wait("the earlier transaction", lambda: outbox.records("outbox.event.earlier"))
    outbox.cluster.cli("topic", "create", TOPIC)
    outbox.check_exact()


@STANDARD
@mark.extended
def test_the_guides_commands_print_what_it_shows(case):
    (block,) = re.findall(r"```console\n(.*?)```", (ROOT / "docs/relay.md").read_text(), re.DOTALL)
    play(case, [("", block)], Server(case, case.ports()[0]).start().variables())


@mark.stage("relay-large", megabytes=(1024, 64), shows="A transaction of 1 GiB takes the relay less than 50 MiB.")
@mark.full
@mark.alone
def test_a_large_transaction_takes_little_memory(case, size):
    outbox = Outbox(case, settings=["num.partitions=6"]).create()
    case.patience, rows = 900, 1024 * size.megabytes
    selected = f"SELECT n, to_jsonb(repeat('x', 1022)) FROM generate_series(1, {rows}) n"
    outbox.sql(f"INSERT INTO outbox (aggregateid, payload) {selected}")
    began, relay = time.monotonic(), outbox.start()
    node = outbox.cluster.nodes[0]
    visible = case.wait("the commit", lambda: node.metric(rf'redpanda_kafka_max_offset{{.*"{TOPIC}".*}}'), 1)
    peak = memory_mib(relay.child.pid, "VmHWM")
    say(f"{rows} rows in {time.monotonic() - began:.0f} s, with at most {peak:.0f} MiB")
    assert visible == rows and peak < 50
