"""`katomic relay` beside PostgreSQL's standbys: synchronous ones, and those that are promoted."""

import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
from harness import HOST, expect, run
from postgres import ROLE, Server
from pytest import mark
from relayed import COLUMNS, PUBLISH, Outbox, newest_programs

SHOWS = "The relay waits for synchronous standbys, never acts as one, and follows a promoted one exactly."
pytestmark = [mark.stage("relay-standbys", shows=SHOWS), mark.extended, mark.needs("postgresql")]
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def copy_of(outbox):
    """Returns a stopped standby with the slot and with the log so far. It is the relay's second host."""
    primary, copy = outbox.server, Server(outbox.case, outbox.case.ports()[0], outbox.server.folder)
    primary.stop(signal.SIGINT)
    run("find", copy.data, "-mindepth", 1, "-delete")
    run("cp", "-a", f"{primary.data}/.", copy.data)
    (copy.data / "standby.signal").touch()
    primary.start()
    outbox.variables |= {"PGHOST": f"{HOST},{HOST}", "PGPORT": f"{primary.port},{copy.port}"}
    return copy


def promote(outbox, standby):
    outbox.server = standby if standby.is_up else standby.start()
    standby.run("pg_ctl", "promote", "-D.")


def test_a_commit_that_waits_for_its_synchronous_standby_is_not_sent(outbox):
    case, standby = outbox.case, outbox.add_standby()
    outbox.set("synchronous_standby_names", "standby")
    relay = outbox.start()
    outbox.check_exact()
    standby.stop(signal.SIGINT)
    delivered, ours = list(outbox.sent), f"{WAITING} AND application_name = 'katomic-relay'"
    with ThreadPoolExecutor() as threads:
        writer = threads.submit(outbox.add)
        try:
            case.wait(
                "the waiting commit",
                lambda: outbox.sql(f"SELECT count(*) {WAITING}") > outbox.sql(f"SELECT count(*) {ours}"),
            )
            time.sleep(1)
            expect("the records", outbox.values(), delivered)
            # PostgreSQL answers a cancelled wait with success.
            case.wait("the relay's wait", lambda: outbox.sql(f"SELECT pg_cancel_backend(pid) {ours}"))
            case.wait("the reason", lambda: relay.lines("was cancelled"))
            case.wait("the report", lambda: outbox.status()["cause"] == "standby")
            expect("the records", outbox.values(), delivered)
            assert outbox.sql(f"SELECT count(*) {ours}") == 1
        finally:
            standby.start()
    writer.result()
    outbox.check_exact()
    outbox.await_state("running")


def test_init_sends_no_row_that_the_synchronous_standby_lacks(case):
    outbox = Outbox(case)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    standby = outbox.add_standby()
    standby.stop(signal.SIGINT)
    outbox.add()
    outbox.set("synchronous_standby_names", "standby")
    with ThreadPoolExecutor() as threads:
        init = threads.submit(outbox.init, "--existing", "send")
        try:
            case.wait("init's wait", lambda: init.done() or outbox.sql(f"SELECT count(*) {WAITING}"))
            assert not init.done() and not outbox.values()
        finally:
            standby.start()
    assert "3 earlier rows" in init.result() and outbox.values() == outbox.sent


@mark.parametrize("names", ["*", 'ANY 1 (other, "katomic-relay")'], ids=["star", "own_name"])
def test_the_relay_never_counts_as_a_synchronous_standby(case, names):
    outbox = Outbox(case).create()
    relay = outbox.start()
    outbox.check_exact()
    outbox.set("synchronous_standby_names", names)
    delivered = list(outbox.sent)
    with ThreadPoolExecutor() as threads:
        writer = threads.submit(outbox.add)
        try:
            case.wait("the reason", lambda: relay.lines("synchronous_standby_names contains *") or writer.done())
            assert not writer.done() and outbox.await_state("waiting")["cause"] == "standby"
            assert outbox.values() == delivered and not outbox.sql("SELECT active FROM pg_replication_slots")
        finally:
            outbox.set("synchronous_standby_names", "")
    outbox.check_exact()


def test_a_failover_that_loses_only_markers_needs_no_operator(outbox):
    case, relay = outbox.case, outbox.start()
    outbox.check_exact()
    outbox.end(relay)
    copy = copy_of(outbox)
    lost = outbox.sql("SELECT pg_logical_emit_message(true, 'katomic-relay', '')")
    relay = outbox.start()
    case.wait("the marker's commit", lambda: outbox.sql(f"SELECT '{outbox.status()['lsn']}'::pg_lsn >= '{lost}'"))
    outbox.server.stop()
    promote(outbox, copy)
    outbox.check_exact()
    assert len(set(relay.lines("relaying orders from"))) == 2


