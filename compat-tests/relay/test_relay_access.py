"""How `katomic relay` logs in on both sides, and what it says when it cannot start."""

import shutil
import signal
from pathlib import Path
from urllib.parse import quote

from harness import HOST, run
from harness.certificates import issue
from pytest import mark
from relayed import COLUMNS, DEAD_LETTERS, PUBLISH, Outbox

pytestmark = [mark.stage("relay"), mark.extended, mark.needs("postgresql", "openssl")]
PASSWORD = "s3cret/ü@:#"


def restart(server, *settings):
    server.configure(*settings)
    server.stop(signal.SIGINT)
    server.start()


def with_tls(server, name):
    for end in "pem", "key":
        shutil.copy(f"{name}.{end}", server.data / f"server.{end}")
        shutil.chown(server.data / f"server.{end}", server.data.owner())
    restart(server, "ssl = on", "ssl_cert_file = 'server.pem'")


@mark.parametrize("method", ["scram-sha-256", "md5", "password"])
def test_a_user_with_only_the_right_to_replicate_logs_in_over_tls(case, programs, method):
    outbox = Outbox(case, programs)
    encryption = "md5" if method == "md5" else "scram-sha-256"
    outbox.sql(f"SET password_encryption = '{encryption}'; CREATE ROLE relay LOGIN PASSWORD '{PASSWORD}'")
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    (outbox.server.data / "pg_hba.conf").write_text(f"host all outbox all trust\nhostssl all relay all {method}\n")
    issue(Path(), "server", "/CN=server")
    with_tls(outbox.server, "server")
    url = f"postgresql://relay:{quote(PASSWORD, safe='')}@{HOST}:{outbox.server.port}/postgres"
    outbox.variables["KATOMIC_POSTGRES"] = f"{url}?sslmode=verify-full&sslrootcert=ca.pem"
    assert "ALTER ROLE NAME REPLICATION" in outbox.refusal("init", "orders")
    outbox.sql("ALTER ROLE relay REPLICATION")
    assert "authentication failed" in outbox.refusal("run", "orders", "--postgres", url.replace("%40", "x"))
    assert "pg_hba.conf" in outbox.refusal("run", "orders", "--postgres", f"{url}?sslmode=disable")
    assert "s3cret" not in outbox.command("run", "--help").stdout
    outbox.init()
    relay = outbox.start()
    outbox.check_exact()
    assert "s3cret" not in relay.output()


def test_sslmode_decides_what_is_verified(case):
    outbox = Outbox(case).create()

    def works(mode, root=""):
        outbox.variables |= {"PGSSLMODE": mode, "PGSSLROOTCERT": root}
        done = outbox.command("init", "orders")
        assert done.returncode == 0 or "TLS" in done.stderr, done
        return done.returncode == 0

    assert works("prefer") and not works("require")
    issue(Path(), "elsewhere", "/CN=server", "subjectAltName=DNS:elsewhere.example")
    run("openssl", "req", "-new", "-x509", "-nodes", "-subj", "/CN=server", "-keyout", "own.key", "-out", "own.pem")
    with_tls(outbox.server, "elsewhere")
    assert works("require") and works("verify-ca", "ca.pem") and not works("verify-full", "ca.pem")
    assert not works("require", "own.pem") and not works("verify-full")
    hosts = outbox.server.data / "pg_hba.conf"
    trusting = hosts.read_text()
    hosts.write_text("hostssl all all all cert\n")
    shutil.copy("ca.pem", outbox.server.data)
    restart(outbox.server, "ssl_ca_file = 'ca.pem'")
    issue(Path(), "client", "/CN=outbox")
    assert "certificate" in outbox.refusal("init", "orders", "--postgres=postgresql://?sslmode=require")
    outbox.variables |= {"PGSSLCERT": "client.pem", "PGSSLKEY": "client.key"}
    assert works("require")
    hosts.write_text(trusting)
    with_tls(outbox.server, "own")
    assert works("verify-ca", "own.pem") and not works("verify-ca", "ca.pem")
    outbox.variables["PGHOST"] = str(outbox.server.data)
    assert works("verify-full", "ca.pem"), "a socket has no TLS"


