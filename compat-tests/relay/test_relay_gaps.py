"""After crashes and failovers, `katomic relay` either goes on exactly, or stops because rows may be missing."""

import shutil
import signal
import time

import psycopg
from harness import HOST, expect, run
from postgres import ROLE, Server
from pytest import mark
from relayed import COLUMNS, Outbox, newest_programs

pytestmark = [mark.stage("relay"), mark.extended, mark.needs("postgresql")]
GAP = "Rows may be missing"


def test_a_kill_at_any_moment_shows_no_part_of_a_transaction(outbox):
    outbox.add(12_000)
    for turn in range(100):
        relay = outbox.start()
        outbox.case.wait("the stream", lambda it=relay: it.lines("relaying"), 0.001)
        time.sleep(0.004 * turn)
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


ADD = "ALTER PUBLICATION orders ADD TABLE outbox"
OMISSIONS = {
    "left": f"ALTER PUBLICATION orders DROP TABLE outbox; {{row}}; {ADD}",
    "no_inserts": "ALTER PUBLICATION orders SET (publish = ''); {row}; ALTER PUBLICATION orders SET (publish = insert)",
    "swapped": "ALTER TABLE outbox RENAME TO old; CREATE TABLE outbox (LIKE old INCLUDING ALL); {row}",
    "recreated": f"DROP TABLE outbox; CREATE TABLE outbox ({COLUMNS}); {{row}}; {ADD}",
    "child": "CREATE TABLE child () INHERITS (outbox); INSERT INTO child DEFAULT VALUES",
}


@mark.parametrize("name", OMISSIONS)
def test_a_publication_that_may_have_omitted_a_row_stops_the_relay(case, name):
    outbox = Outbox(case).create()
    relay = outbox.start()
    outbox.check_exact()
    outbox.sql(OMISSIONS[name].format(row="INSERT INTO outbox DEFAULT VALUES"))
    delivered = list(outbox.sent)
    outbox.add()
    outbox.last_words(relay, GAP)
    expect("the records", outbox.values(), delivered)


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
        outbox.last_words(relay, "Katomic has returned to older data")
    else:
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
    outbox.last_words(outbox.start(), "PostgreSQL was restored")
    expect("the records", outbox.values(), delivered)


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


def standby_of(outbox):
    """Returns a standby that keeps a copy of the slot. The relay gets both addresses."""
    primary = outbox.server
    outbox.sql("SELECT pg_create_physical_replication_slot('standby')")
    standby = Server(outbox.case, outbox.case.ports()[0], primary.folder, primary)
    source = f"primary_conninfo = 'host={HOST} port={primary.port} user={ROLE} dbname=postgres'"
    standby.configure(source, "primary_slot_name = standby", "hot_standby_feedback = on", "sync_replication_slots = on")
    (standby.data / "standby.signal").touch()
    outbox.variables |= {"PGHOST": f"{HOST},{HOST}", "PGPORT": f"{standby.port},{primary.port}"}
    return standby.start()


@mark.long
@mark.needs("micromamba")
@mark.parametrize("is_current", [True, False], ids=["current", "lagging"])
def test_a_standby_is_promoted(case, is_current):
    outbox = Outbox(case, newest_programs(case))
    primary, standby, case.patience = outbox.server, standby_of(outbox), 120
    if is_current:
        outbox.sql("ALTER SYSTEM SET synchronized_standby_slots = standby")
        outbox.sql("SELECT pg_reload_conf()")
    relay = outbox.create().start()

    def has_slot():
        outbox.add(1)
        outbox.sql("SELECT pg_log_standby_snapshot()")
        with psycopg.connect(host=HOST, port=standby.port, user=ROLE, dbname="postgres") as copy:
            return copy.execute("SELECT FROM pg_replication_slots WHERE synced AND NOT temporary").rowcount

    case.wait("the standby's copy of the slot", has_slot, 1)
    standby.stop(signal.SIGINT)
    if is_current:
        outbox.add()
        standby.start()
    outbox.check_exact()
    primary.stop()
    outbox.server = standby if is_current else standby.start()
    standby.run("pg_ctl", "promote", "-D.")
    if is_current:
        outbox.check_exact()
    else:
        outbox.last_words(relay, "a lagging standby was promoted")
