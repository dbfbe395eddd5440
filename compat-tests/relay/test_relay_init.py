"""`katomic relay init` with a table that has rows already, beside writers, and killed at each step."""

import contextlib
import itertools
import os
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import ROOT, expect, say
from harness.processes import memory_mib
from pytest import mark
from relayed import COLUMNS, DEAD_LETTERS, PUBLISH, TOPIC, Outbox

pytestmark = mark.needs("postgresql")
WRITERS = 8
LASTING_SLOT = "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary"


def standard(test):
    return mark.stage("relay-remedies")(mark.extended(test))


def with_rows(case, programs=None, columns=COLUMNS, publish=PUBLISH):
    outbox = Outbox(case, programs)
    outbox.sql(f"CREATE TABLE outbox ({columns}); {publish}")
    outbox.add()
    return outbox


def spawn_init(outbox, *flags):
    outbox.starts += 1
    command = outbox.case.binary, "relay", "init", "orders", *flags
    return outbox.case.spawn(f"init-{outbox.starts}", command, env=os.environ | outbox.variables)


@standard
@mark.parametrize("choice", ["send", "skip"])
def test_existing_rows_need_a_choice_and_neither_writes_to_a_table(case, programs, choice):
    outbox = with_rows(case, programs, f"{COLUMNS}, PRIMARY KEY (id)")
    outbox.sql(
        "CREATE TABLE notes (of uuid REFERENCES outbox ON DELETE CASCADE); INSERT INTO notes SELECT id FROM outbox"
    )
    message = outbox.refusal("init", "orders")
    assert "has rows already" in message and not outbox.sql(LASTING_SLOT)
    assert "DELETE" not in outbox.go_on_as(message, containing=choice)
    outbox.sent *= choice == "send"
    outbox.add()
    assert "has its position already" in outbox.init("--existing", "send")
    relay = outbox.start()
    outbox.check_exact()
    assert "has its position already" in outbox.init("--existing", "send")
    outbox.check_exact()
    assert not relay.lines("starting again") and outbox.sql("SELECT count(*) FROM notes") == 3
    if programs:
        assert outbox.sql("SELECT failover FROM pg_replication_slots")


@standard
def test_the_publications_filter_chooses_the_rows_and_a_flag_their_order(case, programs):
    publish = PUBLISH.replace("outbox", "outbox WHERE (NOT was_sent)")
    outbox = with_rows(case, programs, f'{COLUMNS}, was_sent bool DEFAULT false, "the rank" int', publish)
    outbox.add(37)
    outbox.sql('UPDATE outbox SET was_sent = payload::int < 30, "the rank" = -payload::int')
    assert "no column id; (for --order-by)" in outbox.refusal("init", "orders", "--existing=send", "--order-by=id;")
    assert "no effect" in outbox.refusal("init", "orders", "--existing=skip", "--order-by=id")
    outbox.init("--existing", "send", "--order-by", "the rank,id")
    outbox.sent = outbox.sent[30:][::-1]
    outbox.start()
    outbox.check_exact()


@standard
def test_the_manuals_commands_send_the_existing_rows_and_then_those_of_today_again(case):
    outbox = with_rows(case, None, f"{COLUMNS}, created_at timestamptz DEFAULT 'tomorrow'")
    outbox.sql("UPDATE outbox SET created_at = 'yesterday' WHERE payload = '2'")
    for page in "docs/relay.md", "docs/reference/relay.md":
        outbox.go_on_as((ROOT / page).read_text(), containing="--order-by")
    expect("the records", outbox.values(), ["2", "0", "1", "0", "1"])


@standard
def test_by_default_rows_are_sent_as_they_were_written_and_not_as_they_lie(case):
    outbox = with_rows(case)
    outbox.add(1000)
    outbox.sql("DELETE FROM outbox WHERE payload::int < 500")
    outbox.sql("VACUUM outbox")
    del outbox.sent[:500]
    outbox.add(400)
    assert outbox.sql("SELECT array_agg(payload::text) FROM outbox") != outbox.sent
    outbox.init("--existing", "send")
    expect("the records", outbox.values(), outbox.sent)


