"""A PostgreSQL server for one case, from Debian's package, on loopback."""

import os
import pathlib
import shutil
import signal
import tempfile

import psycopg2
from harness import HOST, Case, Failure, Process
from psycopg2.extensions import connection

ROLE = "outbox"


def programs() -> pathlib.Path:
    installed = list(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return max(installed, key=lambda initdb: float(initdb.parent.parent.name)).parent


def start_postgres(case: Case, port: int) -> connection:
    """Starts a server with logical decoding, and returns a connection in autocommit mode."""
    folder = programs()
    # PostgreSQL refuses to run as root, and another user cannot enter the case's folder.
    user = "postgres" if os.geteuid() == 0 else None
    data = pathlib.Path(tempfile.mkdtemp(prefix="katomic-apps-postgres."))
    case.callback(shutil.rmtree, data)
    if user:
        shutil.chown(data, user)
    options = ["--no-sync", "--auth=trust", "--no-locale", "--encoding=UTF8", f"--username={ROLE}"]
    initdb = case.spawn("initdb", [folder / "initdb", *options, data], cwd=data, user=user)
    case.wait("initdb", initdb.ended)
    if initdb.child.returncode != 0:
        raise Failure(f"initdb failed: {initdb.output()}")
    command = [folder / "postgres", "-D", data, "-h", HOST, "-p", port, "-k", "", "-c", "wal_level=logical"]
    server = case.spawn("postgres", command, cwd=data, user=user)
    case.callback(shut_down, server)
    case.checks.append(server.check_running)
    case.wait("PostgreSQL to start", lambda: server.lines("ready to accept connections"))
    database = psycopg2.connect(host=HOST, port=port, user=ROLE, dbname="postgres")
    case.callback(database.close)
    database.autocommit = True
    return database


def shut_down(server: Process) -> None:
    """SIGQUIT ends the backends and frees the shared memory, which SIGKILL would leave behind."""
    server.child.send_signal(signal.SIGQUIT)
    server.child.wait()
