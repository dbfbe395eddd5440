"""Keys, nodes and clients for the tests."""

import atexit
import contextlib
import functools
import os
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
from pathlib import Path

import harness
from harness import request, run, until
from harness.certificates import issue
from pytest import fixture, mark

MARKS = [mark.stage("access"), mark.extended]
SECRET = "test-secret"
ACLS = "authorizer.class.name=StandardAuthorizer"
KEYS = ["ssl.keystore.location=node-with-key.pem", "ssl.truststore.location=ca.pem"]
MUTUAL = [*KEYS, "listener.security.protocol.map=SSL", "ssl.client.auth=required"]


def tool(folder, line):
    run(*shlex.split(line), cwd=folder)


@functools.cache
def keys():
    folder = Path(tempfile.mkdtemp(prefix="katomic-keys."))
    atexit.register(shutil.rmtree, folder)
    for name, subject in {"node": "/CN=localhost", "chief": "/CN=chief", "ann": "/CN=ann"}.items():
        issue(folder, name, subject)
    tool(folder, f"openssl pkcs12 -export -in node-with-key.pem -certfile ca.pem -out node.p12 -passout pass:{SECRET}")
    for end, kind in {"jks": "JKS", "p12": "PKCS12"}.items():
        store = f"-keystore trust.{end} -storetype {kind} -storepass {SECRET}"
        tool(folder, f"keytool -importcert -noprompt -file ca.pem {store}")
    convert(folder, "node.jks", "-deststoretype JKS")
    return folder


def convert(folder, name, flags):
    source = f"-srckeystore node.p12 -srcstorepass {SECRET} -srcalias 1"
    tool(folder, f"keytool -importkeystore {source} -destkeystore {name} -deststorepass {SECRET} {flags}")


def sets(settings):
    return shlex.join(word for setting in settings for word in ("--set", setting))


class Node(harness.Node):
    """It sees only the site's variables. Each start stops the process before it, and begins a new log."""

    def __init__(self, site, number=0):
        super().__init__(site.case, node_id=number, name="data")
        self.site = site

    def places(self):
        addresses = f"--kafka-addr {self.kafka} --admin-addr {self.admin} --rpc-addr {self.rpc}"
        return f"--node-id {self.id} --data-dir data-{self.id} {addresses}"

    def launch(self, words=()):
        if self.is_up:
            self.stop()
        self.directory.with_suffix(".log").write_text("")
        return super().launch(words, env=self.site.variables, umask=0o022)

    def start(self, settings=(), seeds=()):
        self.settings, self.seeds = settings, [node.rpc for node in seeds]
        return self.launch()

    def log(self):
        return self.process.output()

    def ready(self):
        def answers():
            self.check_running()
            return any(self.ask("GET /v1/status/ready", tls=it)[0] == 200 for it in (None, self.site.tls("ann")))

        until("the node is ready", answers)
        return self

    def ask(self, line, body=None, **client):
        return request(self.admin, line, body, **client)


@mark.needs("java", "openssl")
class Site:
    """A folder with keys, in which nodes and commands run."""

    @fixture(autouse=True)
    def folder(self, case):
        self.case, self.dir, self.variables = case, case.home, {"HOME": str(case.home)}
        shutil.copytree(keys(), self.dir, dirs_exist_ok=True)

    def tls(self, name=None):
        context = ssl.create_default_context(cafile=self.dir / "ca.pem")
        if name:
            context.load_cert_chain(self.dir / f"{name}-with-key.pem")
        return context

    def command(self, line, text=""):
        words = [self.case.binary, *shlex.split(line)]
        if words[1] == "rpk" and "RPK" in os.environ:
            words[:2] = [os.environ["RPK"]]
        place = {"cwd": self.dir, "env": self.variables, "umask": 0o022}
        return subprocess.run(words, input=text, text=True, capture_output=True, timeout=90, check=False, **place)

    def ok(self, line, text=""):
        result = self.command(line, text)
        assert result.returncode == 0, (line, result.stdout, result.stderr)
        return result.stdout

    def fails(self, line, *parts):
        result = self.command(line, "record")
        output = result.stdout + result.stderr
        assert result.returncode != 0, (line, output)
        assert all(part in output for part in parts), (line, output)
        return output


def by(name, node):
    """Returns the flags of a client with a certificate."""
    return f"--bootstrap {node.kafka} --tls-ca ca.pem --tls-cert {name}-with-key.pem"


def connect(address):
    return socket.create_connection(address.split(":"), timeout=30)


def asks_metadata(connection):
    """Returns whether a Metadata request without a login is answered."""
    with contextlib.suppress(OSError):
        connection.sendall(bytes.fromhex("0000000e 0003 0001 00000007 ffff 00000000"))
        return connection.recv(4096)[4:8] == bytes.fromhex("00000007")
    return False


def is_served(address, tls=None):
    with contextlib.suppress(OSError), connect(address) as plain:
        if not tls:
            return asks_metadata(plain)
        with tls.wrap_socket(plain, server_hostname="localhost") as secured:
            return asks_metadata(secured)
    return False
