"""Starts and stops the servers that the benchmark compares. scripts/bench.sh names the programs in the environment."""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness import HTTP, REGISTRY, Case, Cluster, run, until
from harness.processes import cpu_seconds, memory_mib

KATOMIC_PORT = int(os.environ.get("BENCH_KATOMIC_PORT", "19592"))
KAFKA_PORT = int(os.environ.get("BENCH_KAFKA_PORT", "19392"))


def local(port: int) -> str:
    return f"127.0.0.1:{port}"


@dataclass
class Server:
    """The processes of one cluster."""

    address: str
    pids: list[int]

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids))

    def resident_mib(self) -> float:
        return sum(map(memory_mib, self.pids))

    def counters(self) -> dict[str, float]:
        """Returns the counters whose growth during a run is recorded."""
        return {}

    def settle(self) -> None:
        """Waits until the work that a turn has left behind cannot disturb another server."""


@dataclass
class Kafka(Server):
    data: Path

    def settle(self) -> None:
        """Kafka frees a deleted topic's files at once, a second later. That would hold up the next server's syncs."""
        # The brokers learn of a deletion after its response.
        time.sleep(0.2)
        until("Kafka has removed its deleted topics", lambda: not any(self.data.glob("node-*/*/*-delete")))


@dataclass(frozen=True)
class Setup:
    """How a Katomic cluster runs. Clusters that run at the same time need different slots."""

    nodes: int
    slot: int = 0
    settings: Sequence[str] = ()
    binary: str = ""
    sync_micros: int = 0
    round_trip_micros: int = 0
    has_http: bool = False
    variables: dict[str, str] = field(default_factory=dict)
    has_registry: bool = False
    has_fsync: bool = True


class Katomic(Server):
    def __init__(self, setup: Setup, case: Case) -> None:
        settings = [*setup.settings, *[HTTP] * setup.has_http, *[REGISTRY] * setup.has_registry]
        self.setup, self.cluster = setup, Cluster(case, setup.nodes, settings, f"katomic-{setup.slot}")
        for at, node in enumerate(self.cluster.nodes):
            node.kafka, node.rpc, node.admin, _, node.http, node.registry = (local(self.ports(n)[at]) for n in range(6))
            if setup.nodes > 1:
                node.seeds = list(map(local, self.ports(3 if setup.round_trip_micros else 1)))
                node.flags = ["--advertise-rpc-addr", node.seeds[at]]
            node.flags += [] if setup.has_fsync else ["--unsafe-bypass-fsync"]
            node.variables |= setup.variables
            if setup.sync_micros:
                node.variables.update(LD_PRELOAD=os.environ["BENCH_SLOW_SYNC"], SLOW_SYNC_MICROS=str(setup.sync_micros))
        self.cli = self.cluster.cli
        super().__init__(self.cluster.bootstrap, [])

    def ports(self, kind: int) -> list[int]:
        """Returns the nodes' ports: clients (0), peers (1), admin API (2), relay (3), HTTP (4), registry (5)."""
        return [KATOMIC_PORT + 24 * self.setup.slot + 4 * kind + node for node in range(self.setup.nodes)]

    def start(self) -> float:
        """Starts all nodes, and returns the seconds until they are ready."""
        began = time.monotonic()
        self.pids = [node.pid for node in self.cluster.start().nodes]
        return time.monotonic() - began

    def http_address(self, behind_leader: int) -> str:
        """Returns the HTTP address of the leader (0), or of a follower (1)."""
        return (self.cluster.follower() if behind_leader else self.cluster.leader()).http

    def metric_sums(self, *series: str) -> list[float]:
        """Returns, for each pattern, the sum of the matching series over all nodes. Each node is read once."""
        return [sum(values) for values in zip(*(node.metrics(*series) for node in self.cluster.nodes), strict=True)]

    def counters(self) -> dict[str, float]:
        series = {
            "txn_entries": "katomic_txn_raft_entries_total",
            "txn_commits": 'katomic_txn_total{result="committed"}',
            "fused_commits": "katomic_outbox_fused_commits_total",
        }
        return dict(zip(series, self.metric_sums(*series.values()), strict=True))


