"""`katomic relay` connects wherever `psql` does, and refuses wherever it does.

A row of a table is `yes` or `no`, then variables, then a connection string. `yes/no` is a documented difference, with
psql's result first. A leading `18` marks a row that PostgreSQL 15 cannot run. What a row leaves out comes from PGHOST,
PGPORT, PGUSER and PGDATABASE.
"""

import getpass
import os
import re
import shutil
import socket
import time
from pathlib import Path
from urllib.parse import quote

from harness import HOST, attempt, run
from harness.certificates import EC, HOSTS, RSA
from pytest import mark
from relayed import Outbox

pytestmark = [mark.stage("relay"), mark.extended, mark.needs("postgresql", "openssl")]
PASSWORD = "s3cret/ü@:# '\\"
# Each role's name says how it gets in.
RULES = """local all all trust
host all by_scram all scram-sha-256
host all by_md5 all md5
host all by_text all password
hostssl all by_certificate all cert
hostssl all only_tls all trust
hostnossl all only_plain all trust
host all by_certificate,only_tls,only_plain all reject
host all all all trust
"""
AUTHORITY = "basicConstraints=critical,CA:TRUE"

STRINGS = r"""
yes postgresql://
yes postgres://outbox@{host}:{port}/postgres
yes postgresql://outbox@/postgres?host={host}&port={port}
yes postgresql://:@:/?
yes postgresql://{host}:{closed},{host}:{port}/postgres?target_session_attrs=read-write
yes postgresql://[::ffff:{host}]:{port}/postgres
yes postgresql://{escaped_socket}/postgres
yes postgresql://by_scram:{escaped}@{host}/postgres?connect_timeout=10&application_name=a%20b&
yes postgresql://?%75ser=by_scram&password={escaped}
no  postgresql://by_scram:s3cret@{host}/postgres
no  postgresql://?ssl=true
no  postgresql://?ssl=false
no  postgresql://?sslmode
no  postgresql://?options=-cjit=off
yes postgresql://?options=-cjit%3Doff
no  postgresql://?application_name=%zz
no  postgresql://?application_name=%00
no  postgresql://?pgbouncer=true
no  postgresql://[::1/postgres
no  postgresql://{host}:0/postgres
yes postgres
yes host={host} port={port} dbname=postgres user=outbox
yes host = '{host}'   port= {port} application_name='a \' b'user=outbox
yes user=by_scram password={quoted}
yes user=by_md5 password={quoted}
yes user=by_text password={quoted}
yes user=nobody user=outbox
yes user=''
no  user=by_scram
no  user=by_scram password='s3cret
no  user=by_scram password=my s3cret
no  user=by_scram password=my s3cret=x
no  user= password=s3cret
no  dbname=missing
no  HOST={host}
yes host={host},{host} port={closed},{port}
no  host={host} port={closed},{port}
yes host=db.example hostaddr={host}
yes PGHOST= PGHOSTADDR={host}
no  hostaddr=localhost
no  host=a,b hostaddr={host}
yes host={socket} sslmode=verify-full requirepeer={owner}
no  host={socket} requirepeer=nobody
yes requirepeer=nobody
yes keepalives=1 keepalives_idle=30 keepalives_interval=5 keepalives_count=3 tcp_user_timeout=9000
yes keepalives=0 fallback_application_name=x client_encoding=UTF8 sslcompression=0 krbsrvname=x gsslib=gssapi
no  keepalives_idle=soon
no  PGCONNECT_TIMEOUT=1s
yes target_session_attrs=primary
yes target_session_attrs=prefer-standby
no  target_session_attrs=standby
no  target_session_attrs=read-only
no  PGTARGETSESSIONATTRS=master
no  PGREQUIRESSL=1
yes PGREQUIRESSL=1 PGSSLMODE=prefer
no  requiressl=1
no  PGSSLMODE=
no  PGGSSENCMODE=require
yes gssencmode=disable sslmode=allow
no  user=only_tls sslmode=allow
no  user=by_scram password={quoted} channel_binding=require
yes PGSERVICEFILE=services PGUSER=nobody service=good
yes HOME=full PGSERVICE=good PGUSER=nobody
yes PGSYSCONFDIR=system service=good
no  PGSERVICEFILE=services service=good user=nobody
no  PGSERVICEFILE=services service=strict
no  PGSERVICEFILE=services service=broken
no  PGSERVICEFILE=services service=missing
yes HOME=full user=by_scram sslmode=disable
yes PGPASSFILE=passwords user=by_md5
no  PGPASSFILE=passwords user=by_text
no  PGPASSWORD=s3cret user=by_scram passfile=passwords
no  user=by_scram passfile=open-passwords
18 yes host={host},{host} port={closed},{port} load_balance_hosts=random
18 yes user=by_scram password={quoted} require_auth=scram-sha-256
18 yes user=by_md5 password={quoted} require_auth=!password,!none
18 yes require_auth=md5,none
18 no  PGREQUIREAUTH=scram-sha-256
18 no  user=by_text password={quoted} require_auth=!password
18 no  require_auth=none,!md5
18 no  require_auth=none,none
18 no  sslcertmode=require
18 no  sslnegotiation=direct
18 yes min_protocol_version=3.2 oauth_client_id=x gssdelegation=0
18 no  min_protocol_version=latest max_protocol_version=3.0
"""

