"""Debezium's outbox router on Kafka Connect with exactly-once delivery: the task may not fail."""

import json
import time
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any

from application import Application, java
from harness import HOST, LOCAL, Case, Failure, Process
from postgres import ROLE, start_postgres
from records import KEYS

CREATE = """CREATE TABLE outbox (
    id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload text)"""
INSERT = "INSERT INTO outbox SELECT gen_random_uuid(), 'order', mod(n, %s), 'changed', n FROM generate_series(%s, %s) n"
STREAMING = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
CONNECTOR = {
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "exactly.once.support": "required",
    "plugin.name": "pgoutput",
    "database.hostname": HOST,
    "database.user": ROLE,
    "database.password": "unused",
    "database.dbname": "postgres",
    "table.include.list": "public.outbox",
    "topic.prefix": "db",
    "transforms": "outbox",
    "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
}


class Connect:
    """A worker of Kafka Connect, for one connector. `jvm` has further options."""

    def __init__(self, case: Case, bootstrap: str, nodes: int, jvm: Sequence[str] = ()) -> None:
        self.case, (self.port,) = case, case.ports()
        worker: dict[str, object] = {
            "bootstrap.servers": bootstrap,
            "group.id": "connect",
            "listeners": f"http://{HOST}:{self.port}",
            "exactly.once.source.support": "enabled",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            # Starts without scanning every jar.
            "plugin.discovery": "service_load",
        }
        for store in ("config", "offset", "status"):
            worker[f"{store}.storage.topic"] = f"connect-{store}"
            worker[f"{store}.storage.replication.factor"] = nodes
        (case.home / "worker.properties").write_text("".join(f"{key}={value}\n" for key, value in worker.items()))
        main = "org.apache.kafka.connect.cli.ConnectDistributed"
        self.process = case.spawn("connect", [*java(case, "debezium"), *jvm, main, "worker.properties"])

    def rest(self, method: str, path: str, body: object = None) -> Any:
        """Connect's answer, or None if it has none yet."""
        url = f"http://{HOST}:{self.port}/connectors/outbox/{path}"
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
        try:
            with LOCAL.open(request, timeout=30) as response:
                return json.loads(response.read() or "true")
        except OSError:
            return None

    def route(self, database_port: int, more: dict[str, object] | None = None) -> None:
        config = {**CONNECTOR, "database.port": database_port, **(more or {})}
        self.case.wait("Connect to accept the connector", lambda: self.rest("PUT", "config", config))


class Debezium(Application):
    outputs = ("outbox.event.order",)
    next_status = 0.0

    def start(self) -> Process:
        (self.database_port,) = self.case.ports()
        self.database = start_postgres(self.case, self.database_port)
        self.sql(CREATE)
        self.connect = Connect(self.case, self.cluster.bootstrap, self.plan.nodes)
        return self.connect.process

    def sql(self, statement: str, *parameters: int) -> int:
        """Returns the number of rows."""
        with self.database.cursor() as cursor:
            cursor.execute(statement, parameters)
            return cursor.rowcount

    def open_input(self) -> Callable[[range], None]:
        self.connect.route(self.database_port)
        self.case.wait("Debezium to read the write-ahead log", lambda: self.sql(STREAMING))
        return self.insert

    def insert(self, numbers: range) -> None:
        self.sql(INSERT, KEYS, numbers[0], numbers[-1])

    def restart_broker(self, number: int) -> None:
        """Every third restart, beginning with the second, meets an idle task."""
        if number % 3 == 2:
            self.feed.paused = True
            self.wait_until_caught_up()
        super().restart_broker(number)
        self.feed.paused = False

    def states(self) -> list[str]:
        """The states of the connector and its task. Raises Failure if one has failed."""
        status = self.connect.rest("GET", "status")
        parts = [status["connector"], *status["tasks"]] if status else []
        for part in parts:
            if part["state"] == "FAILED":
                causes = [line for line in part.get("trace", "").splitlines() if not line.startswith("\t")]
                raise Failure(f"the task or its connector FAILED: {' '.join(causes)}")
        return [part["state"] for part in parts]

    def check(self) -> None:
        # Connect leaves a failed task failed, so one look a second misses nothing.
        if time.monotonic() >= self.next_status:
            self.states()
            self.next_status = time.monotonic() + 1

    def finish(self) -> str:
        self.case.wait("the connector and its task to be RUNNING", lambda: self.states() == ["RUNNING", "RUNNING"])
        return f"{len(self.process.lines('Creating task outbox-0'))} starts of the task"
