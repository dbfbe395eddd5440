"""After crashes and failovers, `katomic relay` either goes on exactly, or stops because rows may be missing."""

import re
import shutil
import signal
import time

from harness import expect, run
from postgres import ROLE, Server
from pytest import mark
from relayed import COLUMNS, PUBLISH, Outbox

SHOWS = "The relay stops at each gap, its remedies cost what they say, and its status and metrics show the cause."
pytestmark = [mark.stage("relay-gaps", shows=SHOWS), mark.extended, mark.needs("postgresql")]
GAP = "Rows may be missing"


def test_a_kill_at_any_moment_shows_no_part_of_a_transaction(outbox):
    outbox.add(12_000)
    for turn in range(100):
        relay = outbox.start()
        outbox.case.wait("the stream", lambda it=relay: it.lines("relaying"), 0.001)
        time.sleep(0.004 * 1.15**turn)
        outbox.end(relay, gently=False)
        if count := len(outbox.records()):
            break
    assert turn > 0 and count == 12_000
    outbox.start()
    outbox.check_exact()


def test_a_second_relay_takes_over_from_one_that_is_killed_or_frozen(outbox):
    first = outbox.start()
    outbox.check_exact()
    second = outbox.start()
    outbox.case.wait("the reserve", lambda: second.lines("stays in reserve"))
    outbox.add()
    first.child.send_signal(signal.SIGSTOP)
    # This stands for wal_sender_timeout.
    outbox.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots")
    outbox.check_exact()
    first.child.send_signal(signal.SIGCONT)
    outbox.case.wait("the first relay's reserve", lambda: first.lines("stays in reserve"))
    outbox.case.checks.remove(second.check_running)
    second.kill()
    outbox.check_exact()


def test_the_slot_of_an_idle_table_advances_and_a_fast_shutdown_ends(outbox):
    outbox.start()
    outbox.sql("CREATE TABLE busy AS SELECT generate_series(1, 100000)")
    outbox.await_confirmation()
    began = time.monotonic()
    outbox.server.stop(signal.SIGINT)
    assert time.monotonic() - began < 10
    outbox.server.start()
    outbox.check_exact()


def drop_slot(outbox):
    outbox.sql("SELECT pg_drop_replication_slot('orders')")


def recreate_slot(outbox):
    drop_slot(outbox)
    outbox.sql("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")


