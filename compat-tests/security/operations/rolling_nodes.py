"""Three nodes as processes, whose settings change from one restart to the next."""

import json
import socket
from dataclasses import dataclass, field

import harness
from harness import Case, Node, addresses, attempt
from load import PATIENCE_S


@dataclass
class Setup:
    """What a node is started with."""

    listeners: tuple[str, ...] = ("plain",)
    settings: dict[str, str] = field(default_factory=dict)


def port(address: str) -> int:
    return int(address.partition(":")[2])


class Cluster(harness.Cluster):
    def __init__(self, case: Case) -> None:
        super().__init__(case)
        self.secure = dict(zip(self.nodes, case.ports(3), strict=True))
        self.admin_login: tuple[str, ...] = ()

    def start_with(self, node: Node, setup: Setup) -> None:
        places = {"plain": node.kafka, "secure": addresses([self.secure[node]])}
        named = ",".join(f"{name}://{places[name]}" for name in setup.listeners)
        # An open cluster has usually not named its only listener.
        node.listeners = "" if setup.listeners == ("plain",) else named
        node.settings = [f"{name}={value}" for name, value in setup.settings.items()]
        node.launch()

    def leader_if_well(self) -> Node | None:
        """Returns the leader if all nodes are ready and name it, and no member is down or behind."""
        leaders = set()
        for node in self.nodes:
            at = ("--admin-addr", node.admin, *self.admin_login)
            done = attempt(self.case.binary, "cluster", "status", "--json", *at)
            if done.returncode or attempt(self.case.binary, "health", *at[:2]).returncode:
                return None
            status = json.loads(done.stdout)
            if sum(bool(member["voter"] and member["in_sync"]) for member in status["members"]) != len(self.nodes):
                return None
            leaders.add(status["leader"])
        return self.nodes[leaders.pop() - 1] if len(leaders) == 1 else None

    def settle(self) -> tuple[Node, list[Node]]:
        """Waits until the cluster is well. Returns the leader and the followers."""
        leader = self.case.wait("all nodes to be in sync", self.leader_if_well)
        return leader, [node for node in self.nodes if node is not leader]

    def denials(self) -> float:
        return sum(node.metric(r"katomic_acl_denials_total\S*") for node in self.nodes)


def plain_greeting(case: Case) -> bytes:
    """Returns what a node without TLS says first at a peer port."""
    stranger = Node(case, node_id=9)
    with socket.create_server(("127.0.0.1", 0)) as seed:
        seed.settimeout(PATIENCE_S)
        stranger.seeds = [addresses([seed.getsockname()[1]])]
        stranger.launch()
        with seed.accept()[0] as connection:
            connection.settimeout(PATIENCE_S)
            greeting = connection.recv(4096)
    stranger.kill()
    return greeting
