"""A PostgreSQL server for one case, by default from Debian's package, on loopback."""

import os
import pathlib
import shutil
import signal
import tempfile
from typing import Self

import psycopg2
from harness import HOST, Case, Process, attempt, run
from psycopg2.extensions import connection

ROLE = "outbox"


def programs() -> pathlib.Path:
    installed = list(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return max(installed, key=lambda initdb: float(initdb.parent.parent.name)).parent


class Server:
    """A server with logical decoding. It is a copy of `primary`, or else new. `folder` has its programs."""

    process: Process

    def __init__(self, case: Case, port: int, folder: pathlib.Path | None = None, primary: Self | None = None) -> None:
        self.case, self.port, self.folder = case, port, folder or programs()
        # PostgreSQL refuses to run as root, and another user cannot enter the case's folder.
        self.user = "postgres" if os.geteuid() == 0 else None
        self.data = pathlib.Path(tempfile.mkdtemp(prefix="katomic-apps-postgres."))
        case.callback(shutil.rmtree, self.data)
        if self.user:
            shutil.chown(self.data, self.user)
        if primary:
            self.run("pg_basebackup", "--no-sync", "-cfast", f"-h{HOST}", f"-p{primary.port}", f"-U{ROLE}", "-D.")
        else:
            self.run("initdb", "--no-sync", "--auth=trust", "--no-locale", "--encoding=UTF8", f"--username={ROLE}", ".")
            self.configure("wal_level = logical")
        self.is_up = False
        case.callback(lambda: self.stop() if self.is_up else None)
        case.checks.append(lambda: self.process.check_running() if self.is_up else None)

    def run(self, program: str, *words: object) -> str:
        return run(self.folder / program, *words, cwd=self.data, user=self.user)

    def variables(self) -> dict[str, str]:
        return {"PGHOST": HOST, "PGPORT": str(self.port), "PGUSER": ROLE, "PGDATABASE": "postgres"}

    def configure(self, *lines: str) -> None:
        """They take effect at the next start."""
        with (self.data / "postgresql.conf").open("a") as file:
            file.writelines(f"{line}\n" for line in lines)

    def start(self) -> Self:
        command = [self.folder / "postgres", "-D", self.data, "-h", HOST, "-p", self.port, "-k", self.data]
        self.process, self.is_up = self.case.spawn("postgres", command, cwd=self.data, user=self.user), True
        ready = self.folder / "pg_isready", f"-h{HOST}", f"-p{self.port}", f"-U{ROLE}", "-dpostgres"
        self.case.wait("PostgreSQL to start", lambda: attempt(*ready).returncode == 0, 0.05)
        return self

    def stop(self, how: signal.Signals = signal.SIGQUIT) -> None:
        """SIGQUIT is a crash, but ends the backends and frees the shared memory, which SIGKILL would leave behind."""
        self.is_up = False
        self.process.child.send_signal(how)
        self.process.child.wait(60)


def start_postgres(case: Case, port: int) -> connection:
    """Starts a server, and returns a connection in autocommit mode."""
    Server(case, port).start()
    database = psycopg2.connect(host=HOST, port=port, user=ROLE, dbname="postgres")
    case.callback(database.close)
    database.autocommit = True
    return database
