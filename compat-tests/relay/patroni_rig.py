"""Three members of a real Patroni cluster with one etcd, on loopback, and an outbox table in it."""

import contextlib
import json
import os
import shutil
import signal
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from harness import HOST, Case, Cluster, Process, run, tools, until
from postgres import ROLE, programs
from relayed import Outbox

ETCD, PYTHON = "etcd=3.4.16", "python=3.15"
SCOPE, REPLICATOR = "shop", "replicator"
# The least that Patroni accepts for `ttl`, which is how long a failover takes.
TIMING = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9}
# PostgreSQL refuses to run as root, and Patroni must be the owner of its files.
USER = "postgres" if os.geteuid() == 0 else None


@contextlib.contextmanager
def installed() -> Iterator[Path]:
    """Yields the folder with `patroni` and `patronictl`. Their user may have no way to the cache or our Python."""
    with tempfile.TemporaryDirectory(prefix="katomic-patroni-programs.") as name:
        Path(name).chmod(0o755)
        prefix, pins = Path(name, "conda"), Path(__file__).with_name("patroni-requirements.txt")
        run("micromamba", "create", "-q", "-y", "--override-channels", "-c", "conda-forge", PYTHON, "pip", "-p", prefix)
        run(prefix / "bin/python", "-m", "pip", "install", "-q", "-r", pins)
        yield prefix / "bin"


