"""Keys, nodes and clients for the tests."""

import atexit
import base64
import contextlib
import functools
import http.client
import itertools
import os
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

PROGRAM = os.environ["KATOMIC_BIN"]
SECRET = "test-secret"
ACLS = "authorizer.class.name=StandardAuthorizer"
KEYS = ["ssl.keystore.location=node-with-key.pem", "ssl.truststore.location=ca.pem"]
MUTUAL = [*KEYS, "listener.security.protocol.map=SSL", "ssl.client.auth=required"]
HOSTS = "subjectAltName=DNS:localhost,IP:127.0.0.1"
# Below the range from which the system gives ports to clients.
PORTS = itertools.count(10_000 + os.getpid() % 8 * 1_000)


def port():
    for number in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", number))
            return number
    raise AssertionError("no port is free")


def until(what, holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline, f"not within a minute: {what}"
        time.sleep(0.05)


def tool(folder, line):
    subprocess.run(shlex.split(line), cwd=folder, check=True, capture_output=True)


def issue(folder, name, subject, *extensions):
    """Writes NAME.pem, NAME.key and NAME-with-key.pem."""
    added = " ".join(f"-addext {it}" for it in ["basicConstraints=CA:FALSE", *(extensions or [HOSTS])])
    key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
    tool(folder, f"openssl req -x509 {key} -subj '{subject}' -out {name}.pem -CA ca.pem -CAkey ca.key {added}")
    both = "".join((folder / f"{name}.{end}").read_text() for end in ("pem", "key"))
    (folder / f"{name}-with-key.pem").write_text(both)


@functools.cache
def keys():
    folder = Path(tempfile.mkdtemp(prefix="katomic-keys."))
    atexit.register(shutil.rmtree, folder)
    usage = "-addext keyUsage=critical,keyCertSign,cRLSign"
    tool(folder, f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.pem {usage}")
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


class Node:
    def __init__(self, site, number=0):
        self.site, self.number, self.process = site, number, None
        self.kafka, self.admin, self.rpc = (f"127.0.0.1:{port()}" for _ in range(3))
        site.addCleanup(self.stop)

    def flags(self):
        addresses = f"--kafka-addr {self.kafka} --admin-addr {self.admin} --rpc-addr {self.rpc}"
        return f"--node-id {self.number} --data-dir data-{self.number} {addresses}"

    def launch(self, words, program=PROGRAM):
        self.stop()
        folder, variables = self.site.dir, self.site.variables
        with (folder / f"log-{self.number}").open("w") as log:
            self.process = subprocess.Popen([program, *words], cwd=folder, env=variables, stderr=log, umask=0o022)
        return self

    def start(self, settings=(), seeds=(), program=PROGRAM):
        seeds = ",".join(node.rpc for node in seeds)
        return self.launch(shlex.split(f"serve {self.flags()} --seeds={seeds} {sets(settings)}"), program)

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait()

    def log(self):
        return (self.site.dir / f"log-{self.number}").read_text()

    def ready(self):
        def answers():
            assert self.process.poll() is None, self.log()
            return any(self.http("GET /v1/status/ready", tls=it)[0] == 200 for it in (None, self.site.tls("ann")))

        until("the node is ready", answers)
        return self

    def http(self, line, body=None, *, login=None, tls=None):
        """Returns the status and the body. The status is 0 if the connection fails."""
        kind = functools.partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
        headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
        try:
            with contextlib.closing(kind(self.admin, timeout=30)) as connection:
                connection.request(*line.split(), body, headers)
                response = connection.getresponse()
                return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)


class Site(unittest.TestCase):
    """A folder with keys, in which nodes and commands run."""

    def setUp(self):
        self.dir = Path(tempfile.mkdtemp(prefix="katomic-access."))
        self.addCleanup(shutil.rmtree, self.dir)
        shutil.copytree(keys(), self.dir, dirs_exist_ok=True)
        self.variables = {"HOME": str(self.dir)}

    def tls(self, name=None):
        context = ssl.create_default_context(cafile=self.dir / "ca.pem")
        if name:
            context.load_cert_chain(self.dir / f"{name}-with-key.pem")
        return context

    def command(self, line, text=""):
        words = [PROGRAM, *shlex.split(line)]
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
