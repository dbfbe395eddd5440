"""Rows and tables that `katomic relay` must not send as they are, and the remedies that it prints for them."""

import psycopg
from harness import expect
from pytest import mark, raises
from relayed import COLUMNS, DEAD_LETTERS, PUBLISH, TOPIC, Outbox

SHOWS = "Bad rows become dead letters, unsafe tables are refused, and init sends existing rows once."
pytestmark = [mark.stage("relay-remedies", shows=SHOWS), mark.extended, mark.needs("postgresql")]
BAD = "INSERT INTO outbox (aggregatetype, payload) VALUES ({}, '\"bad\"')"
BAD_ROWS = {
    "null_topic": (BAD.format("NULL"), "has NULL in the column aggregatetype"),
    "invalid_topic": (BAD.format("E'a\\nkatomic: \\x1b'"), r"a\nkatomic: \u{1b}`"),
    "colliding_topic": (BAD.format("'a_b'"), "the topic outbox.event.a_b refuses"),
    "no_key": (BAD.format("'a.b'"), "InvalidRecord"),
    "renamed_value": (
        "ALTER TABLE outbox RENAME payload TO body; INSERT INTO outbox (body) VALUES ('\"bad\"');"
        "ALTER TABLE outbox RENAME body TO payload",
        "no published column payload (for --value)",
    ),
    "other_table": (
        "CREATE TABLE audit (LIKE outbox INCLUDING ALL); ALTER PUBLICATION orders ADD TABLE audit;"
        "INSERT INTO audit (payload) VALUES ('\"bad\"'); ALTER PUBLICATION orders DROP TABLE audit",
        "is of another table",
    ),
}


def add_around(outbox, statement):
    """Commits the statement between two good rows, and a further transaction. Returns the rows before that."""
    outbox.add()
    earlier = list(outbox.sent)
    with outbox.connect() as database:
        outbox.sent += outbox.insert(database)
        database.execute(statement.encode())
        outbox.sent += outbox.insert(database)
    outbox.add()
    return earlier


@mark.parametrize("name", BAD_ROWS)
def test_a_bad_row_stops_the_relay_and_the_remedy_delivers_its_transaction(case, name):
    outbox, (statement, cause) = Outbox(case).create(), BAD_ROWS[name]
    outbox.cluster.cli("topic", "create", "outbox.event.a.b", "-c", "cleanup.policy=compact")
    earlier = add_around(outbox, statement)
    for _ in range(2):
        message = outbox.last_words(outbox.start(), cause)
        assert outbox.values() == earlier and "The last relayed transaction committed at" in message
    outbox.go_on_as(message)
    relay = outbox.start()
    outbox.check_exact()
    (letter,) = outbox.records(DEAD_LETTERS)
    headers = dict(letter.headers())
    assert (letter.value() or headers["body"]) == b'"bad"' and cause in headers["katomic.cause"].decode()
    assert relay.lines("set 1 bad row aside")
    outbox.sql(BAD.format("NULL"))
    outbox.last_words(relay, "has NULL")


def test_a_flag_that_suits_the_bad_row_delivers_it(case):
    outbox = Outbox(case).create()
    earlier = add_around(outbox, BAD.format("'Order Line'"))
    assert "a --topic that suits this row" in outbox.last_words(outbox.start(), "no valid name")
    outbox.sent.insert(len(earlier) + 1, '"bad"')
    outbox.start("--topic", TOPIC)
    outbox.check_exact()


def test_a_refused_dead_letter_stops_the_relay_until_its_topic_takes_it(case):
    outbox = Outbox(case).create()
    outbox.cluster.cli("topic", "create", DEAD_LETTERS, "-c", "max.message.bytes=100")
    add_around(outbox, BAD.format("NULL"))
    outbox.go_on_as(outbox.last_words(outbox.start(), "has NULL"))
    assert "Change the topic's settings" in outbox.last_words(outbox.start(), f"the topic {DEAD_LETTERS} refuses")
    outbox.cluster.cli("topic", "alter-config", DEAD_LETTERS, "--set", "max.message.bytes=10000")
    outbox.start()
    outbox.check_exact()
    assert outbox.values(DEAD_LETTERS) == ['"bad"']


def test_many_bad_rows_of_many_transactions_are_set_aside_at_once(outbox):
    outbox.cluster.cli("topic", "create", "outbox.event.compacted", "-c", "cleanup.policy=compact")
    many = "INSERT INTO outbox (aggregatetype) SELECT unnest(ARRAY['a b', 'compacted']) FROM generate_series(1, 700)"
    for _ in range(3):
        add_around(outbox, many)
    assert "`now`" in outbox.last_words(outbox.start(), "no valid name")
    outbox.init("--set-aside", "now")
    outbox.start()
    outbox.check_exact()
    assert len(outbox.records(DEAD_LETTERS)) == 3 * 2 * 700 == outbox.counted_dead_letters()


