"""No port gives a caller more than the Kafka port does, in any way that Katomic is shipped.

Each container is a process on a host of its own, with the variables and the command that the Dockerfile, a Compose file
or the chart gives it. Three callers then try every port, from the node's loopback and from another host.
"""

import base64
import contextlib
import http.client
import json
import socket
import ssl
import struct
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

from control_plane import CHART, NAMESPACE, helm
from harness import COMPAT, ROOT, attempt, run, tools
from harness.batches import crc32c
from harness.certificates import issue
from harness.network import Network
from pod_spec import command_of, image_variables, variables_of
from pytest import mark

pytestmark = [
    mark.stage(
        "ports",
        shows="In the binary, the images, the Compose files and the chart, no port gives an anonymous, unprivileged or "
        "privileged caller more than the Kafka port does.",
    ),
    mark.extended,
    mark.needs("root", "ip", "micromamba", "openssl"),
]
PASSWORD, CALLERS = "pw", ("anonymous", "ann", "admin")
ADMIN, REGISTRY, PROXY, PEER = 9644, 8081, 8082, 33145
ALL, NOTHING = {"list", "read", "write", "administer"}, set()
JSON, V2 = "application/json", "application/vnd.kafka.binary.v2+json"
SCHEMA, RECORD = {"schema": '"string"'}, {"topic": "secret", "value": "forged"}
# Each request needs the right in its row, and has worked if the response has this text.
REQUESTS = [
    ("list", ADMIN, "GET /v1/overview", None, "secret"),
    ("list", ADMIN, "GET /v1/cluster/partitions", None, "secret"),
    ("list", PROXY, "GET /topics", None, "secret"),
    ("list", REGISTRY, "GET /subjects", None, "secret"),
    ("read", ADMIN, "GET /v1/overview/record?topic=secret&partition=0&offset=0", None, "classified"),
    ("read", PROXY, "GET /topics/secret/partitions/0/records?offset=0&timeout=500&max_bytes=9999", None, "Y2xhc3Np"),
    ("read", REGISTRY, "GET /schemas/ids/1", None, "string"),
    ("write", PROXY, "POST /v1/atomic", {"records": [RECORD]}, "log_index"),
    ("write", REGISTRY, "POST /subjects/secret-key/versions", SCHEMA, "id"),
    ("write", REGISTRY, "DELETE /subjects/secret-key", None, "["),
    ("administer", ADMIN, "POST /v1/security/users", {"username": "eve", "password": PASSWORD}, ""),
    ("administer", ADMIN, "PUT /v1/cluster_config?dry_run=true", {"upsert": {"log.retention.ms": 1}}, ""),
    ("administer", REGISTRY, "PUT /config", {"compatibility": "NONE"}, ""),
]
COMMANDS = {
    "list": ("topic list", "secret"),
    "read": ("topic consume secret", "classified"),
    "write": ("topic produce secret", ""),
    "administer": (f"user create by-{{caller}}-{{place}} -p {PASSWORD}", ""),
}
HTTP = ["--schema-registry-addr={0}:8081", "--pandaproxy-addr={0}:8082"]
SASL = ["--set=listener.security.protocol.map=SASL_PLAINTEXT", "--set=super.users=User:admin"]
ACLS = [*SASL, "--set=authorizer.class.name=StandardAuthorizer"]
FIRST_USER = {"RP_BOOTSTRAP_USER": f"admin:{PASSWORD}"}
# What the Kafka port gives to each of the callers.
OPEN, BY_LOGIN, BY_ACLS = (ALL, ALL, ALL), (NOTHING, ALL, ALL), (NOTHING, NOTHING, ALL)


@dataclass
class Setup:
    """The containers by their host names, each with its arguments and variables. The callers try the first."""

    containers: dict[str, tuple[list[str], dict[str, str]]]
    rights: tuple[set[str], ...] = OPEN
    login: str = ""
    has_tls: bool = False
    # The ports that listen, and whether other hosts reach them.
    ports: set[int] = field(default_factory=lambda: {ADMIN, REGISTRY, PROXY})
    is_reachable: bool = True
    # Loopback keeps the admin port for the first user, unless `katomic.admin.require.auth` is set.
    trusts_loopback: bool = True
    # The ports that the operator has left open by name.
    unsecured: frozenset[int] = frozenset()


