"""Katomic nodes and clusters as child processes."""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import ssl
import urllib.request
from collections.abc import Sequence
from typing import Any, Self

from .case import Case, addresses
from .processes import Process, attempt, run
from .waiting import Failure

# Settings that open a node's further ports.
HTTP, REGISTRY = "katomic.http.proxy.addr={http}", "katomic.registry.addr={registry}"
# Ignores the proxies of the environment.
LOCAL = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def request(
    address: str, line: str, body: str | None = None, login: str = "", tls: ssl.SSLContext | None = None, kind: str = ""
) -> tuple[int, str]:
    """Sends `METHOD PATH`, and returns the status and the body. The status is 0 if the connection fails."""
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
    method, path = line.split()
    connection = http.client.HTTPSConnection(address, context=tls) if tls else http.client.HTTPConnection(address)
    connection.timeout = 30
    try:
        with contextlib.closing(connection):
            connection.request(method, path, body, headers | ({"Content-Type": kind} if kind else {}))
            response = connection.getresponse()
            return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)


def page(address: str, path: str) -> str | None:
    """Returns None unless the answer is a success."""
    status, body = request(address, f"GET {path}")
    return body if status == 200 else None


class Node:
    """A node with its log beside its data directory. Changed attributes take effect at the next start."""

    process: Process

    def __init__(self, case: Case, settings: Sequence[str] = (), node_id: int = 1, name: str = "node") -> None:
        self.case, self.id, self.settings = case, node_id, list(settings)
        self.directory = case.home / f"{name}-{node_id}"
        self.kafka, self.rpc, self.admin, self.http, self.registry = addresses(case.ports(5)).split(",")
        self.program = [case.binary]
        # In place of the one at `kafka`.
        self.listeners = ""
        self.seeds: list[str] = []
        self.flags: list[str] = []
        self.variables: dict[str, str] = {}
        self.is_up = False
        case.checks.append(self.check_running)

    def arguments(self) -> list[str]:
        words = ["--kafka-addr", self.listeners or self.kafka, "--rpc-addr", self.rpc, "--admin-addr", self.admin]
        for setting in self.settings:
            words += ["--set", setting.replace("{http}", self.http).replace("{registry}", self.registry)]
        return words + self.flags + (["--seeds", ",".join(self.seeds)] if self.seeds else [])

    def launch(self, words: Sequence[object] = (), **more: Any) -> Self:
        """Starts the process, and does not wait. `words` replaces the whole command line."""
        words = words or ["serve", "--node-id", self.id, "--data-dir", self.directory, *self.arguments()]
        more.setdefault("env", os.environ | self.variables)
        self.process, self.is_up = self.case.spawn(self.directory.name, [*self.program, *words], **more), True
        return self

    def ready(self, status: str = "ready") -> Self:
        self.case.wait(f"node {self.id} to be {status}", lambda: page(self.admin, f"/v1/status/{status}"), 0.01)
        return self

    def start(self) -> Self:
        return self.launch().ready()

    def check_running(self) -> None:
        if self.is_up:
            self.process.check_running()

    def stop(self, seconds: float = 60) -> int:
        self.is_up = False
        return self.process.stop(seconds)

    def kill(self) -> None:
        self.is_up = False
        self.process.kill()

    @property
    def pid(self) -> int:
        return self.process.child.pid

    def json(self, path: str) -> Any:
        """Returns a page of the admin port, or an empty object."""
        self.check_running()
        return json.loads(page(self.admin, path) or "{}")

    def metric(self, series: str) -> float:
        """Returns the sum of the series that match a pattern."""
        return self.metrics(series)[0]

    def metrics(self, *series: str) -> list[float]:
        """Returns such a sum for each pattern, all from one moment."""
        if (text := page(self.admin, "/metrics")) is None:
            raise Failure(f"node {self.id} has no metrics")
        return [sum(map(float, re.findall(rf"^{it} (\S+)$", text, re.MULTILINE))) for it in series]

    def cli(self, *words: object, **more: Any) -> str:
        return run(self.case.binary, *words, "--bootstrap", self.kafka, **more)


class Cluster:
    def __init__(self, case: Case, count: int = 3, settings: Sequence[str] = (), name: str = "node") -> None:
        self.case, self.name = case, name
        self.nodes = [Node(case, settings, number + 1, name) for number in range(count)]
        for node in self.nodes:
            node.seeds = [seed.rpc for seed in self.nodes if count > 1]

    @property
    def bootstrap(self) -> str:
        return ",".join(node.kafka for node in self.nodes)

    def start(self) -> Self:
        """Starts the nodes that are down, and waits until they are ready."""
        for node in [node.launch() for node in self.nodes if not node.is_up]:
            node.ready()
        return self

    def kill(self, nodes: Sequence[Node] = ()) -> None:
        """Kills these nodes, or else all, at the same moment."""
        running = [node for node in nodes or self.nodes if node.is_up]
        for node in running:
            node.process.child.kill()
        for node in running:
            node.kill()

    def erase(self) -> None:
        self.kill()
        for node in self.nodes:
            shutil.rmtree(node.directory, ignore_errors=True)

    def leader(self) -> Node:
        """Waits for a node that says of itself that it leads."""
        path = "/v1/cluster/health_overview"
        return self.case.wait("a leader", lambda: [n for n in self.nodes if n.json(path).get("controller_id") == n.id])[
            0
        ]

    def await_standby(self) -> Node:
        """Waits until enough voters hold the standby for busy producers to use memory. Returns the leader."""

        def ready() -> Node | None:
            leader = self.leader()
            return leader if leader.metric("katomic_txn_standby_ready") == 1 else None

        return self.case.wait("the standby", ready)

    def follower(self) -> Node:
        return self.nodes[self.leader().id % len(self.nodes)]

    def transfer(self, to: Node) -> None:
        # It is refused while the node is behind, or during an election.
        command = self.case.binary, "cluster", "transfer", "--to", to.id, "--admin-addr", to.admin
        self.case.wait(f"node {to.id} to lead", lambda: attempt(*command) and self.leader() is to)

    def cli(self, *words: object, **more: Any) -> str:
        return run(self.case.binary, *words, "--bootstrap", self.bootstrap, **more)