@mark.parametrize("remedy", ["settings", "set_aside"])
def test_a_batch_above_the_topics_limit_is_divided_and_a_row_above_it_stops_the_relay(outbox, remedy):
    outbox.cluster.cli("topic", "create", TOPIC, "-c", "max.message.bytes=2000")
    outbox.add(500)
    large = f'"{"x" * 3_000_000}"'
    earlier = add_around(outbox, f"INSERT INTO outbox (payload) VALUES ('{large}')")
    id_ = outbox.sql("SELECT id FROM outbox WHERE aggregateid IS NULL")
    message = outbox.last_words(outbox.start(), f"the topic {TOPIC} refuses the row with the id {id_}")
    expect("the records before the stop", outbox.values(), earlier)
    outbox.client["fetch.message.max.bytes"] = 4_000_000
    if remedy == "settings":
        outbox.cluster.cli("topic", "alter-config", TOPIC, "--set", "max.message.bytes=4000000")
        outbox.sent.insert(len(earlier) + 1, large)
    else:
        outbox.go_on_as(message)
    outbox.start()
    outbox.check_exact()
    assert outbox.values(DEAD_LETTERS) == [large] * (remedy == "set_aside")


@mark.parametrize("megabytes", [100, 130], ids=["above_a_request", "above_a_row"])
def test_a_row_that_no_topic_can_hold_costs_only_itself(case, megabytes):
    outbox = Outbox(case).create(COLUMNS.replace("payload jsonb", "payload text"))
    add_around(outbox, f"INSERT INTO outbox (payload) VALUES (repeat('x', {megabytes << 20}))")
    message = outbox.last_words(outbox.start(), f"has {megabytes}.0 MiB")
    assert "That loses the rows of this size" in message
    outbox.go_on_as(message)
    outbox.start()
    outbox.check_exact()
    (letter,) = outbox.records(DEAD_LETTERS)
    assert outbox.counted_dead_letters() == 1
    assert f"has {megabytes}.0 MiB" in dict(letter.headers())["katomic.cause"].decode()


def test_text_that_is_not_utf8_costs_its_transaction_and_init_says_what_it_left_out(case):
    outbox = Outbox(case)
    outbox.sql("CREATE DATABASE legacy ENCODING SQL_ASCII TEMPLATE template0")
    outbox.variables["PGDATABASE"] = outbox.database = "legacy"
    outbox.create().add()
    outbox.sql(r"INSERT INTO outbox (aggregateid) VALUES (E'\xff')")
    said = outbox.go_on_as(outbox.last_words(outbox.start(), "a row cannot be read"))
    assert "are left out, and none is repeated" in said and "INSERT" not in said
    outbox.start()
    outbox.check_exact()


def test_the_constraint_that_init_suggests_refuses_exactly_the_rows_without_a_topic(case):
    outbox = Outbox(case)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    outbox.run_printed(outbox.init(), "CHECK")
    longest = "x" * (249 - len("outbox.event."))
    for kind in "NULL", "'Order Line'", "'é'", "E'a\\n'", f"'{longest}x'":
        with raises(psycopg.errors.CheckViolation):
            outbox.sql(BAD.format(kind))
    outbox.sql(BAD.format("'A-z_0.9'"))
    outbox.start()
    outbox.check_exact()
    assert outbox.values("outbox.event.A-z_0.9") == ['"bad"']


@mark.parametrize("kind", ["oid", "lo", "oid[]"])
def test_a_column_that_only_refers_to_its_content_stops_the_relay_before_any_record(case, kind):
    outbox = Outbox(case)
    outbox.sql("CREATE EXTENSION lo")
    outbox.create(f"{COLUMNS}, body {kind}")
    outbox.add()
    message = outbox.last_words(outbox.start("--value", "body"), "the column body (for --value)")
    assert "text or bytea" in message and not outbox.records()
    # The slot's rows keep the type that they had.
    outbox.sql("ALTER TABLE outbox ALTER body TYPE text")
    outbox.last_words(outbox.start("--value", "body"), "only refers to its content")
    outbox.start()
    outbox.check_exact()


@mark.parametrize("listed", ["", "(id, aggregatetype, aggregateid, payload)"], ids=["generated", "not_listed"])
def test_a_column_that_is_not_published_is_refused_before_the_first_row(case, programs, listed):
    outbox, generated = Outbox(case, programs), "" if listed else "GENERATED ALWAYS AS (aggregateid || '!') STORED"
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}, key text {generated})")
    outbox.sql(f"CREATE PUBLICATION orders FOR TABLE outbox {listed} WITH (publish = 'insert')")
    assert "key (for --key) is not published" in outbox.refusal("init", "orders", "--existing=send", "--key=key")
    outbox.init()
    outbox.last_words(outbox.start("--key", "key"), "the column key (for --key) is not published")
    if programs and not listed:
        outbox.sql("ALTER PUBLICATION orders SET (publish_generated_columns = stored)")
        outbox.init("--at", "slot")
        outbox.start("--key", "key")
        outbox.check_exact()
        assert outbox.records()[0].key() == b"0!"


