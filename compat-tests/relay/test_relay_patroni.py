"""The relay through changes of PostgreSQL's primary, with the settings in docs/reference/relay-failover.md."""

import contextlib
import itertools
import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
from harness import HOST, ROOT, expect, say
from patroni_rig import Patroni, PatroniOutbox, installed
from postgres import ROLE, Server
from pytest import fixture, mark
from relayed import COLUMNS, PUBLISH, Outbox, newest_programs

pytestmark = [mark.needs("postgresql", "micromamba")]
PAGE = ROOT / "docs/reference/relay-failover.md"
WRITERS, ROWS_A_SECOND = 4, 50
INSERT = "INSERT INTO outbox (aggregateid, payload) VALUES (%s, %s)"
NO_COPY, UNLISTED = "has no copy of the slot", "may have no copy"
SHOWS = "Under Patroni with the manual's settings, rows arrive once through ten switchovers and ten failovers."


def block(title):
    """Returns the page's block of settings that begins with this comment."""
    (found,) = re.findall(rf"^```\w+\n# {re.escape(title)}\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return found


@fixture(scope="module")
def patroni_programs():
    with installed() as folder:
        yield folder


@fixture
def patroni(case, patroni_programs, programs):
    case.patience = 240
    return Patroni(case, patroni_programs, programs)


def status(outbox):
    return json.loads(outbox.command("status", "orders", "--json").stdout)


def has_copies(outbox):
    found = status(outbox)
    return found["state"] == "running" and not found["warnings"]


def await_safety(patroni, outbox):
    """Waits for what the page demands before a change of the primary, and for nothing else."""

    def is_safe():
        return has_copies(outbox) and patroni.is_healthy() and patroni.having("sync_standby")

    outbox.case.wait("a healthy cluster, and copies of the slot", is_safe, 1)


def set_up_as_the_page_says(patroni):
    outbox = PatroniOutbox(patroni)
    syncs_slots = int(outbox.sql("SHOW server_version_num")) >= 170000
    patroni.configure(block("Every version"))
    patroni.configure(block("From PostgreSQL 17" if syncs_slots else "PostgreSQL 15 and 16, before init"))
    patroni.restart()
    outbox.create()
    if not syncs_slots:
        patroni.configure(block("PostgreSQL 15 and 16, after init"))
    return outbox


def write(outbox, writer, acknowledged, done):
    """A row whose commit fails is not repeated, so the database may have it or not."""
    numbers = itertools.count()
    while not done.is_set():
        with contextlib.suppress(psycopg.OperationalError), outbox.connect(autocommit=True) as database:
            while not done.wait(WRITERS / ROWS_A_SECOND):
                row = writer, next(numbers)
                database.execute(INSERT, [str(writer), json.dumps(row)])
                acknowledged.append(row)


@contextlib.contextmanager
def writing(outbox):
    """Yields the list of the acknowledged rows, each as its writer and its number."""
    acknowledged, done = [], threading.Event()
    with ThreadPoolExecutor(WRITERS) as threads:
        writers = [threads.submit(write, outbox, writer, acknowledged, done) for writer in range(WRITERS)]
        try:
            yield acknowledged
        finally:
            done.set()
    for writer in writers:
        writer.result()


def check_topic_equals_table(outbox, acknowledged):
    with outbox.connect() as database:
        kept = sorted(tuple(row) for (row,) in database.execute("SELECT payload FROM outbox"))
    expect("acknowledged rows that the database lost", set(acknowledged) - set(kept), set())
    outbox.add(1)
    outbox.case.wait("the last row", lambda: outbox.sent[-1] in outbox.values()[-1:], 1)
    relayed = [tuple(json.loads(value)) for value in outbox.values()[:-1]]
    expect("rows that only the table has", set(kept) - set(relayed), set())
    expect("rows that only the topic has", set(relayed) - set(kept), set())
    # The sort is stable, so it keeps each writer's order.
    assert sorted(relayed, key=lambda row: row[0]) == kept, "rows are repeated or out of order"
    say(f"{len(kept)} rows, of which {len(kept) - len(acknowledged)} were not acknowledged")


def check_changes_of_the_primary(patroni, changes):
    outbox = set_up_as_the_page_says(patroni)
    relay = outbox.start()
    with writing(outbox) as acknowledged:
        await_safety(patroni, outbox)
        for turn, fault in itertools.product(range(changes), ("switchover", "failover")):
            began, before = time.monotonic(), len(acknowledged)
            if fault == "switchover":
                patroni.switch_over(patroni.await_role("sync_standby"))
            else:
                patroni.fail_over(cut_off=turn % 2 == 0)
            changed = time.monotonic()
            await_safety(patroni, outbox)
            times = f"a leader after {changed - began:.0f} s, safe {time.monotonic() - changed:.0f} s later"
            say(f"{fault} {turn + 1}: {times}; {len(acknowledged) - before} rows")
            assert len(acknowledged) > before
    check_topic_equals_table(outbox, acknowledged)
    relay.check_running()


@mark.stage("relay-patroni", changes=(10, 1), shows=SHOWS)
@mark.full
def test_with_the_manuals_settings_the_topic_equals_the_table(patroni, size):
    check_changes_of_the_primary(patroni, size.changes)


@mark.stage("relay-patroni-short", shows="Under Patroni, rows arrive once through a switchover and a failover.")
@mark.extended
@mark.parametrize("programs", ["debian"], indirect=True)
def test_one_switchover_and_one_failover(patroni):
    check_changes_of_the_primary(patroni, 1)


@mark.stage("relay-patroni")
@mark.full
def test_with_patronis_defaults_the_relay_warns_and_then_stops_at_the_gap(case, patroni):
    patroni.configure("postgresql: {parameters: {wal_level: logical}}")
    patroni.restart()
    outbox = PatroniOutbox(patroni)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    init = outbox.command("init", "orders")
    assert (init.returncode, init.stderr.count(NO_COPY)) == (0, 2), init.stderr
    relay = outbox.start()
    outbox.check_exact()
    case.wait("the relay's warnings", lambda: len(relay.lines(NO_COPY)) >= 2)
    assert outbox.command("status", "orders").stdout.count(NO_COPY) == 2
    assert [NO_COPY in line for line in status(outbox)["warnings"]] == [True, True]

    everyone = outbox.variables
    outbox.variables = everyone | {"PGHOST": HOST, "PGPORT": str(patroni.await_role("leader").port)}
    assert UNLISTED in outbox.command("status", "orders").stdout
    outbox.variables = everyone

    # Its exit must not fail the waits of the switchover.
    case.checks.remove(relay.check_running)
    patroni.switch_over(patroni.await_role("replica"))
    case.checks.append(relay.check_running)
    before = list(outbox.sent)
    outbox.add()
    outbox.last_words(relay, "slot")
    expect("the state", status(outbox)["state"], "stopped")

    # Patroni creates a listed slot that is missing. It has the right name, but lacks the last rows.
    patroni.configure(block("PostgreSQL 15 and 16, after init"))
    created = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'orders'"
    case.wait("a new slot", lambda: outbox.sql(created))
    message = outbox.last_words(outbox.start(), "--at slot")
    expect("the records", outbox.values(), before)
    outbox.go_on_as(message)
    outbox.sent = before
    outbox.start()
    outbox.check_exact()


@mark.stage("relay-patroni-short")
@mark.extended
def test_the_guide_has_the_settings_of_the_page():
    guide = (ROOT / "docs/relay.md").read_text()
    settings = re.findall(r"\w+: \S+", block("Every version") + block("From PostgreSQL 17"))
    assert len(settings) == 6 and [it for it in settings if f"`{it}`" not in guide] == []


def start_standby(outbox):
    """Returns the standby `db-2` of the outbox's server, and gives the relay both."""
    primary = outbox.server
    outbox.sql("SELECT pg_create_physical_replication_slot('db_2', true)")
    standby = Server(outbox.case, outbox.case.ports()[0], primary.folder, primary)
    (standby.data / "standby.signal").touch()
    here = f"host={HOST} port={primary.port} user={ROLE}"
    standby.configure(block("On the standby db-2").replace("host=db-1 user=replicator", here))
    outbox.variables |= {"PGHOST": f"{HOST},{HOST}", "PGPORT": f"{primary.port},{standby.port}"}
    return standby.start()


@mark.stage("relay-patroni")
@mark.full
@mark.long
def test_without_patroni_the_primary_must_not_wait_for_its_own_slot(case):
    case.patience = 240
    outbox = Outbox(case, newest_programs(case))
    primary, standby = outbox.server, start_standby(outbox)
    outbox.create().start()
    outbox.check_exact()
    case.wait("a copy of the slot", lambda: has_copies(outbox), 1)

    # A primary that once was a standby can have a slot of its own name, which nobody reads.
    outbox.sql("SELECT pg_create_physical_replication_slot('db_1', true)")
    primary.configure("synchronized_standby_slots = 'db_1, db_2'")
    primary.stop()
    primary.start()
    before = list(outbox.sent)
    outbox.add()
    case.wait("PostgreSQL's warning", lambda: primary.process.lines('"db_1" specified in parameter'))
    expect("the records", outbox.values(), before)

    primary.configure(block("On the primary db-1"))
    outbox.sql("SELECT pg_reload_conf()")
    outbox.check_exact()
    case.wait("a copy of the slot", lambda: has_copies(outbox), 1)
    primary.stop()
    outbox.server = standby
    assert outbox.sql("SELECT pg_promote()")
    outbox.check_exact()