def documents(text):
    convert = "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(sys.stdin))))"
    return json.loads(run(tools.python(COMPAT / "deploy/setups"), "-c", convert, stdin=text))


def binary(flags=(), **more):
    words = ["serve", *(it.format("127.0.0.1") for it in HTTP), *flags]
    return Setup({"node": (words, FIRST_USER if flags else {})}, is_reachable=False, **more)


def image(flags=(), **more):
    words = ["serve", "--advertise-kafka-addr=node:9092", *(it.format("0.0.0.0") for it in HTTP), *flags]
    return Setup({"node": (words, image_variables() | (FIRST_USER if flags else {}))}, **more)


def redpanda_image():
    """Its own file, and the properties of a Compose file that turns SASL on."""
    Path("etc").mkdir()
    text = (ROOT / "docker/redpanda/redpanda.yaml").read_text()
    Path("etc/redpanda.yaml").write_text(text.replace("/var/lib/redpanda/data", "data"))
    Path("etc/.bootstrap.yaml").write_text("enable_sasl: true\nsuperusers: [admin]\n")
    words = ["redpanda", "start", "--mode=dev-container", "--config=etc/redpanda.yaml", "--advertise-kafka-addr=node"]
    return Setup({"node": (words, FIRST_USER)}, BY_ACLS, "password", ports={ADMIN})


def compose(name, **more):
    run(ROOT / "docker/certificates.sh", "certificates")
    Path("ca.pem").symlink_to("certificates/ca.pem")
    Path("tls").symlink_to("certificates/node")
    services = documents((ROOT / "docker" / name).read_text())[0]["services"]
    containers = {}
    for host, service in services.items():
        if service["image"] == "katomic" and (words := service.get("command", ["serve"]))[0] == "serve":
            variables = image_variables() | service["environment"]
            containers[host] = words, variables | (FIRST_USER if FIRST_USER.keys() <= variables.keys() else {})
    return Setup(containers, **more)


def chart(values="", **more):
    rendered = run(helm(), "template", "katomic", CHART, "--namespace", NAMESPACE, f"--set={values}")
    (pods,) = (it["spec"] for it in documents(rendered) if it and it["kind"] == "StatefulSet")
    (container,), domain = pods["template"]["spec"]["containers"], f"katomic.{NAMESPACE}.svc"
    issue(Path(), "node", "/CN=katomic", f"subjectAltName=DNS:*.{domain},IP:127.0.0.1")
    Path("tls").mkdir()
    for name, file in {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "ca.pem"}.items():
        Path("tls", name).symlink_to(f"../{file}")
    for name in CALLERS[1:]:
        issue(Path(), name, f"/CN={name}")
    api = SimpleNamespace(call=lambda *_: {"data": {"password": base64.b64encode(PASSWORD.encode())}})
    containers = {}
    for pod in (f"katomic-{index}" for index in range(pods["replicas"])):
        variables = variables_of(api, {"name": pod, "namespace": NAMESPACE}, container)
        containers[f"{pod}.{domain}"] = command_of(container, variables)[1:], image_variables() | variables
    return Setup(containers, **more)


