"""A secured cluster with one unprivileged principal, `app`."""

import os
import secrets
import sys
from pathlib import Path

from harness import Case, addresses, run
from harness.certificates import issue
from harness.kafka import Scripted

ADMIN_PASSWORD, PASSWORD = secrets.token_hex(16), secrets.token_hex(16)
# The cases name their topics, groups and transactional ids with these prefixes.
TOPICS = "commit abort empty tailing fresh multi offsets together zombie timeout killed failover"
RIGHTS = [
    ("create,read,write", "--topic", TOPICS),
    ("read", "--group", "reader offsets together timeout"),
    ("write", "--transactional-id", f"{TOPICS} alternate alternating session"),
]
SETTINGS = """listener.security.protocol.map=sasl:SASL_SSL,mtls:SSL
ssl.keystore.location={0}/node-with-key.pem
ssl.truststore.location={0}/ca.pem
listener.name.mtls.ssl.client.auth=required
listener.name.mtls.ssl.principal.mapping.rules=RULE:^CN=([^,]*),OU=Clients,O=Acme$/$1/L,DEFAULT
authorizer.class.name=StandardAuthorizer
super.users=User:admin"""


def start_issuer(case: Case) -> str:
    run("openssl", "genrsa", "-out", "issuer.key", 2048)
    command = [sys.executable, Path(__file__).with_name("issuer.py"), "issuer.key"]
    issuer = case.spawn("issuer", command, env=os.environ | {"CLIENT_ID": "app", "CLIENT_SECRET": PASSWORD})
    case.checks.append(issuer.check_running)
    return case.wait("the token issuer", lambda: issuer.lines("http://"))[0]


class Secured(Scripted):
    """`login` is a SASL mechanism, or `mtls`. The suites take their settings from `variables`."""

    def __init__(self, case: Case, count: int, login: str, *more: str) -> None:
        issue(case.home, "node", "/CN=katomic")
        # Only the mapping rule turns this subject into User:app.
        issue(case.home, "client", "/O=Acme/OU=Clients/CN=App")
        settings, issuer = [*SETTINGS.format(case.home).splitlines(), *more], ""
        settings += ["katomic.rpc.tls=require", "katomic.rpc.principals=User:CN=katomic"] if count > 1 else []
        if login in ("PLAIN", "OAUTHBEARER"):
            settings.append(f"sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,{login}")
        if login == "OAUTHBEARER":
            issuer = start_issuer(case)
            tokens = f"jwks.endpoint.url={issuer}/jwks", f"expected.issuer={issuer}", "expected.audience=katomic"
            settings += [f"sasl.oauthbearer.{setting}" for setting in tokens]
        super().__init__(case, "katomic", count, settings, ["SSL_PORT"])
        self.script("start", RP_BOOTSTRAP_USER=f"admin:{ADMIN_PASSWORD}")
        if login not in ("mtls", "OAUTHBEARER"):
            self.as_superuser("user", "create", "app", *(["--mechanism", login] if login != "PLAIN" else []))
        for operations, flag, prefixes in RIGHTS:
            right = f"--allow-principal app --operation {operations} --resource-pattern-type prefixed".split()
            self.as_superuser("acl", "create", *right, *(f"{flag}={prefix}-" for prefix in prefixes.split()))
        own = {"SASL_MECHANISM": login, "SASL_USER": "app", "SASL_PASSWORD": PASSWORD, "TOKEN_URL": f"{issuer}/token"}
        own = {"TLS_KEYSTORE": f"{case.home}/client-with-key.pem"} if login == "mtls" else own
        self.variables = {f"COMPAT_{name}": value for name, value in (own | {"TLS_CA": f"{case.home}/ca.pem"}).items()}
        self.variables["BOOTSTRAP"] = addresses(self.ports["SSL_PORT" if login == "mtls" else "PORT"])

    def as_superuser(self, *words: str) -> None:
        login = "--tls-ca", "ca.pem", "--user", "admin", "--password", ADMIN_PASSWORD
        run(self.case.binary, *words, "--bootstrap", self.bootstrap, *login, stdin=PASSWORD)