@standard
def test_a_user_who_cannot_see_all_rows_sends_none_and_takes_no_table_for_empty(case, programs):
    outbox = with_rows(case, programs)
    outbox.sql("CREATE ROLE relay LOGIN REPLICATION")
    outbox.variables["PGUSER"] = "relay"
    for remedy in (
        "ALTER TABLE outbox ENABLE ROW LEVEL SECURITY; GRANT SELECT ON outbox TO relay",
        "ALTER ROLE relay BYPASSRLS",
    ):
        assert "may have rows already" in outbox.refusal("init", "orders")
        assert re.search("Grant SELECT.*BYPASSRLS", outbox.refusal("init", "orders", "--existing", "send"))
        outbox.sql(remedy)
    outbox.init("--existing", "send")
    expect("the records", outbox.values(), outbox.sent)


@standard
def test_the_manuals_deployment_needs_no_right_to_read_a_new_table(case):
    outbox = Outbox(case)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}; CREATE ROLE relay LOGIN REPLICATION")
    outbox.variables["PGUSER"] = "relay"
    outbox.init("--existing=send")
    outbox.start()
    outbox.check_exact()


@standard
def test_a_bad_existing_row_sends_nothing_until_it_is_set_aside(case):
    outbox = with_rows(case)
    outbox.cluster.cli("topic", "create", TOPIC, "-c", "max.message.bytes=2000")
    outbox.add(9000)
    for row in "('order', to_jsonb(repeat('x', 3000)))", "('Order Line', '1')":
        outbox.sql(f"INSERT INTO outbox (aggregatetype, payload) VALUES {row}")
        done = outbox.command("init", "orders", "--existing", "send")
        assert done.returncode == 1 and not outbox.records() and not outbox.sql(LASTING_SLOT), done
    (flags,) = re.findall(r"add `(.*?)`", done.stderr)
    outbox.init("--existing", "send", *flags.split())
    outbox.start()
    outbox.check_exact()
    assert len(outbox.records(DEAD_LETTERS)) == 2 == outbox.counted_dead_letters()