BY_STATE = f"""CREATE TABLE outbox ({COLUMNS}, was_sent bool DEFAULT false) PARTITION BY LIST (was_sent);
    CREATE TABLE waiting PARTITION OF outbox FOR VALUES IN (false);
    CREATE TABLE done PARTITION OF outbox FOR VALUES IN (true); {PUBLISH}"""


def test_a_table_that_is_partitioned_by_state_is_refused_until_only_new_rows_are_published(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql(BY_STATE)
    message = outbox.refusal("init", "orders")
    assert "can move to another partition by was_sent" in message
    outbox.run_printed(message, "SET TABLE public.waiting")
    outbox.init()
    outbox.start()
    outbox.check_exact()
    outbox.sql("UPDATE outbox SET was_sent = true")
    outbox.check_exact()


def test_a_table_that_is_partitioned_by_time_needs_its_triggers_at_every_check(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql(f"""CREATE TABLE outbox ({COLUMNS}, "Created At" date DEFAULT '2027-01-09')
        PARTITION BY RANGE ("Created At"); CREATE TABLE rest PARTITION OF outbox DEFAULT; {PUBLISH}""")
    outbox.add()
    outbox.run_printed(outbox.refusal("init", "orders"), "katomic_relay_stays")
    outbox.go_on_as(outbox.refusal("init", "orders"), containing="send")
    relay = outbox.start()
    outbox.check_exact()
    outbox.sql("CREATE TABLE later PARTITION OF outbox FOR VALUES FROM ('2028-01-01') TO ('2029-01-01')")
    for move in "UPDATE outbox SET \"Created At\" = '2028-02-02'", "DELETE FROM rest RETURNING *":
        with raises(psycopg.errors.RaiseException):
            outbox.sql(move)
    outbox.sql("UPDATE outbox SET payload = payload; DELETE FROM outbox")
    for change in (
        "ALTER TABLE later DISABLE TRIGGER zz_katomic_relay",
        "DROP TRIGGER zz_katomic_relay_default ON rest",
        "CREATE TABLE last PARTITION OF outbox FOR VALUES FROM ('2029-01-01') TO (MAXVALUE) "
        "PARTITION BY HASH (lower(aggregateid))",
    ):
        outbox.sql(change)
        outbox.add()
        outbox.run_printed(outbox.last_words(relay, "can move to another partition"), "katomic_relay_stays")
        relay = outbox.start()
        outbox.check_exact()


def test_a_running_relay_changes_to_the_partition_for_new_rows(case):
    outbox = Outbox(case)
    outbox.sql(BY_STATE)
    outbox.run_printed(outbox.refusal("init", "orders"), "katomic_relay_stays")
    outbox.init()
    outbox.add()
    outbox.sql("DROP TRIGGER zz_katomic_relay ON outbox")
    message = outbox.last_words(outbox.start(), "can move to another partition")
    outbox.run_printed(message, "SET TABLE public.waiting")
    outbox.go_on_as(message)
    outbox.sql("UPDATE outbox SET was_sent = true")
    outbox.start()
    outbox.check_exact()


@mark.needs("pg_partman")
def test_pg_partman_adds_partitions_and_cannot_move_the_rows_of_the_default_one(case):
    outbox = Outbox(case)
    outbox.sql(f"""CREATE EXTENSION pg_partman;
        CREATE TABLE outbox ({COLUMNS}, at timestamptz NOT NULL DEFAULT now()) PARTITION BY RANGE (at); {PUBLISH};
        SELECT create_parent('public.outbox', 'at', 'native', 'daily')""")
    outbox.run_printed(outbox.refusal("init", "orders"), "katomic_relay_stays")
    outbox.init()
    outbox.start()
    outbox.sql("INSERT INTO outbox (payload, at) VALUES ('7', now() - interval '1 year')")
    outbox.sent.append("7")
    with raises(psycopg.errors.RaiseException, match="would send it again"):
        outbox.sql("SELECT partition_data_time('public.outbox')")
    partitions = "SELECT count(*) FROM pg_inherits"
    outbox.check_exact()
    before = outbox.sql(partitions)
    outbox.sql("UPDATE part_config SET premake = 9; SELECT run_maintenance()")
    assert outbox.sql(partitions) > before
    outbox.check_exact()
