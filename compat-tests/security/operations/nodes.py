"""Three nodes as processes, whose settings change from one restart to the next."""

import json
import socket
import subprocess
import urllib.error
from dataclasses import dataclass, field
from pathlib import Path

import harness
from checks import PATIENCE_S, attempt, expect, until


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


@dataclass
class Setup:
    """What a node is started with."""

    listeners: tuple[str, ...] = ("plain",)
    settings: dict[str, str] = field(default_factory=dict)


class Node(harness.Node):
    def __init__(self, node_id: int, first_port: int) -> None:
        self.plain, self.secure, self.rpc_port, admin = range(first_port, first_port + 4)
        super().__init__("katomic", node_id, Path(f"node-{node_id}"), map(address, (self.plain, self.rpc_port, admin)))

    def start_with(self, setup: Setup) -> None:
        ports = {"plain": self.plain, "secure": self.secure}
        named = ",".join(f"{name}://{address(ports[name])}" for name in setup.listeners)
        # An open cluster has usually not named its only listener.
        self.kafka = address(self.plain) if setup.listeners == ("plain",) else named
        self.settings = [f"{name}={value}" for name, value in setup.settings.items()]
        self.start()

    def stop(self) -> int | None:
        """Returns the exit code, if the node was started."""
        if self.process is None:
            return None
        self.process.terminate()
        try:
            return self.process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            return self.process.wait()

    def is_ready(self) -> bool:
        expect(f"the exit code of node {self.id}", self.process and self.process.poll(), None)
        return attempt("katomic", "health", "--admin-addr", self.admin).returncode == 0

    def get(self, path: str) -> tuple[int, str]:
        """Asks the admin port without a password."""
        try:
            with harness.LOCAL.open(f"http://{self.admin}{path}", timeout=PATIENCE_S) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def denials(self) -> float:
        status, page = self.get("/metrics")
        expect("the status of /metrics", status, 200)
        lines = [line for line in page.splitlines() if line.startswith("katomic_acl_denials_total")]
        return sum(float(line.split()[-1]) for line in lines)


class Cluster(harness.Cluster[Node]):
    def __init__(self, first_port: int) -> None:
        """Takes 12 ports."""
        super().__init__(Node(index + 1, first_port + 4 * index) for index in range(3))
        self.admin_login: tuple[str, ...] = ()

    def leader_if_well(self) -> Node | None:
        """Returns the leader if all nodes are ready and name it, and no member is down or behind."""
        leaders = set()
        for node in self.nodes:
            at = ("--admin-addr", node.admin, *self.admin_login)
            if not node.is_ready() or (done := attempt("katomic", "cluster", "status", "--json", *at)).returncode:
                return None
            status = json.loads(done.stdout)
            if sum(bool(member["voter"] and member["in_sync"]) for member in status["members"]) != len(self.nodes):
                return None
            leaders.add(status["leader"])
        return self.nodes[leaders.pop() - 1] if len(leaders) == 1 else None

    def settle(self) -> tuple[Node, list[Node]]:
        """Waits until the cluster is well. Returns the leader and the followers."""
        leader = until("all nodes are in sync", self.leader_if_well)
        return leader, [node for node in self.nodes if node is not leader]

    def denials(self) -> float:
        return sum(node.denials() for node in self.nodes)


def plain_greeting(first_port: int) -> bytes:
    """Returns what a node without TLS says first at a peer port. Takes 2 ports."""
    with socket.create_server(("127.0.0.1", first_port)) as seed:
        seed.settimeout(PATIENCE_S)
        command = ["katomic", "serve", "--node-id=9", "--data-dir=stranger", f"--seeds={address(first_port)}"]
        command += [f"--rpc-addr={address(first_port + 1)}", "--kafka-addr=127.0.0.1:0", "--admin-addr=127.0.0.1:0"]
        with open("stranger.log", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as stranger:
            try:
                with seed.accept()[0] as connection:
                    connection.settimeout(PATIENCE_S)
                    return connection.recv(4096)
            finally:
                stranger.kill()