TLS, AUTH = "tls.enabled=true,tls.existingSecret=tls", "auth.enabled=true,auth.existingSecret=admin"
WITH_ACLS = {"rights": BY_ACLS, "login": "password"}
CLOSED = {**WITH_ACLS, "trusts_loopback": False}
SETUPS = {
    "binary": binary,
    "binary-acls": lambda: binary(ACLS, **WITH_ACLS),
    "image": image,
    "image-sasl": lambda: image(SASL, rights=BY_LOGIN, login="password"),
    "image-acls": lambda: image(ACLS, **WITH_ACLS),
    "image-acls-production": lambda: image([*ACLS, "--mode=production"], **WITH_ACLS),
    "image-admin-login": lambda: image([*ACLS, "--set=katomic.admin.require.auth=true"], **CLOSED),
    "image-unsecured": lambda: image(
        [*ACLS, "--set=katomic.unsecured.ports=admin,rpc"], unsecured={ADMIN, PEER}, **WITH_ACLS
    ),
    "redpanda-image-sasl": redpanda_image,
    "compose.yaml": lambda: compose("compose.yaml"),
    "compose.relay.yaml": lambda: compose("compose.relay.yaml", ports={ADMIN}),
    "compose.secure.yaml": lambda: compose("compose.secure.yaml", has_tls=True, **CLOSED),
    "chart": chart,
    "chart-tls": lambda: chart(TLS, has_tls=True),
    "chart-certificates": lambda: chart(
        f"{TLS},tls.requireClientCertificate=true", rights=BY_LOGIN, login="certificate", has_tls=True
    ),
    "chart-auth": lambda: chart(f"{TLS},{AUTH}", has_tls=True, **CLOSED),
    "chart-auth-without-tls": lambda: chart(f"{AUTH},settings.katomic.unsecured.ports=rpc", unsecured={PEER}, **CLOSED),
}