def invalidate_slot(outbox):
    outbox.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0")
    outbox.sql("SELECT pg_reload_conf()")
    while outbox.sql("SELECT wal_status FROM pg_replication_slots") != "lost":
        outbox.sql("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
        outbox.sql("CHECKPOINT")


def delete_group(outbox):
    outbox.cluster.cli("group", "delete", "katomic-relay-orders")


CAUSES = {drop_slot: "no slot orders", recreate_slot: "past the position", invalidate_slot: "invalidated"}


@mark.parametrize("fault", [*CAUSES, delete_group])
def test_a_lost_slot_or_position_stops_the_relay_until_init_accepts_the_gap(outbox, fault):
    relay = outbox.start()
    outbox.check_exact()
    outbox.end(relay)
    fault(outbox)
    for _ in range(2):
        message = outbox.last_words(outbox.start(), CAUSES.get(fault, "has no position"))
    assert GAP in message and (outbox.command("init", "orders").returncode == 1) == (fault is delete_group)
    outbox.go_on_as(message)
    # The slot still had the last row.
    outbox.sent *= 2 if fault is delete_group else 1
    outbox.start()
    outbox.check_exact()


@mark.parametrize("sends", [False, True], ids=["accepted", "refilled"])
def test_the_rows_of_a_gap_are_left_out_or_sent_from_the_table(case, sends):
    outbox = Outbox(case).create(f"{COLUMNS}, at timestamptz DEFAULT clock_timestamp()")
    relay = outbox.start()
    outbox.check_exact()
    outbox.end(relay)
    drop_slot(outbox)
    with outbox.connect() as database:
        missing = outbox.insert(database, 5)
    message = outbox.last_words(outbox.start(), "no slot orders")
    (since,), (refill,) = re.findall(r"committed at (.*)\.", message), re.findall(r"add `(.*?)`", message)
    # The message gives whole milliseconds.
    first = outbox.sql(f"SELECT min(at)::text FROM outbox WHERE at > '{since}'::timestamptz + '1 ms'")
    flags = [{"COLUMN": "at", "VALUE": first}.get(word, word) for word in refill.split()] if sends else []
    assert ("5 earlier rows" if sends else "are left out") in outbox.go_on_as(message, *flags)
    outbox.sent += missing if sends else []
    outbox.start()
    outbox.check_exact()


ADD = "ALTER PUBLICATION orders ADD TABLE outbox"
INSERTS = "ALTER PUBLICATION orders SET (publish = insert)"
# Each has the change, which may omit a row, and what makes the publication right again.
OMISSIONS = {
    "left": (f"ALTER PUBLICATION orders DROP TABLE outbox; {{row}}; {ADD}", ""),
    "no_inserts": (f"ALTER PUBLICATION orders SET (publish = ''); {{row}}; {INSERTS}", ""),
    "no_inserts_and_new_owner": (
        f"ALTER PUBLICATION orders SET (publish = ''); {{row}}; {INSERTS};"
        "CREATE ROLE owner SUPERUSER; ALTER PUBLICATION orders OWNER TO owner",
        "",
    ),
    "repeated_migration": (INSERTS, ""),
    "swapped": (
        "ALTER TABLE outbox RENAME TO old; CREATE TABLE outbox (LIKE old INCLUDING ALL); {row}",
        "ALTER PUBLICATION orders SET TABLE outbox",
    ),
    "recreated": (f"DROP TABLE outbox; CREATE TABLE outbox ({COLUMNS}); {{row}}; {ADD}", ""),
    "child": ("CREATE TABLE child () INHERITS (outbox); INSERT INTO child DEFAULT VALUES", "DROP TABLE child"),
}


@mark.parametrize("is_down", [False, True], ids=["running", "down"])
@mark.parametrize("name", OMISSIONS)
def test_a_publication_that_may_have_omitted_a_row_stops_the_relay_and_the_remedy_repeats_none(case, name, is_down):
    outbox, (change, repair) = Outbox(case).create(), OMISSIONS[name]
    relay = outbox.start()
    outbox.check_exact()
    delivered = list(outbox.sent)
    if is_down:
        outbox.end(relay)
        outbox.add()
    outbox.sql(change.format(row="INSERT INTO outbox DEFAULT VALUES"))
    message = outbox.last_words(outbox.start() if is_down else relay, GAP)
    expect("the records", outbox.values(), delivered)
    outbox.sql(repair)
    outbox.add()
    assert "repeats none" in outbox.go_on_as(message)
    outbox.start()
    outbox.check_exact()


@mark.parametrize("is_down", [False, True], ids=["running", "down"])
def test_a_table_that_is_renamed_and_later_replaced_stops_the_relay(outbox, is_down):
    relay = outbox.start()
    outbox.check_exact()
    if is_down:
        outbox.end(relay)
    outbox.sql("ALTER TABLE outbox RENAME TO events")
    outbox.add(1, "events") if is_down else outbox.check_exact("events")
    outbox.sql("ALTER TABLE events RENAME TO retired; CREATE TABLE events (LIKE retired INCLUDING ALL)")
    message = outbox.last_words(outbox.start() if is_down else relay, "another table has taken the name public.events")
    outbox.sql("ALTER PUBLICATION orders SET TABLE events")
    outbox.go_on_as(message)
    outbox.start()
    outbox.check_exact("events")


def test_a_former_name_may_be_used_again_once_init_has_accepted_that(case):
    outbox = Outbox(case).create()
    outbox.add()
    outbox.sql("ALTER TABLE outbox RENAME TO events; CREATE TABLE outbox (other int)")
    outbox.go_on_as(outbox.last_words(outbox.start(), "another table has taken the name public.outbox"))
    outbox.start()
    outbox.check_exact("events")


def test_a_publication_that_was_absent_costs_only_the_rows_of_that_time(outbox):
    outbox.add()
    outbox.sql("DROP PUBLICATION orders")
    for _ in range(3):
        outbox.sql("INSERT INTO outbox DEFAULT VALUES")
    outbox.sql(PUBLISH)
    outbox.add()
    outbox.go_on_as(outbox.last_words(outbox.start(), GAP))
    # Before 18, PostgreSQL cannot decode that time.
    if int(outbox.sql("SHOW server_version_num")) < 180_000:
        assert "had no publication" in outbox.go_on_as(outbox.last_words(outbox.start(), "does not exist"))
    outbox.start()
    outbox.check_exact()


def test_the_rows_between_two_absences_of_the_publication_arrive(outbox):
    for _ in range(2):
        outbox.add(1)
        outbox.sql("DROP PUBLICATION orders")
        for _ in range(3):
            outbox.sql("INSERT INTO outbox (payload) SELECT '0' FROM generate_series(1, 100)")
        outbox.sql(PUBLISH)
    outbox.go_on_as(outbox.last_words(outbox.start(), GAP))
    for _ in range(2 if int(outbox.sql("SHOW server_version_num")) < 180_000 else 0):
        assert "had no publication, and are" in outbox.go_on_as(outbox.last_words(outbox.start(), "does not exist"))
    outbox.start()
    outbox.check_exact()


def test_a_long_absence_of_the_publication_is_passed_in_bounded_time(outbox):
    outbox.sql("DROP PUBLICATION orders")
    outbox.sql("DO 'BEGIN FOR i IN 1..5000 LOOP INSERT INTO outbox DEFAULT VALUES; COMMIT; END LOOP; END'")
    outbox.sql(PUBLISH)
    outbox.add()
    output = outbox.go_on_as(outbox.last_words(outbox.start(), GAP))
    assert ("lie among many" in output) == (int(outbox.sql("SHOW server_version_num")) < 180_000), output
    outbox.start()
    outbox.check_exact()


@mark.parametrize("is_confirmed", [False, True], ids=["within_the_slot", "before_the_slot"])
def test_katomic_returns_to_older_data(case, is_confirmed):
    outbox = Outbox(case).create()
    (node,), relay = outbox.cluster.nodes, outbox.start()
    outbox.check_exact()
    node.stop()
    shutil.copytree(node.directory, "older")
    node.start()
    outbox.check_exact()
    if is_confirmed:
        outbox.await_confirmation()
    else:
        # A status has gone out since that commit.
        time.sleep(1.5)
    outbox.cluster.erase()
    shutil.copytree("older", node.directory)
    node.start()
    if is_confirmed:
        # The message names the lost rows by their time.
        outbox.go_on_as(outbox.last_words(relay, "Katomic has returned to older data"))
        outbox.sent.pop()
        outbox.start()
    outbox.check_exact()


@mark.parametrize("rows", [0, 1, 200], ids=["shorter_log", "same_lsn", "longer_log"])
def test_a_restored_snapshot_of_postgresql_stops_the_relay(outbox, rows):
    server = outbox.server
    server.configure("autovacuum = off")
    outbox.add()
    server.stop(signal.SIGINT)
    run("cp", "-a", server.data, "snapshot")
    server.start()
    outbox.add(1)
    relay = outbox.start()
    outbox.case.wait("the records", lambda: outbox.values() == outbox.sent)
    outbox.end(relay)
    server.stop()
    run("find", server.data, "-mindepth", 1, "-delete")
    run("cp", "-a", "snapshot/.", server.data)
    server.start()
    delivered = list(outbox.sent)
    if rows:
        outbox.add(rows)
    message = outbox.last_words(outbox.start(), "PostgreSQL was restored")
    expect("the records", outbox.values(), delivered)
    # No timeline tells how far the two logs agree, so the message says that the slot's rows are repeated.
    assert "It repeats the relayed rows" in message and "It repeats" in outbox.go_on_as(message)
    outbox.sent = delivered + delivered[:-1] + outbox.sent[len(delivered) :]
    outbox.start()
    outbox.check_exact()


def test_a_major_upgrade_as_the_guide_says(case):
    outbox = Outbox(case).create()
    relay = outbox.start()
    outbox.check_exact()
    outbox.end(relay)
    drop_slot(outbox)
    old, new = outbox.server, Server(case, case.ports()[0])
    old.stop(signal.SIGINT)
    new.run("pg_upgrade", "--no-sync", f"-U{ROLE}", f"-b{old.folder}", f"-d{old.data}", f"-D{new.data}")
    outbox.server = new.start()
    outbox.variables |= new.variables()
    outbox.go_on_as(outbox.last_words(outbox.start(), "belongs to another database"))
    outbox.start()
    outbox.check_exact()
