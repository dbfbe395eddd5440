"""Keys, and who gets in at the Kafka, admin and peer ports."""

import http.server
import json
import re
import ssl
import textwrap
import threading
import time
from pathlib import Path

from harness import until
from harness.certificates import HOSTS, issue
from nodes import (
    ACLS,
    KEYS,
    MARKS,
    MUTUAL,
    SECRET,
    Node,
    Site,
    asks_metadata,
    by,
    connect,
    convert,
    is_served,
    sets,
    tool,
)

pytestmark = MARKS
OPEN = ["/metrics", "/public_metrics", "/v1/status/ready", "/v1/status/live"]
PEERS = ["katomic.rpc.tls=require", "katomic.rpc.principals=self", "ssl.truststore.location=ca.pem"]


def routes():
    """Returns each method and path in the source, so that no new route is left out."""
    sources = (Path(__file__).resolve().parents[3] / "src/admin").rglob("*.rs")
    found = re.findall(r'\.route\(\s*"([^"]+)",\s*(.*)', "".join(path.read_text() for path in sources))
    methods = re.compile(r"(?<!:)\b(get|put|post|delete)\(")
    return [(it.upper(), re.sub(r"\{\w+\}", "7", path)) for path, rest in found for it in methods.findall(rest)]


class TestKeys(Site):
    def test_every_format_serves_mutual_tls(self, subtests):
        password, of_key = f"ssl.keystore.password={SECRET}", f"ssl.key.password={SECRET}"
        convert(self.dir, "java.p12", "-deststoretype PKCS12")
        convert(self.dir, "two.jks", "-deststoretype JKS -destkeypass other-secret")
        tool(self.dir, f"openssl pkcs12 -export -legacy -in node-with-key.pem -out old.p12 -passout pass:{SECRET}")
        pem, key, ca = ((self.dir / name).read_text() for name in ("node.pem", "node.key", "ca.pem"))
        (self.dir / "indented.pem").write_text(textwrap.indent(key + pem, "   "), newline="\r\n")
        inline = {"keystore.certificate.chain": pem, "keystore.key": key, "truststore.certificates": ca}
        forms = [
            ["node.jks", password, "ssl.truststore.location=trust.jks"],
            ["two.jks", password, "ssl.key.password=other-secret"],
            ["node.p12", password, "ssl.truststore.location=trust.p12", f"ssl.truststore.password={SECRET}"],
            ["java.p12", password, "ssl.keystore.type=JKS"],
            ["old.p12", password],
            ["indented.pem"],
            ["", "ssl.truststore.location=", *(f"ssl.{name}={' '.join(it.split())}" for name, it in inline.items())],
        ]
        for at, cipher in enumerate(["-v2 aes256", "-v2 des3", "-v1 PBE-SHA1-3DES"]):
            tool(self.dir, f"openssl pkcs8 -topk8 {cipher} -in node.key -out {at}.key -passout pass:{SECRET}")
            forms.append(["node.pem", f"katomic.ssl.key.location={at}.key", of_key])
        node = Node(self)
        for store, *more in forms:
            with subtests.test(store=store, more=more[:1]):
                settings = [*MUTUAL, f"ssl.keystore.location={store}", *more]
                node.start(settings).ready()
                assert [is_served(node.kafka, self.tls(name)) for name in ("ann", None)] == [True, False]
                assert not re.search(f"{SECRET}|BEGIN", self.ok(f"config check {sets(settings)}") + node.log())
                if password in more or of_key in more:
                    self.fails(f"config check {sets(settings).replace(SECRET, 'typo')}", "password", "wrong")

    def test_a_cut_store_is_named(self):
        for name in ("node.jks", "node.p12", "node-with-key.pem"):
            for length in (0, 5, 40, 300):
                (self.dir / "cut").write_bytes((self.dir / name).read_bytes()[:length])
                self.fails(f"config check {sets([*MUTUAL, 'ssl.keystore.location=cut'])}", "katomic: cut: ")

    def test_only_the_named_suites_are_used_and_no_session_outlives_its_certificate(self):
        suites = "ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_CHACHA20_POLY1305_SHA256"
        node = Node(self).start([*MUTUAL, suites]).ready()
        for version, suite in {ssl.TLSVersion.TLSv1_2: "AES128-GCM", ssl.TLSVersion.TLSv1_3: "CHACHA20"}.items():
            context, session = self.tls("ann"), None
            context.maximum_version = version
            for _ in range(2):
                with context.wrap_socket(connect(node.kafka), server_hostname="localhost", session=session) as client:
                    assert asks_metadata(client)
                    assert suite in client.cipher()[0]
                    assert not client.session_reused
                    session = client.session

    def test_a_deny_holds_in_kafkas_spelling_and_in_the_earlier_one(self):
        issue(self.dir, "svc", "/CN=svc/emailAddress=a@b.c")
        settings = [*MUTUAL, ACLS, "super.users=User:CN=chief"]
        node = Node(self).start(settings).ready()
        self.ok(f"topic create new old open {by('chief', node)}")
        self.ok(f"acl create --allow-principal * --operation all --topic * {by('chief', node)}")
        self.ok(f"topic produce open {by('svc', node)}", "record")
        for topic, name in {"new": "1.2.840.113549.1.9.1=#16056140622e63", "old": "EMAIL=a@b.c"}.items():
            self.ok(f"acl create --deny-principal {name},CN=svc --operation write --topic {topic} {by('chief', node)}")
            self.fails(f"topic produce {topic} {by('svc', node)}", "TopicAuthorizationFailed")
        assert "only the old spelling" in node.log()
        node.start([*settings, "katomic.ssl.second.name=false"]).ready()
        self.ok(f"topic produce old {by('svc', node)}", "record")

    def test_a_secured_nodes_store_and_its_restore_are_closed_to_other_users(self):
        Node(self).start([*MUTUAL, f"katomic.store.url={self.dir}/store", "katomic.backup.retention.ms=1d"]).ready()
        until("a backup restores", lambda: self.command("restore --from store --data-dir copy").returncode == 0)
        for path in [self.dir / "store", *self.dir.glob("store/*/bases"), self.dir / "copy", *self.dir.glob("copy/*")]:
            assert path.stat().st_mode & 0o007 == 0, path