def test_katomics_login_tls_and_acls(case):
    outbox = Outbox(case)
    (node,), id_ = outbox.cluster.nodes, "katomic-relay-orders"
    node.cli("user", "create", "relay", "-p", PASSWORD)
    node.stop()
    issue(Path(), "node", "/CN=node")
    secured = f"{HOST}:{case.ports()[0]}"
    node.listeners = f"open://{node.kafka},secured://{secured}"
    node.settings += ["listener.security.protocol.map=open:PLAINTEXT,secured:SASL_SSL", "super.users=User:ANONYMOUS"]
    node.settings += [f"ssl.keystore.location={case.home}/node-with-key.pem"]
    node.settings += ["authorizer.class.name=StandardAuthorizer"]
    node.start()
    outbox.variables |= {"KATOMIC_BOOTSTRAP": secured, "KATOMIC_TLS_CA": "ca.pem", "KATOMIC_USER": "relay"}
    outbox.sql(f"CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    outbox.variables["KATOMIC_PASSWORD"] = "s3cret, but wrong"
    assert "login refused" in outbox.refusal("run", "orders")
    outbox.variables["KATOMIC_PASSWORD"] = PASSWORD

    def allow(rights):
        node.cli("acl", "create", "--allow-principal", "relay", *rights.split())

    for needed, rights in (
        ("Create on the topic katomic-relay", "--operation create,read --topic katomic-relay"),
        (f"Read on the group {id_}", f"--operation read --group {id_}"),
        (f"Write on the transactional id {id_}", f"--operation write --transactional-id {id_}"),
    ):
        assert needed in outbox.refusal("init", "orders") and outbox.slot() == "None"
        allow(rights)
    outbox.init()
    outbox.add()
    relay = outbox.start()
    case.wait("the missing right", lambda: relay.lines("on the topic outbox.event.order"))
    allow("--operation create,write --topic outbox.event. --resource-pattern-type prefixed")
    outbox.check_exact()
    outbox.sql("INSERT INTO outbox (aggregatetype) VALUES (NULL)")
    message = outbox.last_words(relay, "has NULL")
    assert f"Create on the topic {DEAD_LETTERS}" in outbox.refusal("init", "orders", "--set-aside", "now")
    allow(f"--operation create,write --topic {DEAD_LETTERS}")
    outbox.go_on_as(message)
    outbox.start()
    outbox.check_exact()


def test_each_mistake_of_a_first_start_gets_one_message_with_its_remedy(case, programs):
    outbox = Outbox(case, programs)
    outbox.sql("CREATE TABLE outbox (id int, body text)")
    restart(outbox.server, "wal_level = replica")
    assert "ALTER SYSTEM SET wal_level = logical" in outbox.refusal("init", "orders")
    restart(outbox.server, "wal_level = logical")
    assert PUBLISH in outbox.refusal("init", "orders")
    outbox.sql("CREATE PUBLICATION orders FOR ALL TABLES")
    assert "exactly one table" in outbox.refusal("init", "orders")
    outbox.sql(f"DROP PUBLICATION orders; {PUBLISH}")
    assert "Run `katomic relay init orders` first" in outbox.refusal("run", "orders")
    assert "lower-case" in outbox.command("init", "x'; DROP TABLE outbox").stderr
    outbox.init()
    message = outbox.last_words(outbox.start(), "no published column aggregatetype (for --topic)")
    assert "payload (for --value)" in message and "The table has: id, body" in message
    for lsn in "0/1", "FF/0":
        assert "Give an LSN from" in outbox.refusal("init", "orders", "--at", lsn)
    relay = outbox.start("--topic=a", "--key=", "--value=body")
    case.wait("the stream", lambda: relay.lines("relaying"))
    assert "Stop the relay first" in outbox.refusal("init", "orders", "--at", "slot")
    outbox.sql("CREATE DATABASE other")
    outbox.variables["PGDATABASE"] = "other"
    for verb in "init", "run":
        assert "belongs to another database" in outbox.refusal(verb, "orders")


@mark.needs("pgbouncer")
def test_a_pooler_gets_one_message_with_its_remedy(case):
    outbox, (port,) = Outbox(case).create(), case.ports()
    folder = outbox.server.data
    (folder / "users").write_text('"outbox" ""\n')
    settings = f"listen_addr = {HOST}\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = users"
    databases = f"* = host={HOST} port={outbox.server.port}"
    (folder / "pooler.ini").write_text(f"[databases]\n{databases}\n[pgbouncer]\n{settings}\n")
    pooler = case.spawn("pgbouncer", ["pgbouncer", "pooler.ini"], cwd=folder, user=outbox.server.user)
    case.wait("PgBouncer", lambda: pooler.lines("process up"))
    outbox.variables["PGPORT"] = str(port)
    assert "not through a pooler" in outbox.refusal("run", "orders")


def test_changed_passwords_are_read_from_their_files_without_a_restart(case):
    outbox, files = Outbox(case), {"KATOMIC_PASSWORD_FILE": "ours", "KATOMIC_POSTGRES_PASSWORD_FILE": "theirs"}
    (node,), secured = outbox.cluster.nodes, f"{HOST}:{case.ports()[0]}"
    outbox.sql(f"CREATE ROLE relay LOGIN REPLICATION; CREATE TABLE outbox ({COLUMNS}); {PUBLISH}")
    (outbox.server.data / "pg_hba.conf").write_text("host all outbox all trust\nhost all relay all scram-sha-256\n")
    node.cli("user", "create", "relay", "-p", "unused")

    def change_to(password):
        for name in files.values():
            Path(name).write_text(f"{password}\n")
        outbox.sql(f"ALTER ROLE relay PASSWORD '{password}'")
        node.cli("user", "update", "relay", "--new-password", password)
        node.stop()
        node.start()
        restart(outbox.server)

    node.listeners = f"open://{node.kafka},secured://{secured}"
    node.settings += ["listener.security.protocol.map=open:PLAINTEXT,secured:SASL_PLAINTEXT"]
    outbox.variables |= files | {"KATOMIC_BOOTSTRAP": secured, "KATOMIC_USER": "relay", "PGUSER": "relay"}
    change_to("first")
    outbox.init()
    outbox.start()
    outbox.check_exact()
    change_to("second")
    outbox.check_exact()