@mark.parametrize("way", ["printed", "slot"])
def test_after_a_failover_that_loses_relayed_rows_the_remedy_repeats_none(outbox, way):
    outbox.add()
    copy, relay = copy_of(outbox), outbox.start()
    outbox.check_exact()
    outbox.server.stop()
    promote(outbox, copy)
    message = outbox.last_words(relay, "a lagging standby was promoted")
    outbox.add()
    fork = (copy.data / "pg_wal/00000002.history").read_text().split()[1]
    assert f"--at {fork}`" in message and f"--at {fork}`" in outbox.status()["remedy"]
    said = outbox.go_on_as(message) if way == "printed" else outbox.init("--at", "slot")
    assert f"goes on at {fork}" in said and "repeats none" in said
    outbox.start()
    outbox.check_exact()


@mark.parametrize("read_only", ["ALTER SYSTEM", "ALTER DATABASE postgres", None], ids=["server", "database", "neither"])
def test_the_relay_follows_a_promoted_host_while_the_first_stays_up(case, read_only):
    outbox = Outbox(case).create()
    outbox.add()
    copy = copy_of(outbox)
    outbox.start()
    case.wait("the records", lambda: outbox.values() == outbox.sent)
    if read_only:
        outbox.sql(f"{read_only} SET default_transaction_read_only = on")
        outbox.sql("SELECT pg_reload_conf()")
    promote(outbox, copy)
    outbox.check_exact()


def test_the_relay_follows_its_only_address_to_a_promoted_server(case):
    outbox, case.patience = Outbox(case).create(), 120
    outbox.add()
    copy, address = copy_of(outbox), case.home / ".s.PGSQL.5432"
    address.symlink_to(outbox.server.data / f".s.PGSQL.{outbox.server.port}")
    outbox.variables |= {"PGHOST": str(case.home), "PGPORT": "5432"}
    outbox.start()
    case.wait("the records", lambda: outbox.values() == outbox.sent)
    promote(outbox, copy)
    address.unlink()
    address.symlink_to(copy.data / f".s.PGSQL.{copy.port}")
    outbox.check_exact()


def test_a_user_whose_sessions_are_read_only_is_served_by_the_only_primary(case):
    outbox = Outbox(case)
    outbox.sql("CREATE ROLE relay LOGIN REPLICATION; ALTER ROLE relay SET default_transaction_read_only = on")
    outbox.variables["PGUSER"] = "relay"
    outbox.create().start()
    outbox.check_exact()


def test_a_standby_without_a_copy_of_the_slot_is_named_beforehand(outbox):
    outbox.sql("CREATE ROLE relay LOGIN REPLICATION")
    outbox.variables["PGUSER"] = "relay"
    assert outbox.status()["warnings"] == []
    standby = outbox.add_standby()
    warning = f"the standby {HOST}:{standby.port} has no copy of the slot orders"
    relay = outbox.start()
    outbox.case.wait("the warning", lambda: relay.lines(warning))
    assert warning in outbox.command("init", "orders").stderr and warning in outbox.command("status", "orders").stdout
    outbox.variables |= {"PGHOST": HOST, "PGPORT": str(outbox.server.port)}
    outbox.case.wait("the warning", lambda: re.search("1 .* may have no copy", str(outbox.status()["warnings"])))


@mark.long
@mark.needs("micromamba")
@mark.parametrize("is_current", [True, False], ids=["current", "lagging"])
def test_a_standby_that_synchronises_the_slot_is_promoted(case, is_current):
    outbox, case.patience = Outbox(case, newest_programs(case)), 120
    primary, standby = outbox.server, outbox.add_standby("hot_standby_feedback = on", "sync_replication_slots = on")
    if is_current:
        outbox.set("synchronized_standby_slots", "standby")
    relay = outbox.create().start()

    def has_slot():
        outbox.add(1)
        outbox.sql("SELECT pg_log_standby_snapshot()")
        with psycopg.connect(host=HOST, port=standby.port, user=ROLE, dbname="postgres") as copy:
            return copy.execute("SELECT FROM pg_replication_slots WHERE synced AND NOT temporary").rowcount

    case.wait("the standby's copy of the slot", has_slot, 1)
    assert outbox.status()["warnings"] == []
    standby.stop(signal.SIGINT)
    if is_current:
        outbox.add()
        standby.start()
    outbox.check_exact()
    primary.stop()
    promote(outbox, standby)
    if not is_current:
        outbox.go_on_as(outbox.last_words(relay, "a lagging standby was promoted"))
        outbox.start()
    outbox.check_exact()
