"""Nodes and clients in network namespaces, with limited links. It needs root, ip, and for cuts and counters nft.

    network = Network(case)
    cluster = network.cluster(3).start()
    network.limit_nodes(megabits=80, queue_ms=50)
    client = network.host()
    client.spawn("reader", [reader, cluster.bootstrap])
    network.cut(client, cluster.follower())

Each host reaches a common router through a gateway of its own, which holds its queues. A queue on the host itself would
slow its sockets down before it fills, which a switch's queue does not.

The test's thread moves into one more namespace until its case ends, and so does all that it starts. From there a direct
cable leads to each host, without limits or cuts. The machine's own network is out of reach: build the clients first, or
within `network.outside.entered()`. The namespaces have no names, and end with their last process.
"""

import contextlib
import ctypes
import json
import os
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from .case import HOST, Case
from .certificates import issue
from .nodes import Cluster, Node
from .processes import Process, run

CLONE_NEWNET = 0x40000000
SUBNET, GATEWAYS, ROUTER, TESTER = "10.214.0", "10.214.1", "10.214.2.1", "10.214.2.2"
# Packets travel in trains of about 9 KB. Longer ones make the queues coarse, and single ones cost much CPU.
TRAIN_PACKETS = 6
BURST_MS, BURST_BYTES_MIN = 2, 20_000