# The server's certificate is `good`.
TLS = """
yes user=only_tls
yes user=only_tls sslmode=allow
yes user=only_plain sslmode=prefer
no  user=only_plain sslmode=require
no  user=only_tls sslmode=disable
yes postgresql://only_tls@?ssl=true
yes PGREQUIRESSL=1 user=only_tls
yes sslmode=verify-full sslrootcert=ca.pem
yes sslmode=verify-full sslrootcert=ca.pem host=LOCALHOST sslsni=0
no  sslmode=verify-full sslrootcert=ca.pem host=db.example hostaddr={host}
no  sslmode=verify-full sslrootcert=ca.pem host='' hostaddr={host}
yes sslmode=verify-ca sslrootcert=ca.pem host=db.example hostaddr={host}
no  sslmode=verify-ca
no  sslmode=verify-ca sslrootcert=missing.pem
no  sslmode=verify-ca sslrootcert=good.pem
no  sslmode=verify-ca sslrootcert=impostor.pem
no  sslmode=require sslrootcert=own.pem
yes sslmode=require sslrootcert=missing.pem
yes sslmode=prefer sslrootcert=own.pem
no  sslmode=prefer sslrootcert=own.pem user=only_tls
yes HOME=full sslmode=verify-full user=by_certificate
no  HOME=distrusting sslmode=require
no  HOME=revoking sslmode=require
no/yes SSL_CERT_FILE=ca.pem sslmode=verify-full
no  SSL_CERT_FILE=ca.pem HOME=distrusting sslmode=verify-full
yes postgresql://by_scram:{escaped}@{host}/postgres?sslmode=require&channel_binding=require
yes user=by_scram password={quoted} channel_binding=disable
no  user=by_scram password=s3cret channel_binding=require
no  PGCHANNELBINDING=require
no  PGCHANNELBINDING=require user=by_md5 password={quoted}
no  PGCHANNELBINDING=require user=by_text password={quoted}
no  PGCHANNELBINDING=yes
yes sslmode=require ssl_min_protocol_version=tlsv1.3
yes sslmode=require ssl_min_protocol_version=TLSv1 ssl_max_protocol_version=TLSv1.2
no  ssl_min_protocol_version=TLSv1.3 ssl_max_protocol_version=TLSv1.2
no  PGSSLMINPROTOCOLVERSION=1.3
yes sslmode=verify-ca sslrootcert=ca.pem sslcrl=empty.crl
yes sslmode=verify-ca sslrootcert=ca.pem sslcrl=missing.crl
no  sslmode=verify-ca sslrootcert=ca.pem sslcrl=revoked.crl
no  sslmode=verify-ca sslrootcert=ca.pem sslcrl=stale.crl
no  sslmode=verify-ca sslrootcert=ca.pem sslcrl=impostor.crl
yes/no sslmode=verify-ca sslrootcert=ca.pem sslcrl=passwords
yes sslmode=verify-ca sslrootcert=ca.pem sslcrldir=empty.crl.d
no  PGSSLCRLDIR=revoked.crl.d sslmode=require sslrootcert=ca.pem
no  sslmode=verify-ca sslrootcert=ca.pem sslcrldir=system
no  user=by_certificate
yes user=by_certificate sslcert=client.pem sslkey=client.key
yes user=by_certificate sslcert=client.pem sslkey=client.key ssl_max_protocol_version=TLSv1.2
yes user=by_certificate sslcert=client.pem sslkey=client.der
yes user=by_certificate sslcert=client.pem sslkey=locked.key sslpassword=s3cret
no  user=by_certificate sslcert=client.pem sslkey=locked.key sslpassword=s3cret2
yes/no user=by_certificate sslcert=client.pem sslkey=old.key sslpassword=s3cret
no  user=by_certificate sslcert=client.pem sslkey=open.key
no  user=by_certificate sslcert=client.pem sslkey=good.key
no  user=by_certificate sslcert=own.pem sslkey=own.key
no  sslmode=require sslcert=client.pem
yes sslmode=require sslcert=missing.pem
18 yes SSL_CERT_FILE=ca.pem sslrootcert=system
18 no  SSL_CERT_FILE=own.pem sslrootcert=system
18 no  SSL_CERT_FILE=ca.pem sslrootcert=system sslmode=require
18 yes sslmode=require sslnegotiation=direct
18 yes HOME=full sslcertmode=require
18 no  sslcertmode=require
18 no  HOME=full sslcertmode=disable user=by_certificate
"""