@contextlib.contextmanager
def katomic(setup: Setup, out: Path, keep: bool = False) -> Iterator[Katomic]:
    with Case(setup.binary or os.environ["KATOMIC_BIN"], out) as case:
        server, case.patience = Katomic(setup, case), 120
        server.cluster.erase()
        if not keep:
            case.callback(server.cluster.erase)
        if setup.round_trip_micros:
            routes = [f"{listen}:{target}" for listen, target in zip(server.ports(3), server.ports(1), strict=True)]
            case.spawn("relay", [os.environ["BENCH_RELAY"], setup.round_trip_micros // 2, *routes])
        server.start()
        yield server


@contextlib.contextmanager
def shaped(megabits: int, out: Path) -> Iterator[Server]:
    """Runs three nodes in network namespaces. Token buckets limit what each sends and receives. It needs root."""
    folder = out / "shaped"
    script = [Path(__file__).parents[1] / "cluster.sh", "--dir", folder]
    try:
        address = run(*script, "up", "--no-disks", "--no-clock").strip()
        facts = dict(line.split("=", 1) for line in (folder / "cluster").read_text().splitlines())
        if facts["NET"] != "namespaces":
            raise SystemExit("limiting the bandwidth needs network namespaces")
        for node in (1, 2, 3):
            bucket = f"tbf rate {megabits}mbit burst 128kb latency 50ms"
            run(*f"tc -n {facts['TAG']}n{node} qdisc add dev eth0 root {bucket}".split())
            run(*f"tc qdisc add dev {facts['TAG']}h{node} root {bucket}".split())
        run(os.environ["KATOMIC_BIN"], "topic", "create", "ready", "--bootstrap", address)
        yield Server(address, [int(file.read_text()) for file in folder.glob("node-*/pid")])
    finally:
        run(*script, "down")
        shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def kafka(nodes: int, variant: str, out: Path, *settings: str, round_trip_micros: int = 0) -> Iterator[Server]:
    """Runs Apache Kafka. The variant is plain, tuned, fsync or tv1."""
    launcher, data = Path(os.environ["BENCH_KAFKA"]), out / "kafka"
    flags = {"tuned": ["--set", "add.partitions.to.txn.retry.backoff.ms=1"], "fsync": ["--fsync"]}.get(variant, [])
    flags += [word for setting in settings for word in ("--set", setting)]
    relay = None
    try:
        if round_trip_micros:
            routes = (f"{KAFKA_PORT + 20 + node}:{KAFKA_PORT + 10 + node}" for node in range(nodes))
            relay = subprocess.Popen([os.environ["BENCH_RELAY"], str(round_trip_micros // 2), *routes])
            flags += ["--relay", str(KAFKA_PORT + 20)]
        single = ["--single"] if nodes == 1 else []
        address = run(launcher / "up", "--fresh", "--data", data, "--port", KAFKA_PORT, *single, *flags).strip()
        if variant == "tv1":
            downgrade = ["downgrade", "--feature", "transaction.version=1"]
            run(launcher / "tool", "features", "--bootstrap-server", local(KAFKA_PORT), *downgrade)
        yield Kafka(address, [int(file.read_text()) for file in data.glob("node-*/pid")], data)
    finally:
        run(launcher / "down", "--data", data, "--wipe")
        if relay:
            relay.kill()
            relay.wait()


@contextlib.contextmanager
def floor(nodes: int) -> Iterator[Server]:
    launcher = os.environ["BENCH_FLOOR"]
    try:
        address = run(launcher, "up", "fsync3" if nodes == 3 else "fsync", "--port", KATOMIC_PORT + 200).strip()
        yield Server(address, [int(pid) for pid in (Path(os.environ["FLOOR_CACHE"]) / "pids").read_text().split()])
    finally:
        run(launcher, "down")
