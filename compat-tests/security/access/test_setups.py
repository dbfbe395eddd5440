"""Starts each set-up of `setups/`, runs its script, and tries its ports."""

import base64
import collections
import json
import re
import shlex
import shutil
from pathlib import Path

from nodes import (
    MARKS,
    Node,
    Site,
    is_served,
    tool,
)
from pytest import mark

pytestmark = MARKS
SETUPS = sorted(Path(__file__).with_name("setups").glob("*.txt"))


class TestSetups(Site):
    @mark.parametrize("path", SETUPS, ids=lambda path: path.stem)
    def test_it_starts_with_the_protection_that_it_asks_for(self, path):
        assert len(SETUPS) == 12
        self.play(path.read_text())

    def prepare(self, node, text):
        """Writes the files and sets the variables. Returns the lines of each section."""
        places = collections.defaultdict(lambda: self.case.ports()[0])
        places.update(dir=self.dir, admin=node.admin.split(":")[1], rpc=node.rpc.split(":")[1])
        text = re.sub(r"\{(\w+)\}", lambda found: str(places[found[1]]), text)
        sections = {name: lines for name, *lines in map(str.splitlines, text.split("--- ")[1:])}
        for name, lines in sections.items():
            if name.startswith("file "):
                (self.dir / name[5:]).write_text("\n".join(lines) + "\n")
        for own, name in {"node": "keystore", "trust": "truststore"}.items():
            shutil.copy(self.dir / f"{own}.jks", self.dir / f"kafka.{name}.jks")
        tool(self.dir, "openssl pkey -in ann.key -pubout -outform DER -out issuer.der")
        point = (self.dir / "issuer.der").read_bytes()[-64:]
        x, y = (base64.urlsafe_b64encode(it).decode().rstrip("=") for it in (point[:32], point[32:]))
        (self.dir / "jwks.json").write_text(json.dumps({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}))
        self.variables.update(line.split("=", 1) for line in sections["env"])
        self.variables.update(KATOMIC_ADMIN_ADDR=node.admin, RPK_BROKERS=f"localhost:{places['port1']}")
        if f"{places['admin']} tls=yes" in text:
            self.variables["RPK_ADMIN_TLS_CA"] = "ca.pem"
        return sections

    def play(self, text):
        node = Node(self)
        sections = self.prepare(node, text)
        report = json.loads(self.ok(f"config check --json {shlex.join(sections['command'])}"))
        node.launch(sections["command"]).ready()
        for line in sections.get("script", []):
            self.ok(line)
        asks = {first: rest for first, *rest in map(str.split, sections["asks"])}
        user = asks.pop("user", None)
        for number, fields in asks.items():
            address, asked = f"127.0.0.1:{number}", {"login": "none"} | dict(it.split("=") for it in fields)
            tls, is_open = self.tls() if asked["tls"] == "yes" else None, asked["login"] == "none"
            if address == node.rpc:
                assert (is_open and not tls) or report["ports"][-1]["login"] in {"closed", "certificate"}
            elif address == node.admin:
                assert is_open or node.ask("GET /v1/brokers", tls=tls)[0] == 401
                assert not tls or node.ask("GET /v1/status/live")[0] == 0
            else:
                assert (is_served(address), is_served(address, tls)) == (is_open and not tls, is_open), fields
                self.log_in(address, asked, user)
        if "acls=yes" in text:
            login, tls = user and ":".join(user[:2]), self.tls() if "RPK_ADMIN_TLS_CA" in self.variables else None
            assert json.loads(node.ask("GET /v1/cluster_config", login=login, tls=tls)[1])["kafka_enable_authorization"]
        node.stop()

    def log_in(self, address, asked, user):
        if asked["login"] == "certificate":
            assert is_served(address, self.tls("ann"))
        elif user and asked["login"] != "none":
            name, password, mechanism = user
            line = f"topic list --bootstrap {address} --user {name} --sasl-mechanism {mechanism}"
            line += " --tls-ca ca.pem" if asked["tls"] == "yes" else ""
            self.ok(f"{line} --password {password}")
            self.fails(f"{line} --password wrong", "login")