class TestPeers(Site):
    def start(self, node, seeds, *more):
        return node.start([*PEERS, f"ssl.keystore.location=n{node.id}-with-key.pem", *more], seeds)

    def test_a_client_that_the_shared_rules_map_to_a_nodes_name_cannot_join(self):
        rules = "ssl.principal.mapping.rules=RULE:^CN=.*,OU=(.*)$/$1/"
        *members, client = nodes = [Node(self, number) for number in range(3)]
        for node in nodes:
            issue(self.dir, f"n{node.id}", f"/OU=ops/CN=n{node.id}")
        for _ in range(2):
            for node in [self.start(node, members, rules) for node in members]:
                until("the subjects are recorded", (self.dir / f"data-{node.ready().id}/subjects.json").exists)
            self.start(client, members, rules)
            until("the client is refused", lambda: any("is no member" in node.log() for node in members))
            assert len(json.loads(members[0].ask("GET /v1/brokers")[1])) == 2

    def test_nodes_may_have_no_subject_and_only_server_auth(self):
        *members, other = nodes = [Node(self, number) for number in range(3)]
        for node in nodes:
            names = "subjectAltName=DNS:other" if node is other else HOSTS
            # Without a subject the names must be critical (RFC 5280, section 4.2.1.6), which Python's client checks.
            issue(self.dir, f"n{node.id}", "/", names.replace("=", "=critical,"), "extendedKeyUsage=serverAuth")
            self.start(node, members, "listener.security.protocol.map=SSL", "ssl.client.auth=required")
        issue(self.dir, "client", "/")
        assert all(is_served(node.ready().kafka, self.tls("client")) for node in members)
        self.fails(f"cluster add {other.rpc} --admin-addr {members[0].admin}")
        assert len(json.loads(members[0].ask("GET /v1/brokers")[1])) == 2


class TestAdmin(Site):
    def walk(self, node, refused, superuser):
        assert len(routes()) > 40
        for method, path in routes():
            for client, status in refused:
                expected = 200 if path in OPEN and status else status
                assert node.ask(f"{method} {path}", **client)[0] == expected, (method, path, client)
            assert node.ask(f"{method} {path}", **superuser)[0] not in {0, 401, 403, 405}, (method, path)

    def test_every_route_needs_a_superusers_password(self):
        self.variables["RP_BOOTSTRAP_USER"] = "chief:pw"
        node = Node(self).start(["katomic.admin.require.auth=true", "super.users=User:chief"]).ready()
        assert node.ask("POST /v1/security/users", '{"username":"ann","password":"pw"}', login="chief:pw")[0] == 200
        self.walk(node, [({}, 401), ({"login": "ann:pw"}, 403)], {"login": "chief:pw"})

    def test_every_route_needs_a_superusers_certificate(self):
        settings = [*MUTUAL, "listener.security.protocol.map=SSL,admin:SSL", ACLS, "super.users=User:CN=chief"]
        node = Node(self).start(settings).ready()
        self.walk(node, [({"tls": self.tls()}, 0), ({"tls": self.tls("ann")}, 403)], {"tls": self.tls("chief")})
        node.start([*settings, "listener.name.admin.ssl.client.auth=required"]).ready()
        assert node.ask("GET /v1/brokers", tls=self.tls("ann"))[0] == 200

    def test_a_client_without_tls_gets_a_hint(self):
        node = Node(self).start([*KEYS, "listener.security.protocol.map=admin:SSL"]).ready()
        self.fails(f"cluster status --admin-addr {node.admin}", "--tls")

    def test_a_password_goes_over_http_only_after_a_challenge(self):
        statuses, logins = [200, 401, 200], []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_DELETE(self):
                logins.append("Authorization" in self.headers)
                self.wfile.write(b"HTTP/1.1 %d X\r\nConnection: close\r\n\r\n{}" % statuses.pop(0))

        with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.variables.update(KATOMIC_USER="ann", KATOMIC_PASSWORD=SECRET, KATOMIC_TLS="true")
            for _ in range(2):
                self.ok(f"cluster remove 1 --admin-addr 127.0.0.1:{server.server_port}")
            server.shutdown()
        assert logins == [False, False, True]

    def test_a_request_beyond_a_limit_is_refused_within_100_ms(self):
        node = Node(self).start().ready()
        names = [json.dumps({"upsert": {f"unknown_name_{it}": 1 for it in range(count)}}) for count in (5000, 70000)]
        for query, body, status in [("", names[0], 400), ("", names[1], 413), ("?key=" + "x" * 9000, None, 414)]:
            times = []
            # The best of five, because other work may hold the processors.
            for _ in range(5):
                began = time.monotonic()
                assert node.ask(f"PUT /v1/cluster_config{query}", body)[0] == status
                times.append(time.monotonic() - began)
            assert min(times) < 0.1, times