def processes() -> dict[int, int]:
    """Returns the parent of each process that has not ended."""
    parents = {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, parent, *_ = file.read_text().rpartition(")")[2].split()
            if state not in "ZX":
                parents[int(file.parent.name)] = int(parent)
    return parents


class Member:
    """A Patroni and its PostgreSQL."""

    process: Process

    def __init__(self, patroni: Patroni, name: str) -> None:
        self.patroni, self.name, self.is_up = patroni, name, False
        self.port, self.api = patroni.case.ports(2)
        self.data, self.file = patroni.home / name, patroni.home / f"{name}.yaml"
        self.file.write_text(json.dumps(self.settings()))
        # The case would end only Patroni, which starts PostgreSQL in a session of its own.
        patroni.case.callback(lambda: self.kill(signal.SIGQUIT) if self.is_up else None)
        patroni.case.checks.append(lambda: self.process.check_running() if self.is_up else None)

    def settings(self) -> dict[str, Any]:
        """Only what a member needs to run here. Nothing in it concerns replication or slots."""
        api, address = f"{HOST}:{self.api}", f"{HOST}:{self.port}"
        return {
            "scope": SCOPE,
            "name": self.name,
            "etcd3": {"host": self.patroni.etcd},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": TIMING, "initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(self.patroni.postgres),
                "data_dir": str(self.data),
                "pgpass": f"{self.data}.pgpass",
                "authentication": {"superuser": {"username": ROLE}, "replication": {"username": REPLICATOR}},
                "pg_hba": [f"host {database} all {HOST}/32 trust" for database in ("all", "replication")],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                # With `mmap`, a kill leaves no files in /dev/shm.
                "parameters": {"unix_socket_directories": str(self.patroni.home), "dynamic_shared_memory_type": "mmap"},
            },
        }

    def start(self) -> None:
        command = self.patroni.programs / "patroni", self.file
        self.process = self.patroni.case.spawn(self.name, command, cwd=self.patroni.home, user=USER)
        self.is_up = True

    def freeze_replication(self) -> None:
        """Stops the processes that send the log to the standbys. That of the relay goes on."""
        with psycopg.connect(host=HOST, port=self.port, user=ROLE, dbname="postgres") as database:
            senders = database.execute("SELECT pid FROM pg_stat_replication WHERE usename = %s", [REPLICATOR])
            for (pid,) in senders:
                os.kill(pid, signal.SIGSTOP)

    def kill(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Ends Patroni first, so that it cannot react."""
        self.is_up = False
        self.process.kill()
        try:
            server = int((self.data / "postmaster.pid").read_text().split()[0])
        except FileNotFoundError:
            return
        family = [server, *(pid for pid, parent in processes().items() if parent == server)]
        for pid in family:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, how)
        until(f"PostgreSQL of {self.name} to end", lambda: processes().keys().isdisjoint(family))


class Patroni:
    """A cluster with Patroni's defaults, apart from TIMING. `postgres` is the folder of PostgreSQL's programs."""

    def __init__(self, case: Case, folder: Path, postgres: Path | None) -> None:
        self.case, self.programs, self.postgres = case, folder, postgres or programs()
        self.home = Path(tempfile.mkdtemp(prefix="katomic-patroni."))
        case.callback(shutil.rmtree, self.home)
        if USER:
            shutil.chown(self.home, USER)
        self.etcd = self.start_etcd()
        self.members = {name: Member(self, name) for name in ("db-1", "db-2", "db-3")}
        for member in self.members.values():
            member.start()
        self.await_health()

    def start_etcd(self) -> str:
        clients, peers = (f"http://{HOST}:{port}" for port in self.case.ports(2))
        flags = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", f"--listen-peer-urls={peers}"]
        flags += [f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}"]
        etcd = self.case.spawn("etcd", [tools.conda(ETCD) / "etcd", *flags])
        self.case.checks.append(etcd.check_running)
        self.case.wait("etcd to start", lambda: etcd.lines("ready to serve client requests"))
        return clients.removeprefix("http://")

    def ctl(self, command: str, *words: str, stdin: str = "") -> str:
        file = self.members["db-1"].file
        return run(self.programs / "patronictl", "-c", file, command, SCOPE, *words, stdin=stdin, seconds=300)

    def rows(self) -> list[dict[str, Any]]:
        """Returns what `patronictl list` shows, without the cost of starting it."""
        member = next(it for it in self.members.values() if it.is_up)
        try:
            with urllib.request.urlopen(f"http://{HOST}:{member.api}/cluster", timeout=30) as answer:
                return json.load(answer)["members"]
        except OSError:
            return []

    def having(self, role: str) -> Member | None:
        found = (it["name"] for it in self.rows() if it["role"] == role and it["state"] in ("running", "streaming"))
        return self.members.get(next(found, ""))

    def await_role(self, role: str) -> Member:
        return self.case.wait(f"a {role}", lambda: self.having(role), 0.5)

    def is_healthy(self) -> bool:
        """One member leads, and the others stream on its timeline."""
        rows = self.rows()
        states, timelines = sorted(it["state"] for it in rows), {it.get("timeline") for it in rows}
        return states == ["running", "streaming", "streaming"] and len(timelines) == 1

    def await_health(self) -> None:
        self.case.wait("a healthy cluster", self.is_healthy, 0.5)

    def configure(self, yaml: str) -> None:
        self.ctl("edit-config", "--apply", "-", "--force", stdin=yaml)

    def restart(self) -> None:
        """Restarts the members once all of them know that a setting needs it."""
        self.case.wait("pending restarts", lambda: sum("pending_restart" in it for it in self.rows()) == 3, 0.5)
        self.ctl("restart", "--force")
        self.case.wait("the restarts", lambda: self.is_healthy() and "pending_restart" not in str(self.rows()), 0.5)

    def await_successor(self, old: Member) -> Member:
        return self.case.wait("a new leader", lambda: it if (it := self.having("leader")) != old else None, 0.5)

    def switch_over(self, to: Member) -> None:
        old = self.await_role("leader")
        said = self.ctl("switchover", "--leader", old.name, "--candidate", to.name, "--force")
        assert "Switchover failed" not in said, said
        self.await_successor(old)

    def fail_over(self, cut_off: bool) -> None:
        """On loopback, a standby lacks nothing. With `cut_off`, it lacks the primary's last two seconds."""
        old = self.await_role("leader")
        if cut_off:
            old.freeze_replication()
            time.sleep(2)
        old.kill()
        self.await_successor(old)
        old.start()


class PatroniOutbox(Outbox):
    """It has no `server`. The relay gets all members, and `connect` finds the primary."""

    def __init__(self, patroni: Patroni) -> None:
        self.case, self.cluster = patroni.case, Cluster(patroni.case, 1).start()
        self.hosts = ",".join(HOST for _ in patroni.members)
        self.ports = ",".join(str(member.port) for member in patroni.members.values())
        self.database, self.sent, self.numbered, self.starts = "postgres", [], 0, 0
        self.variables = {"PGHOST": self.hosts, "PGPORT": self.ports, "PGUSER": ROLE, "PGDATABASE": self.database}
        self.variables["KATOMIC_BOOTSTRAP"] = self.cluster.bootstrap
        self.client = {"bootstrap.servers": self.cluster.bootstrap, "log_level": 0}

    def connect(self, autocommit: bool = False) -> psycopg.Connection[Any]:
        def connection() -> psycopg.Connection[Any]:
            address = f"host={self.hosts} port={self.ports} user={ROLE} dbname={self.database}"
            return psycopg.connect(address, autocommit=autocommit, target_session_attrs="read-write")

        return until("a primary", connection, self.case.patience, 0.5, ignore=(psycopg.OperationalError,))

    def await_free_slot(self) -> None:
        """The members' physical slots stay active."""
        active = "SELECT bool_or(active) FROM pg_replication_slots WHERE slot_type = 'logical'"
        self.case.wait("a free slot", lambda: not self.sql(active))