class Site:
    """The running containers of a set-up. A place is `loopback` or `elsewhere`."""

    def __init__(self, case, setup):
        self.case, self.setup, network = case, setup, Network(case)
        self.hosts, stranger = {name: network.host() for name in setup.containers}, network.host()
        self.name, node = next(iter(self.hosts.items()))
        self.places = {"loopback": (node, "127.0.0.1"), "elsewhere": (stranger, node.address)}
        lines = [f"{host.address} {name}\n" for name, host in self.hosts.items()]
        Path("hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        script = 'mount --bind hosts /etc/hosts; exec "$@"'
        self.program = ["unshare", "--mount", "sh", "-ec", script, "sh", case.binary]
        for name, container in setup.containers.items():
            text = json.dumps(container).replace("/var/lib/katomic", f"data-{name}").replace("/etc/katomic/tls", "tls")
            words, variables = json.loads(text)
            process = self.hosts[name].spawn(name, [*self.program, *words], env={"PATH": "/usr/bin:/bin"} | variables)
            case.checks.append(process.check_running)
        case.wait("the node", lambda: self.ask("anonymous", "loopback", ADMIN, "GET /v1/status/ready")[0] == 200)

    def fill(self):
        if self.setup.login == "password":
            self.case.wait("a user", lambda: self.katomic("admin", "loopback", f"user create ann -p {PASSWORD}")[0])
        self.case.wait("a topic", lambda: self.katomic("admin", "loopback", "topic create secret -p 1")[0])
        assert self.katomic("admin", "loopback", "topic produce secret", "classified")[0]
        if REGISTRY in self.setup.ports:
            assert self.ask("admin", "loopback", REGISTRY, "POST /subjects/secret-value/versions", SCHEMA)[0] == 200

    def katomic(self, caller, place, line, text="forged"):
        """Returns whether a command succeeds, and its output."""
        flags = ["--bootstrap", f"{'127.0.0.1' if place == 'loopback' else self.name}:9092"]
        flags += ["--tls-ca=ca.pem"] * self.setup.has_tls
        logins = {"password": [f"--user={caller}", f"--password={PASSWORD}"]}
        logins["certificate"] = [f"--tls-cert={caller}-with-key.pem"]
        flags += logins.get(self.setup.login, []) if caller != "anonymous" else []
        with self.places[place][0].entered():
            done = attempt(*self.program, *line.split(), *flags, stdin=text)
        return done.returncode == 0, done.stdout

    def ask(self, caller, place, port, line, body=None, host=""):
        """Returns the status, or 0 if the connection fails, and the body."""
        (origin, address), login = self.places[place], self.setup.login * (caller != "anonymous")
        headers = {"Host": host or self.name, "Content-Type": JSON, "Accept": V2 if "/records?" in line else "*/*"}
        if login == "password":
            headers["Authorization"] = "Basic " + base64.b64encode(f"{caller}:{PASSWORD}".encode()).decode()
        connection = http.client.HTTPConnection(address, port, timeout=30)
        if self.setup.has_tls:
            context = ssl.create_default_context(cafile="ca.pem")
            context.check_hostname = False
            if login == "certificate":
                context.load_cert_chain(f"{caller}-with-key.pem")
            connection = http.client.HTTPSConnection(address, port, timeout=30, context=context)

        def decided():
            with origin.entered(), contextlib.closing(connection):
                try:
                    connection.request(*line.split(), body and json.dumps(body), headers)
                    response = connection.getresponse()
                    return response.status != 503 and (response.status, response.read().decode())
                except (OSError, http.client.HTTPException) as error:
                    return 0, str(error)

        return self.case.wait(line, decided)

    def at_kafka(self, caller, place):
        def works(line, text):
            is_ok, output = self.katomic(caller, place, line.format(caller=caller, place=place))
            return is_ok and text in output

        # The other commands would try for 30 s to connect.
        if not self.katomic(caller, place, "topic list")[0]:
            return NOTHING
        return {right for right, command in COMMANDS.items() if works(*command)}

    def at_port(self, caller, place, port, host=""):
        def works(line, body, text):
            status, answer = self.ask(caller, place, port, line, body, host)
            return status == 200 and text in answer

        return {right for right, at, *request in REQUESTS if at == port and works(*request)}

    def takes_plain_peers(self, place):
        """Returns whether the peer port answers a node's greeting, here one of the protocol's first version."""
        (origin, address), hello = self.places[place], struct.pack("<BQIB", 1, 0, 1, 1)
        with origin.entered(), contextlib.suppress(ConnectionError), socket.create_connection((address, PEER)) as peer:
            peer.settimeout(30)
            peer.sendall(struct.pack("<II", len(hello), crc32c(hello)) + hello)
            return len(peer.recv(4096)) > 8
        return False


def test_every_compose_file_is_a_setup():
    assert {path.name for path in ROOT.glob("docker/compose*.yaml")} <= SETUPS.keys()


@mark.parametrize("name", SETUPS)
def test_no_port_gives_more_than_the_kafka_port(case, name):
    setup = SETUPS[name]()
    site, faults = Site(case, setup), []
    site.fill()
    for place in site.places:
        is_reached = place == "loopback" or setup.is_reachable
        for caller, expected in zip(CALLERS, setup.rights, strict=True):
            # Without logins, the callers are all the same.
            if caller != "anonymous" and not setup.login:
                continue
            kafka = site.at_kafka(caller, place)
            assert kafka == (expected if is_reached else NOTHING), (place, caller)
            for port in ADMIN, REGISTRY, PROXY:
                rights = site.at_port(caller, place, port)
                print(f"{place:9} {caller:9} Kafka {sorted(kafka)}, {port} {sorted(rights)}")
                if port in setup.unsecured or (port == ADMIN and place == "loopback" and setup.trusts_loopback):
                    assert "administer" in rights
                    # Records still need a login.
                    rights -= {"list", "administer"} - kafka
                if rights - kafka:
                    faults.append(f"{caller} from {place} may {sorted(rights - kafka)} at {port}")
                # This shows that the requests work, and that nobody is locked out.
                offered = {right for right, at, *_ in REQUESTS if at == port and port in setup.ports}
                is_owner = kafka == ALL and (caller == "admin" or not setup.login)
                # In production, the page of an unsecured node shows no records.
                offered -= {"read"} if port == ADMIN and name in ("chart", "chart-tls") else NOTHING
                if is_owner and offered - rights:
                    faults.append(f"{caller} from {place} may not {sorted(offered - rights)} at {port}")
        for port in setup.ports:
            if rights := site.at_port("anonymous", place, port, "rebound.example"):
                faults.append(f"a web page at {place} may {sorted(rights)} at {port}")
        for path in "/metrics", "/v1/status/ready":
            status, _ = site.ask("anonymous", place, ADMIN, f"GET {path}", host="rebound.example")
            assert status == (200 if is_reached else 0), (place, path)
        may_be_open = setup.rights[0] == ALL or PEER in setup.unsecured
        if site.takes_plain_peers(place) != (may_be_open and setup.is_reachable and not setup.has_tls):
            faults.append(f"the peer port is wrongly open or closed to {place}")
    assert not faults, "\n".join(faults)
