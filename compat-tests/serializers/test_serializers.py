"""Four real serializers write and read Avro, Protobuf and JSON Schema on three nodes, across a kill of the leader.

A client gets its settings as an argument, and then answers each line of JSON with one. A job with a `value` registers
its schemas and produces the value. A job with a `count` returns the first values of a topic, decoded by their ids.
"""

import json
import os
import select
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import nested
import orders
from harness import REGISTRY, Case, Cluster, Failure, Node, expect, page, request, run, say, tools
from pytest import mark, param

HERE = Path(__file__).parent
PATIENCE = 120
ADMIN, USER, PASSWORD = "admin", "app", "test-password"
VERSIONS = [1, 2]


def install_packages(to: Path) -> None:
    """Node looks for packages beside the program, so both go outside the tree."""
    run("npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", cwd=shutil.copytree(HERE / "node", to))


class Run:
    def __init__(self, case: Case, login: bool) -> None:
        self.case, self.login, self.folder = case, login, case.home
        secured = ["listener.security.protocol.map=SASL_PLAINTEXT", f"super.users=User:{ADMIN}"] if login else []
        self.cluster = Cluster(case, 3, [REGISTRY, *secured])
        self.clients: dict[str, subprocess.Popen[bytes]] = {}

    def start_nodes(self) -> None:
        nodes = self.cluster.start().nodes
        self.case.wait("the registries", lambda: all(page(it.registry, "/status/ready") is not None for it in nodes))

    def command(self, *words: str) -> None:
        login = {"KATOMIC_USER": ADMIN, "KATOMIC_PASSWORD": PASSWORD} if self.login else {}
        self.cluster.cli(*words, stdin=PASSWORD, env=os.environ | login)

    def get(self, node: Node, path: str, password: str = PASSWORD) -> Any:
        """Returns the body, or the status of an error."""
        status, body = request(node.registry, f"GET {path}", login=f"{USER}:{password}" if self.login else "")
        return json.loads(body) if status == 200 else status

    def start_clients(self, leader: Node) -> None:
        inputs = "".join(file.read_text() for file in sorted(HERE.glob("node/*.js*")))
        script = tools.cached("serializers", inputs, install_packages) / "client.js"
        # The clients try the URLs in order, so the kill takes the one in use. KafkaJS takes only one: the last.
        nodes = sorted(self.cluster.nodes, key=lambda node: node is not leader)
        settings: dict[str, object] = {"user": USER, "password": PASSWORD} if self.login else {}
        settings["brokers"] = [node.kafka for node in nodes]
        settings["urls"] = [f"http://{node.registry}" for node in nodes]
        commands = {
            "confluent-python": [sys.executable, HERE / "client.py"],
            "confluent-js": ["node", script, "confluent"],
            "kafkajs": ["node", script, "kafkajs"],
            "franz-go": [tools.go(HERE / "go")],
        }
        for name, command in commands.items():
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            self.clients[name] = self.case.spawn(name, [*command, json.dumps(settings)], **pipes).child

    def ask(self, name: str, job: dict[str, Any]) -> Any:
        client = self.clients[name]
        assert client.stdin and client.stdout
        client.stdin.write(json.dumps(job).encode() + b"\n")
        if not select.select([client.stdout], [], [], PATIENCE)[0] or not (line := client.stdout.readline()):
            raise Failure(f"{name} gave no answer for {job['topic']}")
        return json.loads(line)

    def write(self, version: int) -> None:
        schemas = orders.schemas(version, self.folder)

        def write_all(name: str) -> None:
            for kind, schema in schemas.items():
                self.ask(
                    name, {"format": kind, "topic": f"{name}-{kind}", "value": orders.order(version, name), **schema}
                )
            say(f"{name} has written version {version}")

        with ThreadPoolExecutor(len(self.clients)) as pool:
            list(pool.map(write_all, self.clients))

    def read(self, reader: str) -> None:
        topics = [(writer, kind) for writer in self.clients for kind in orders.FORMATS]
        # KafkaJS's Protobuf records lack the message index of Confluent's framing.
        topics = [one for one in topics if one[1] != "PROTOBUF" or (one[0] == "kafkajs") == (reader == "kafkajs")]
        for writer, kind in topics:
            found = self.ask(reader, {"format": kind, "topic": f"{writer}-{kind}", "count": len(VERSIONS)})
            expect(f"{reader} reads {kind} of {writer}", found, [orders.order(one, writer) for one in VERSIONS])
        say(f"{reader} has read {len(topics)} topics")

    def check_ids(self) -> None:
        """All clients got one id for a schema, whether they sent a text or a descriptor, and all nodes know it."""
        for kind in orders.FORMATS:
            ids = set()
            for node in self.cluster.nodes:
                for name in self.clients:
                    path = f"/subjects/{name}-{kind}-value/versions"
                    expect(f"{path} at node {node.id}", self.get(node, path), VERSIONS)
                    ids |= {self.get(node, f"{path}/{version}")["id"] for version in VERSIONS}
            expect(f"the number of {kind} ids", len(ids), len(VERSIONS))

    def run(self) -> None:
        if self.login:
            os.environ["RP_BOOTSTRAP_USER"] = f"{ADMIN}:{PASSWORD}"
        self.start_nodes()
        leader = self.cluster.leader()
        if self.login:
            self.command("user", "create", USER)
            self.case.wait("the user", lambda: all(self.get(node, "/subjects") == [] for node in self.cluster.nodes))
            expect("a wrong password", self.get(leader, "/subjects", "wrong"), 401)
        self.start_clients(leader)
        self.command("topic", "create", *(f"{name}-{kind}" for name in self.clients for kind in orders.FORMATS))
        self.write(1)
        expect("the leader", self.cluster.leader().id, leader.id)
        leader.kill()
        say(f"killed the leader, node {leader.id}")
        self.write(2)
        self.start_nodes()
        with ThreadPoolExecutor(len(self.clients)) as pool:
            list(pool.map(self.read, self.clients))
        self.check_ids()
        login = {"basic.auth.user.info": f"{USER}:{PASSWORD}"} if self.login else {}
        nested.check({"url": f"http://{leader.registry}"} | login, self.folder)


@mark.stage("serializers")
@mark.extended
@mark.needs("go", "node")
@mark.parametrize("mode", [param("open", marks=mark.long), "login"])
def test_serializers_get_the_same_ids_and_read_each_others_records(case, mode):
    case.patience = PATIENCE
    Run(case, mode == "login").run()
