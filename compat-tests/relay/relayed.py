"""An outbox table in PostgreSQL, a cluster, and `katomic relay` between them."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, Message, TopicPartition
from harness import HOST, Case, Cluster, Process, attempt, expect, run, until
from postgres import ROLE, Server

NEWEST = "postgresql=18.6"
TOPIC = "outbox.event.order"
DEAD_LETTERS = "katomic-relay-orders-dead-letters"
# Debezium's table, which the defaults are for.
COLUMNS = "id uuid DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order', aggregateid text, payload jsonb"
PUBLISH = "CREATE PUBLICATION orders FOR TABLE outbox WITH (publish = 'insert')"


def newest_programs(case: Case) -> Path:
    """The server's user cannot enter the cache, and conda's programs work only where they were installed."""
    folder = Path(tempfile.mkdtemp(prefix="katomic-postgres-programs."))
    case.callback(shutil.rmtree, folder)
    folder.chmod(0o755)
    run("micromamba", "create", "-q", "-y", "--override-channels", "-c", "conda-forge", NEWEST, "-p", folder / "conda")
    return folder / "conda/bin"


class Outbox:
    """`sent` has the values of the committed rows, in that order. By default, a topic has one partition."""

    def __init__(self, case: Case, folder: Path | None = None, nodes: int = 1, settings: Sequence[str] = ()) -> None:
        self.case, self.cluster = case, Cluster(case, nodes, settings).start()
        self.server = Server(case, case.ports()[0], folder).start()
        self.variables = self.server.variables() | {"KATOMIC_BOOTSTRAP": self.cluster.bootstrap}
        self.client: dict[str, Any] = {"bootstrap.servers": self.cluster.bootstrap, "log_level": 0}
        self.database = "postgres"
        self.sent: list[str] = []
        self.numbered = self.starts = 0

    def create(self, columns: str = COLUMNS, rest: str = "") -> Outbox:
        self.sql(f"CREATE TABLE outbox ({columns}) {rest}; {PUBLISH}")
        self.init()
        return self

    def add_standby(self, *settings: str) -> Server:
        """Returns a standby that follows the server. The relay gets both addresses."""
        primary = self.server
        self.sql("SELECT pg_create_physical_replication_slot('standby')")
        standby = Server(self.case, self.case.ports()[0], primary.folder, primary)
        source = f"host={HOST} port={primary.port} user={ROLE} dbname=postgres application_name=standby"
        standby.configure(f"primary_conninfo = '{source}'", "primary_slot_name = standby", *settings)
        (standby.data / "standby.signal").touch()
        self.variables |= {"PGHOST": f"{HOST},{HOST}", "PGPORT": f"{standby.port},{primary.port}"}
        return standby.start()

    def connect(self, autocommit: bool = False) -> psycopg.Connection[Any]:
        def connection() -> psycopg.Connection[Any]:
            address = f"host={HOST} port={self.server.port} user={ROLE} dbname={self.database} client_encoding=UTF8"
            return psycopg.connect(address, autocommit=autocommit)

        return until("PostgreSQL", connection, ignore=(psycopg.OperationalError,))

    def sql(self, statement: str) -> Any:
        """Returns the first value of the result."""
        with self.connect(autocommit=True) as database:
            cursor = database.execute(statement.encode())
            return (cursor.fetchone() or [None])[0] if cursor.description else None

    def insert(self, database: psycopg.Connection[Any], count: int = 1, table: str = "outbox") -> list[str]:
        first, self.numbered = self.numbered, self.numbered + count
        rows = f"SELECT n % 7, to_jsonb(n) FROM generate_series({first}, {self.numbered - 1}) n"
        database.execute(f"INSERT INTO {table} (aggregateid, payload) {rows}".encode())
        return [str(number) for number in range(first, self.numbered)]

    def add(self, count: int = 3, table: str = "outbox") -> None:
        with self.connect() as database:
            self.sent += self.insert(database, count, table)

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        return attempt(self.case.binary, "relay", *words, env=os.environ | self.variables, seconds=120)

    def init(self, *flags: str) -> str:
        done = self.command("init", "orders", *flags)
        expect(done.stderr, done.returncode, 0)
        return done.stdout

    def refusal(self, *words: str) -> str:
        """Returns the one message of a command that fails."""
        done = self.command(*words)
        assert done.returncode == 1 and done.stderr.count("katomic: ") == 1 and "s3cret" not in done.stderr, done
        return done.stderr

    def status(self) -> dict[str, Any]:
        done = self.command("status", "orders", "--json")
        status: dict[str, Any] = json.loads(done.stdout)
        expect("the exit code", done.returncode, int(status["state"] != "running"))
        return status

    def await_state(self, state: str) -> dict[str, Any]:
        return self.case.wait(f"the state {state}", lambda: it if (it := self.status())["state"] == state else {}, 0.2)

    def set(self, setting: str, value: str) -> None:
        self.sql(f"ALTER SYSTEM SET {setting} = '{value}'")
        self.sql("SELECT pg_reload_conf()")
        self.case.wait(f"the new {setting}", lambda: self.sql(f"SHOW {setting}") == value, 0.05)

    def start(self, *flags: str) -> Process:
        self.starts += 1
        command = self.case.binary, "relay", "run", "orders", *flags
        relay = self.case.spawn(f"relay-{self.starts}", command, env=os.environ | self.variables)
        self.case.checks.append(relay.check_running)
        return relay

    def end(self, relay: Process, gently: bool = True) -> None:
        """Also waits until PostgreSQL has released the slot."""
        relay.check_running()
        self.case.checks.remove(relay.check_running)
        expect("the exit code after SIGTERM", relay.stop(5), 0) if gently else relay.kill()
        self.await_free_slot()

    def await_free_slot(self) -> None:
        in_use = "SELECT active FROM pg_replication_slots WHERE slot_name = 'orders'"
        self.case.wait("a free slot", lambda: not self.sql(in_use), 0.05)

    def last_words(self, relay: Process, cause: str) -> str:
        """Waits for a stop with this cause, and returns its message."""
        self.case.checks.remove(relay.check_running)
        self.case.wait(f"the relay to stop with `{cause}`", relay.ended, 0.05)
        message = relay.output().partition("stopped: ")[2]
        assert relay.child.returncode == 1 and cause in message, relay.output()
        self.await_free_slot()
        return message

    def row_versions(self) -> dict[str, Any]:
        """Returns something that each write to a table of the user changes."""
        tables = self.sql("SELECT array_agg(relid::regclass::text) FROM pg_stat_user_tables") or []
        return {it: self.sql(f"SELECT sum(hashtext(concat(xmin, xmax, ctid))) FROM {it}") for it in tables}

    def go_on_as(self, message: str, *flags: str, containing: str = "") -> str:
        """Runs the `init` that a message has printed, and returns its output. It must write to no table."""
        (command,) = [it for it in re.findall(r"`katomic relay init orders( [^`]+)?`", message) if containing in it]
        before, output = self.row_versions(), self.init(*command.split(), *flags)
        expect("the tables", self.row_versions(), before)
        return output

    def run_printed(self, message: str, containing: str) -> None:
        """Runs the statements with this text that a message has printed. They must write no row."""
        statements = [it for it in re.findall(r"^ +(\S.*;)$", message, re.MULTILINE) if containing in it]
        assert statements, message
        before = self.row_versions()
        self.sql("".join(statements))
        expect("the tables", self.row_versions(), before)

    def records(self, topic: str = TOPIC) -> list[Message]:
        found: list[Message] = []
        settings = {"group.id": "check", "enable.partition.eof": True, "enable.auto.commit": False}
        with Consumer({**self.client, **settings, "fetch.wait.max.ms": 10}) as consumer:
            known = consumer.list_topics(timeout=60).topics.get(topic)
            unread: set[int | None] = set(numbers := known.partitions if known else {})
            consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in numbers])
            while unread:
                record = consumer.poll(60)
                assert record is not None, f"{topic} could not be read to its end"
                if (error := record.error()) is None:
                    found.append(record)
                elif error.name() == "_PARTITION_EOF":
                    unread.discard(record.partition())
        return found

    def values(self, topic: str = TOPIC) -> list[str]:
        return [(record.value() or b"").decode() for record in self.records(topic)]

    def check_exact(self, table: str = "outbox") -> None:
        """Adds a last row, and compares the topic with the committed rows once that has arrived."""
        self.add(1, table)
        self.case.wait("the last row", lambda: self.sent[-1] in self.values()[-1:])
        expect("the records", self.values(), self.sent)

    def counted_dead_letters(self) -> float:
        return self.cluster.leader().metric("katomic_relay_dead_letters_total{.*}")

    def slot(self) -> str:
        return str(self.sql("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'orders'"))

    def await_confirmation(self) -> None:
        """Waits until the slot has passed all that is committed now."""
        passed = f"SELECT confirmed_flush_lsn >= '{self.sql('SELECT pg_current_wal_lsn()')}' FROM pg_replication_slots"
        self.case.wait("the slot to advance", lambda: self.sql(f"{passed} WHERE slot_name = 'orders'"), 0.5)
