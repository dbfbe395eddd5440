"""Starts three nodes and the four clients: drive.py MODE BINARY CACHE FOLDER FIRST_PORT.

A client gets its settings as an argument, and then answers each line of JSON with one. A job with a `value` registers
its schemas and produces the value. A job with a `count` returns the first values of a topic, decoded by their ids.
"""

import base64
import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import nested
import orders
from harness import LOCAL, Cluster, Failure, Node, admin_page, say, until

PATIENCE = 120
ADMIN, USER, PASSWORD = "admin", "app", "test-password"
VERSIONS = [1, 2]


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failure(f"{what}: {found!r} instead of {wanted!r}")


def end(process: subprocess.Popen[bytes] | None) -> None:
    if process:
        process.kill()
        process.wait()


class Run:
    def __init__(self, login: bool, binary: str, folder: Path, port: int, stack: contextlib.ExitStack) -> None:
        self.login, self.binary, self.folder, self.stack = login, binary, folder, stack
        addresses = [f"127.0.0.1:{port + offset}" for offset in range(12)]
        self.cluster = Cluster(Node(binary, n + 1, folder / f"node-{n + 1}", addresses[n:9:3]) for n in range(3))
        self.registries = dict(zip(self.cluster.nodes, addresses[9:], strict=True))
        self.clients: dict[str, subprocess.Popen[bytes]] = {}

    def start_nodes(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.settings = [f"katomic.registry.addr={self.registries[node]}"]
            if self.login:
                node.settings += ["listener.security.protocol.map=SASL_PLAINTEXT", f"super.users=User:{ADMIN}"]
            node.start()
            self.stack.callback(end, node.process)
        registries = self.registries.values()
        until(
            "all are ready",
            lambda: all(admin_page(at, "/status/ready", 5) is not None for at in registries),
            PATIENCE,
            0.1,
        )

    def command(self, *words: str) -> None:
        login = {"KATOMIC_USER": ADMIN, "KATOMIC_PASSWORD": PASSWORD} if self.login else {}
        line = [self.binary, *words, "--bootstrap", self.cluster.bootstrap]
        subprocess.run(line, input=PASSWORD.encode(), env=os.environ | login, stdout=subprocess.DEVNULL, check=True)

    def leader(self) -> Node:
        def find() -> Node | None:
            status = json.loads(admin_page(self.cluster.nodes[0].admin, "/v1/cluster/health_overview", 5) or "{}")
            return next((node for node in self.cluster.nodes if node.id == status.get("controller_id")), None)

        return until("a node leads", find, PATIENCE, 0.1)

    def get(self, node: Node, path: str, password: str = PASSWORD) -> Any:
        """Returns the body, or the status of an error."""
        request = urllib.request.Request(f"http://{self.registries[node]}{path}")
        if self.login:
            request.add_header("Authorization", "Basic " + base64.b64encode(f"{USER}:{password}".encode()).decode())
        try:
            with LOCAL.open(request, timeout=PATIENCE) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            return error.code

    def start_clients(self, cache: Path, leader: Node) -> None:
        # The clients try the URLs in order, so the kill takes the one in use. KafkaJS takes only one: the last.
        nodes = sorted(self.cluster.nodes, key=lambda node: node is not leader)
        settings: dict[str, object] = {"user": USER, "password": PASSWORD} if self.login else {}
        settings["brokers"] = [node.kafka for node in nodes]
        settings["urls"] = [f"http://{self.registries[node]}" for node in nodes]
        commands = {
            "confluent-python": [sys.executable, "-B", str(Path(__file__).with_name("client.py"))],
            "confluent-js": ["node", f"{cache}/node/client.js", "confluent"],
            "kafkajs": ["node", f"{cache}/node/client.js", "kafkajs"],
            "franz-go": [f"{cache}/franz-go"],
        }
        for name, command in commands.items():
            self.clients[name] = subprocess.Popen(
                [*command, json.dumps(settings)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
            )
            self.stack.callback(end, self.clients[name])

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

    def run(self, cache: Path) -> None:
        if self.login:
            os.environ["RP_BOOTSTRAP_USER"] = f"{ADMIN}:{PASSWORD}"
        self.start_nodes(self.cluster.nodes)
        leader = self.leader()
        if self.login:
            self.command("user", "create", USER)
            until(
                "all know the user",
                lambda: all(self.get(node, "/subjects") == [] for node in self.registries),
                PATIENCE,
                0.1,
            )
            expect("a wrong password", self.get(leader, "/subjects", "wrong"), 401)
        self.start_clients(cache, leader)
        self.command("topic", "create", *(f"{name}-{kind}" for name in self.clients for kind in orders.FORMATS))
        self.write(1)
        expect("the leader", self.leader().id, leader.id)
        end(leader.process)
        say(f"killed the leader, node {leader.id}")
        self.write(2)
        self.start_nodes([leader])
        with ThreadPoolExecutor(len(self.clients)) as pool:
            list(pool.map(self.read, self.clients))
        self.check_ids()
        login = {"basic.auth.user.info": f"{USER}:{PASSWORD}"} if self.login else {}
        nested.check({"url": f"http://{self.registries[leader]}"} | login, self.folder)


def main() -> None:
    mode, binary, cache, folder, port = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.environ |= {"NO_PROXY": "127.0.0.1", "no_proxy": "127.0.0.1"}
    say(f"mode: {mode}")
    with contextlib.ExitStack() as stack:
        Run(mode == "login", binary, Path(folder), int(port), stack).run(Path(cache))


if __name__ == "__main__":
    main()