# The server allows only TLS 1.2 and the curve P-521.
OLD_TLS = """
yes sslmode=require user=by_scram password={quoted} channel_binding=require
no  sslmode=require ssl_min_protocol_version=TLSv1.3
yes sslmode=prefer ssl_min_protocol_version=TLSv1.3
"""

FULL = "sslmode=verify-full sslrootcert=ca.pem hostaddr={host}"
BOUND = "user=by_scram password={quoted} channel_binding=require"
REFUSED = f"yes sslmode=require\nno {FULL}"
# For each certificate of the server, with those that it sends along. Each row runs with TLS 1.2 and 1.3.
CERTIFICATES = {
    "version-1": f"yes user=only_tls\nyes {BOUND}\nyes {FULL} host=localhost\nno {FULL}",
    "own": """yes sslmode=verify-full sslrootcert=own.pem host=localhost
              no  sslmode=verify-full sslrootcert=own.pem
              no  sslmode=verify-ca sslrootcert=ca.pem""",
    "own-version-1": "yes sslmode=require\nyes sslmode=verify-full sslrootcert=own-version-1.pem",
    "below-version-1": "yes sslmode=verify-full sslrootcert=own-version-1.pem",
    "own-expired": "yes sslmode=require\nno sslmode=verify-ca sslrootcert=own-expired.pem",
    "below-expired": "no sslmode=verify-ca sslrootcert=own-expired.pem",
    "wildcard": f"""yes {FULL} host=a.db.example
                    no  {FULL} host=a.b.db.example
                    no  {FULL} host=db.example
                    no  {FULL} host=localhost""",
    "wildcard-in-name": f"yes {FULL} host=A.db.example\nyes {FULL}\nno {FULL} host=localhost",
    "address-in-name": f"yes {FULL}\nyes {BOUND}",
    "other-address": f"no {FULL}",
    "expired": REFUSED,
    "future": REFUSED,
    "for-clients": REFUSED,
    "for-signing": REFUSED,
    "critical": REFUSED,
    "pss": f"yes {FULL} {BOUND}",
    "p-521": f"yes {FULL} {BOUND}",
    "ed448": "yes/no sslmode=prefer",
    "ed25519 edwards": f"yes {FULL}\nno sslmode=require {BOUND}",
    "middle": f"yes {FULL} host=middle",
    "below-middle middle": f"""yes {FULL}
                               no  sslmode=verify-ca sslrootcert=middle.pem
                               no  {FULL} sslcrl=empty.crl""",
    "below-middle": f"no {FULL}\nyes sslmode=verify-full sslrootcert=both.pem",
    "below-good good": REFUSED,
    "below-client client": REFUSED,
    "too-deep lower middle": REFUSED,
    "inside limited": f"yes {FULL} host=a.db.example",
    "outside limited": REFUSED,
    "outside-in-name limited": f"no {FULL} host=a.other.example",
}