@standard
def test_an_init_that_is_killed_while_it_waits_for_a_transaction_can_be_repeated(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    waiting = "SELECT array_agg(pid) FROM pg_stat_activity WHERE wait_event = 'transactionid'"
    with outbox.connect() as database:
        late, seen = outbox.insert(database), None
        # More than max_replication_slots.
        for _ in range(12):
            init = spawn_init(outbox)
            seen = case.wait("the wait", lambda old=seen: (it := outbox.sql(waiting)) != old and it, 0.02)
            init.kill()
        assert outbox.status()["state"] == "begun"
        relay, init = outbox.start(), spawn_init(outbox)
        case.wait("the wait", lambda: outbox.sql(waiting) not in (None, seen))
    outbox.sent += late
    # The table looked empty when it began.
    case.wait("init to end", init.ended)
    outbox.go_on_as(init.output().replace("init orders --existing skip", ""))
    outbox.check_exact()
    assert relay.lines("init orders") and outbox.sql("SELECT count(*) FROM pg_replication_slots") == 1


@standard
def test_an_init_whose_table_changes_while_it_waits_is_repeated(case):
    outbox = with_rows(case)
    with outbox.connect() as database:
        outbox.sent += outbox.insert(database)
        init = spawn_init(outbox, "--existing", "send")
        case.wait("the wait", lambda: init.lines("creating the slot"))
        database.execute("ALTER TABLE outbox ADD COLUMN added int")
    case.wait("init to end", init.ended)
    assert "Repeat the command" in init.output() and not outbox.records()
    outbox.init("--existing", "send")
    outbox.start()
    outbox.check_exact()


@standard
def test_concurrent_inits_send_each_row_once(case):
    outbox = with_rows(case)
    outbox.add(20_000)
    outbox.cluster.cli("topic", "create", "katomic-relay")
    with ThreadPoolExecutor() as threads:
        outputs = list(threads.map(lambda _: outbox.init("--existing", "send"), range(4)))
    assert sum("has its position already" in it for it in outputs) == 3
    outbox.start()
    outbox.check_exact()


@standard
def test_a_deployments_init_does_not_take_over_from_a_killed_repair(case):
    outbox = with_rows(case)
    outbox.init("--existing", "send")
    outbox.sql("SELECT pg_drop_replication_slot('orders')")
    with outbox.connect() as database:
        database.execute("SELECT pg_current_xact_id()")
        init = spawn_init(outbox, "--at", "slot")
        case.wait("the wait", lambda: init.lines("creating the slot"))
        init.kill()
    outbox.go_on_as(outbox.refusal("init", "orders", "--existing", "send"))
    outbox.start()
    outbox.check_exact()


def write(outbox, writer, done):
    with outbox.connect() as database:
        for number in itertools.count():
            database.execute(
                "INSERT INTO outbox (aggregateid, payload) VALUES (%s, %s)", [writer, f'"{writer} {number}"']
            )
            # So some transactions are open at each moment.
            time.sleep(0.05)
            database.commit()
            if done.is_set():
                return [f'"{writer} {it}"' for it in range(number + 1)]


def kill_at_each_step(outbox, done):
    """Lets each `init` come one step further than the last, and returns the output and the memory of the final one."""
    case, flags = outbox.case, ("--existing", "send")
    temporary = "SELECT count(*) FROM pg_replication_slots WHERE temporary AND confirmed_flush_lsn IS NOT NULL"
    for has_reached in (
        lambda _: outbox.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"),
        lambda init: init.lines("creating the slot"),
        lambda _: outbox.sql(temporary),
        lambda init: init.lines("sending "),
        lambda _: "Ongoing" in outbox.cluster.cli("txn", "list"),
    ):
        init = spawn_init(outbox, *flags)
        case.wait("the step", lambda it=init, test=has_reached: test(it), 0.002)
        init.kill()
        assert not outbox.records()
    # While the node is frozen, `init` copies the slot and cannot commit.
    init, (node,) = spawn_init(outbox, *flags), outbox.cluster.nodes
    case.wait("the rows", lambda: init.lines("sending "), 0.002)
    with outbox.connect(autocommit=True) as database:
        backend = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted"
        ((pid,),) = database.execute(backend)
        fetching = "SELECT FROM pg_stat_activity WHERE backend_type = 'walsender' AND query LIKE 'FETCH%'"
        case.wait("the first fetch", lambda: database.execute(fetching).rowcount, 0.002)
        os.kill(pid, signal.SIGSTOP)
        try:
            ended = "SELECT FROM pg_stat_activity WHERE backend_type = 'walsender' AND query = 'COMMIT'"
            case.wait("the last row", lambda: database.execute(ended).rowcount, 0.05)
            os.kill(node.pid, signal.SIGSTOP)
        finally:
            os.kill(pid, signal.SIGCONT)
    case.wait("the slot", lambda: outbox.sql(LASTING_SLOT), 0.01)
    init.kill()
    os.kill(node.pid, signal.SIGCONT)
    assert not outbox.records() and not done.is_set()
    init, peak = spawn_init(outbox, *flags), 0.0
    while not init.ended():
        with contextlib.suppress(OSError, TypeError, ValueError):
            peak = max(peak, memory_mib(init.child.pid, "VmHWM"))
        time.sleep(0.02)
    expect(init.output(), init.child.returncode, 0)
    return init.output(), peak


def check_killed_init(case, programs, rows):
    outbox, done, case.patience = Outbox(case, programs), threading.Event(), 300
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}, filler text DEFAULT repeat('x', 200)); {PUBLISH}")
    outbox.add(rows)
    with ThreadPoolExecutor(WRITERS) as threads:
        writers = [threads.submit(write, outbox, f"w{number}", done) for number in range(WRITERS)]
        try:
            output, peak = kill_at_each_step(outbox, done)
            relay = outbox.start()
            case.wait("the stream", lambda: relay.lines("relaying"))
        finally:
            done.set()
    written = [it.result() for it in writers]
    total = rows + sum(map(len, written))
    values = case.wait("all rows", lambda: len(it := outbox.values()) >= total and it)
    assert len(values) == total == outbox.sql("SELECT count(*) FROM outbox") and values[:rows] == outbox.sent
    for number, own in enumerate(written):
        expect(f"the rows of w{number}", [it for it in values[rows:] if it.startswith(f'"w{number} ')], own)
    assert outbox.sql("SELECT count(*) FROM pg_replication_slots") == 1
    return output, peak


@standard
def test_init_is_killed_at_each_step_beside_writers(case, programs):
    output, _ = check_killed_init(case, programs, 60_000)
    assert re.search(r"sending \d+ rows of public.outbox", output)


@mark.stage(
    "relay-existing",
    rows=(1_000_000, 1_000_000),
    shows="init --existing send is killed at each step beside eight writers, and sends a million rows once, in 50 MiB.",
)
@mark.full
@mark.alone
def test_a_million_rows_are_sent_once_in_little_memory_and_with_progress(case, programs, size):
    output, peak = check_killed_init(case, programs, size.rows)
    say(f"{re.findall(r'sent .* rows in .*', output)[-1:]}, with at most {peak:.0f} MiB")
    assert 0 < peak < 50 and re.search(r"sent \d+ of \d+ rows", output)