def call_libc(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def enter(path: str) -> None:
    """Moves the thread into the namespace with this `path`, for good. Other processes than the test's use it."""
    with open(path) as namespace:
        call_libc("setns", namespace.fileno(), CLONE_NEWNET)


@contextlib.contextmanager
def returning() -> Iterator[None]:
    """Takes the thread back to its present namespace."""
    with open("/proc/thread-self/ns/net") as present:
        try:
            yield
        finally:
            call_libc("setns", present.fileno(), CLONE_NEWNET)


class Namespace:
    """A new namespace with an address, or without one the thread's present namespace."""

    def __init__(self, case: Case, address: str = "", forwards: bool = False) -> None:
        self.case, self.address = case, address
        with returning():
            if address:
                call_libc("unshare", CLONE_NEWNET)
                Path("/proc/sys/net/ipv4/ip_forward").write_text(str(int(forwards)))
                run("ip", "-batch", "-", stdin=f"link set lo up\naddress add {address}/32 dev lo\n")
            self.descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        case.callback(os.close, self.descriptor)
        self.path = f"/proc/{os.getpid()}/fd/{self.descriptor}"
        # The words before a command that is to run here.
        self.prefix = ["nsenter", f"--net={self.path}"]

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets, threads and processes that are created within it stay here, and so does a librdkafka client."""
        with returning():
            call_libc("setns", self.descriptor, CLONE_NEWNET)
            yield

    def run(self, *words: object, **more: Any) -> str:
        with self.entered():
            return run(*words, **more)

    def spawn(self, name: str, command: Sequence[object], **more: Any) -> Process:
        with self.entered():
            return self.case.spawn(name, command, **more)

    def ip(self, *lines: str) -> None:
        self.run("ip", "-batch", "-", stdin="\n".join([*lines, ""]))


class Host(Namespace):
    def __init__(self, network: Network, number: int) -> None:
        super().__init__(network.case, f"{SUBNET}.{number}")
        self.gateway = gateway = Namespace(self.case, f"{GATEWAYS}.{number}", forwards=True)
        port, to_host = f"host{number}", f"route add {self.address}"
        self.ip(
            f"link add eth0 up gso_max_segs {TRAIN_PACKETS} type veth peer name inward netns {gateway.path}",
            f"link add direct up type veth peer name {port} netns {network.tester.path}",
            f"route add {SUBNET}.0/24 via {gateway.address} dev eth0 onlink congctl {network.congestion}",
            f"route add {gateway.address} dev eth0",
            f"route add {TESTER} dev direct",
        )
        gateway.ip(
            f"link add outward up type veth peer name {port} netns {network.router.path}",
            "link set inward up",
            f"{to_host} dev inward",
            f"route add default via {ROUTER} dev outward onlink",
        )
        to_gateway = f"route add {gateway.address} dev {port}"
        network.router.ip(f"link set {port} up", to_gateway, f"{to_host} via {gateway.address}")
        network.tester.ip(f"link set {port} up", f"{to_host} dev {port}")

    def limit_sending(self, megabits: float | None, queue_ms: float = 50) -> None:
        """None lifts the limit."""
        self.limit("outward", megabits, queue_ms)

    def limit_receiving(self, megabits: float | None, queue_ms: float = 50) -> None:
        self.limit("inward", megabits, queue_ms)

    def limit_link(self, megabits: float | None, queue_ms: float = 50) -> None:
        """Limits both directions, each with its own rate and queue, as on a full-duplex link."""
        self.limit_sending(megabits, queue_ms)
        self.limit_receiving(megabits, queue_ms)

    def limit(self, device: str, megabits: float | None, queue_ms: float) -> None:
        queue = "pfifo"
        if megabits is not None:
            burst, limit = (max(int(125 * megabits * ms), BURST_BYTES_MIN) for ms in (BURST_MS, queue_ms))
            queue = f"tbf rate {megabits}mbit burst {burst} limit {limit}"
        self.gateway.run("tc", "qdisc", "replace", "dev", device, "root", *queue.split())

    def sent_bytes(self) -> int:
        """Counts what has passed the queue, with one header for each train of packets."""
        return self.passed_bytes("outward")

    def received_bytes(self) -> int:
        return self.passed_bytes("inward")

    def count_from(self, senders: Sequence[Host]) -> Callable[[], int]:
        """Returns a counter of the bytes that arrive from these hosts from now on. It leaves out dropped packets."""
        table, addresses = f"count{uuid.uuid4().hex}", ", ".join(sender.address for sender in senders)
        chain = f"chain input {{ type filter hook input priority 0; ip saddr {{ {addresses} }} counter; }}"
        self.run("nft", "-f", "-", stdin=f"table ip {table} {{\n{chain}\n}}\n")
        return lambda: int(self.run("nft", "list", "table", "ip", table).partition(" bytes ")[2].split()[0])

    def passed_bytes(self, device: str) -> int:
        with self.gateway.entered():
            return int(Path("/proc/thread-self/net/dev").read_text().partition(f"{device}:")[2].split()[8])

    def dropped_packets(self) -> int:
        return sum(queue["drops"] for queue in json.loads(self.gateway.run("tc", "-s", "-j", "qdisc")))


class Network:
    """If a test has several, it is in the newest, and reaches another within `network.tester.entered()`."""

    def __init__(self, case: Case, congestion: str = "cubic") -> None:
        self.case, self.congestion, self.outside = case, congestion, Namespace(case)
        self.router, self.tester = Namespace(case, ROUTER, forwards=True), Namespace(case, TESTER)
        self.hosts: dict[str, Host] = {}
        self.node_hosts: list[Host] = []
        case.enter_context(self.tester.entered())

    def host(self) -> Host:
        """Adds a host without limits, for clients."""
        host = Host(self, len(self.hosts) + 1)
        self.hosts[host.address] = host
        return host

    def node_host(self) -> Host:
        self.node_hosts.append(self.host())
        return self.node_hosts[-1]

    def host_of(self, it: Node | Host) -> Host:
        return it if isinstance(it, Host) else self.hosts[it.rpc.partition(":")[0]]

    def cluster(self, count: int = 3, settings: Sequence[str] = (), name: str = "node", tls: bool = False) -> Cluster:
        """Returns a cluster that is yet to be started. With `tls`, clients must trust ca.pem in the case's folder."""
        cluster = Cluster(self.case, count, settings, name)
        for node in cluster.nodes:
            host = self.node_host()
            node.program = [*host.prefix, *node.program]
            node.kafka, node.rpc, node.admin, node.http, node.registry = (
                it.replace(HOST, host.address) for it in (node.kafka, node.rpc, node.admin, node.http, node.registry)
            )
            if tls:
                issue(self.case.home, node.directory.name, "/CN=node", f"subjectAltName=IP:{host.address}")
                keys = f"ssl.keystore.location={node.directory}-with-key.pem"
                node.settings += ["listener.security.protocol.map=SSL", keys]
        for node in cluster.nodes:
            node.seeds = [seed.rpc for seed in cluster.nodes if count > 1]
        return cluster

    def limit_nodes(self, megabits: float | None, queue_ms: float = 50) -> None:
        """Limits what each node sends, to clients and to other nodes together. Receiving stays as it is."""
        for host in self.node_hosts:
            host.limit_sending(megabits, queue_ms)

    def cut(self, one: Node | Host, other: Node | Host, reject: bool = False) -> None:
        """Drops the packets between two hosts, or answers them with a reset."""
        both = f"{{ {self.host_of(one).address}, {self.host_of(other).address} }}"
        rule = f"ip saddr {both} ip daddr {both} {'reject with tcp reset' if reject else 'drop'}"
        chain = f"chain forward {{ type filter hook forward priority 0; {rule}; }}"
        self.router.run("nft", "-f", "-", stdin=f"table ip cuts {{\n{chain}\n}}\n")

    def heal(self) -> None:
        """Ends all cuts. The limits stay."""
        self.router.run("nft", "add table ip cuts; delete table ip cuts")