def openssl(line):
    return run("openssl", *line.split())


def sign(name, subject, *extensions, by="ca", key=EC, flags=""):
    """Writes NAME.pem and NAME.key. Without extensions, the certificate has version 1."""
    openssl(f"req -new -nodes -newkey {key} -keyout {name}.key -out request -subj /CN={subject}")
    Path("extensions").write_text("\n".join(extensions))
    signer = f"-selfsign -keyfile {name}.key" if by == name else f"-cert {by}.pem -keyfile {by}.key"
    flags += " -extfile extensions" if extensions else ""
    openssl(f"ca -config ca.conf -batch -notext -in request -out {name}.pem {signer} {flags}")


def write(path, text, mode=0o600):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    Path(path).chmod(mode)


def make_certificates():
    settings = "database=index\nnew_certs_dir=.\nserial=serial\nrand_serial=yes\ndefault_md=sha256\ndefault_days=2"
    write("ca.conf", f"[ca]\ndefault_ca=a\n[a]\n{settings}\ndefault_crl_days=2\npolicy=p\n[p]\nCN=supplied\n")
    write("index", "")
    write("index.attr", "unique_subject=no\n")
    past, usage = "-startdate 200101000000Z -enddate 210101000000Z", "keyUsage=keyCertSign,cRLSign"
    sign("ca", "ca", AUTHORITY, usage, key=RSA)
    sign("impostor", "ca", AUTHORITY, usage, by="impostor", key=RSA)
    sign("good", "good", HOSTS)
    sign("client", "by_certificate")
    sign("version-1", "localhost", key=RSA)
    assert "Version: 1" in openssl("x509 -in version-1.pem -text"), "this openssl makes no version 1"
    sign("own", "localhost", AUTHORITY, by="own")
    sign("own-version-1", HOST, by="own-version-1")
    sign("own-expired", HOST, AUTHORITY, by="own-expired", flags=past)
    sign("wildcard", "localhost", "subjectAltName=DNS:*.db.example")
    sign("wildcard-in-name", "*.db.example", f"subjectAltName=IP:{HOST}")
    sign("address-in-name", HOST, "subjectAltName=DNS:db.example", flags="-md sha384")
    sign("other-address", HOST, "subjectAltName=IP:127.0.0.2")
    sign("expired", HOST, HOSTS, flags=past)
    sign("future", HOST, HOSTS, flags="-startdate 20900101000000Z -enddate 20910101000000Z")
    sign("for-clients", HOST, "extendedKeyUsage=clientAuth")
    sign("for-signing", HOST, "keyUsage=cRLSign", key=RSA)
    sign("critical", HOST, "1.2.3.4=critical,ASN1:NULL")
    sign("pss", HOST, HOSTS, flags="-md sha512 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest")
    sign("p-521", HOST, HOSTS, key=EC.replace("256", "521"))
    sign("ed448", HOST, HOSTS, key="ed448")
    sign("only-pss", HOST, HOSTS, key="rsa-pss -pkeyopt rsa_keygen_bits:2048")
    sign("edwards", "edwards", AUTHORITY, key="ed25519")
    sign("ed25519", HOST, HOSTS, by="edwards", key="ed25519")
    sign("middle", "middle", f"{AUTHORITY},pathlen:0")
    sign("lower", "lower", AUTHORITY, by="middle")
    sign("too-deep", HOST, HOSTS, by="lower")
    for issuer in "middle", "good", "client", "own-version-1", "own-expired":
        sign(f"below-{issuer.removeprefix('own-')}", "below", HOSTS, by=issuer)
    sign("limited", "limited", AUTHORITY, "nameConstraints=critical,permitted;DNS:db.example")
    sign("inside", "a.db.example", by="limited")
    sign("outside", "a.db.example", HOSTS, by="limited")
    sign("outside-in-name", "a.other.example", by="limited")
    write("both.pem", Path("ca.pem").read_text() + Path("middle.pem").read_text())


def make_files():
    """The revocation lists, the forms of the client's key, libpq's other files, and homes with them."""
    authority = "ca -config ca.conf -cert {0}.pem -keyfile {0}.key".format
    openssl(f"{authority('ca')} -gencrl -out empty.crl")
    openssl(f"{authority('ca')} -gencrl -out stale.crl -crl_lastupdate 200101000000Z -crl_nextupdate 210101000000Z")
    openssl(f"{authority('impostor')} -gencrl -out impostor.crl")
    openssl(f"{authority('ca')} -revoke good.pem -crl_reason keyCompromise")
    openssl(f"{authority('ca')} -gencrl -out revoked.crl")
    for name in "empty.crl", "revoked.crl":
        write(f"{name}.d/{openssl(f'crl -hash -noout -in {name}').strip()}.r0", Path(name).read_text())
    openssl("pkey -in client.key -outform DER -out client.der")
    openssl("pkey -in client.key -aes256 -passout pass:s3cret -out locked.key")
    openssl("pkey -in client.key -traditional -aes256 -passout pass:s3cret -out old.key")
    write("open.key", Path("client.key").read_text(), 0o644)
    services = "# all\n[strict]\nsslmode=require\n[good]\n  user=outbox\nuser=nobody\n\n[broken]\nuser = outbox\n"
    for path in "services", "full/.pg_service.conf", "system/pg_service.conf":
        write(path, services)
    escaped = re.sub(r"[:\\]", r"\\\g<0>", PASSWORD)
    passwords = f"#*:*:*:*:x\nother:*:*:*:x\n*:*:*:by_text:x\r\n{HOST}:*:postgres:*:{escaped}\r\n"
    for path, mode in ("passwords", 0o600), ("full/.pgpass", 0o600), ("open-passwords", 0o640):
        write(path, passwords, mode)
    homes = {
        "full": {"root.crt": "ca.pem", "postgresql.crt": "client.pem", "postgresql.key": "client.key"},
        "distrusting": {"root.crt": "own.pem"},
        "revoking": {"root.crt": "ca.pem", "root.crl": "revoked.crl"},
    }
    for home, files in homes.items():
        for name, source in files.items():
            write(f"{home}/.postgresql/{name}", Path(source).read_text())


class Comparison:
    """A server, and the rows for which psql or the relay has not given the expected result."""

    def __init__(self, case, programs):
        self.outbox = outbox = Outbox(case, programs).create()
        self.case, self.server, self.is_newest, self.wrong = case, outbox.server, programs is not None, []
        literal = PASSWORD.replace("'", "''")
        for role in {"by_scram", "by_md5", "by_text", "by_certificate", "only_tls", "only_plain", getpass.getuser()}:
            hashing = f"SET password_encryption = '{'md5' if role == 'by_md5' else 'scram-sha-256'}'"
            outbox.sql(f"{hashing}; CREATE ROLE \"{role}\" LOGIN SUPERUSER PASSWORD '{literal}'")
        (self.server.data / "pg_hba.conf").write_text(RULES)
        self.reload()
        self.values = {"host": HOST, "port": self.server.port, "closed": case.ports()[0], "socket": self.server.data}
        self.values |= {"escaped_socket": quote(str(self.server.data), safe=""), "owner": self.server.data.owner()}
        self.values |= {"escaped": quote(PASSWORD, safe=""), "quoted": re.sub(r"[ '\\]", r"\\\g<0>", PASSWORD)}

    def reload(self, *settings):
        before = self.outbox.sql("SELECT pg_conf_load_time()")
        self.server.configure(*settings)
        self.outbox.sql("SELECT pg_reload_conf()")
        self.case.wait("the reload", lambda: self.outbox.sql("SELECT pg_conf_load_time()") != before, 0.02)
        assert not self.server.process.lines("not reloaded"), self.server.process.output()

    def serve(self, names):
        """Makes the server present these certificates."""
        chain = "".join(Path(f"{name}.pem").read_text() for name in names)
        files = {"server.crt": chain, "server.key": Path(f"{names[0]}.key").read_text()}
        for name, text in (files | {"ca.pem": Path("ca.pem").read_text()}).items():
            write(self.server.data / name, text)
            shutil.chown(self.server.data / name, self.server.data.owner())
        self.reload("ssl = on", "ssl_ca_file = 'ca.pem'")

    def compare(self, table, label="", **common):
        usual = {name: value for name, value in os.environ.items() if not name.startswith(("PG", "SSL_"))}
        usual |= self.outbox.variables | {"HOME": str(self.case.home)} | common
        for row in filter(None, map(str.strip, table.splitlines())):
            parts = re.fullmatch(r"(18 )?(\S+) +((?:(?:PG\w+|HOME|SSL_\w+)=\S* ?)*)(.*)", row.format(**self.values))
            assert parts, row
            is_new, expected, variables, text = parts.groups()
            if is_new and not self.is_newest:
                continue
            environment = usual | dict(pair.split("=") for pair in variables.split())
            psql = attempt(self.server.folder / "psql", "-Xw", "-c", "SELECT", "-d", text, env=environment, seconds=60)
            words = "relay", "init", "orders", "--postgres", text
            relay = attempt(self.case.binary, *words, env=environment, seconds=60)
            results = [{0: "yes", 2: "no"}.get(psql.returncode), {0: "yes", 1: "no"}.get(relay.returncode)]
            if results != (expected.split("/") * 2)[:2] or "s3cret" in relay.stdout + relay.stderr:
                self.wrong.append(f"{label} {row}: {results}\n    {psql.stderr.strip()}\n    {relay.stderr.strip()}")


def test_the_relay_connects_and_refuses_as_psql_does(case, programs):
    both = Comparison(case, programs)
    make_certificates()
    make_files()
    both.compare(STRINGS)
    both.serve(["good"])
    both.compare(TLS)
    for names, table in CERTIFICATES.items():
        both.serve(names.split())
        for version in "TLSv1.2", "TLSv1.3":
            both.compare(table, f"{names}, {version}:", PGSSLMAXPROTOCOLVERSION=version)
    both.serve(["only-pss"])
    both.compare(f"yes {FULL} {BOUND}\nyes/no {FULL} ssl_max_protocol_version=TLSv1.2")
    both.serve(["version-1"])
    both.reload("ssl_max_protocol_version = 'TLSv1.2'", "ssl_ecdh_curve = 'secp521r1'")
    both.compare(OLD_TLS)
    assert not both.wrong, f"{len(both.wrong)} rows differ:\n" + "\n".join(both.wrong)


def test_the_password_file_wins_and_a_silent_host_costs_only_connect_timeout(case):
    outbox = Comparison(case, None).outbox
    write("password", f"\ufeff{PASSWORD}\r\n", 0o644)
    outbox.init("--postgres", "user=by_scram password=wrong", "--postgres-password-file", "password")
    with socket.create_server((HOST, 0)) as silent:
        ports, began = f"{silent.getsockname()[1]},{outbox.server.port}", time.monotonic()
        outbox.init("--postgres", f"host={HOST},{HOST} port={ports} sslmode=disable connect_timeout=2")
        assert time.monotonic() - began < 30, "without connect_timeout, it takes 60 s"
