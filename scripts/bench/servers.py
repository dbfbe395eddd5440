"""Starts and stops the servers that the benchmark compares. scripts/bench.sh names the programs in the environment."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

KATOMIC_PORT = int(os.environ.get("BENCH_KATOMIC_PORT", "19592"))
KAFKA_PORT = int(os.environ.get("BENCH_KAFKA_PORT", "19392"))
READY_SECONDS = 120
LOCAL = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(*words: object, stdin: str = "") -> str:
    done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{words[0]} {words[1]} failed:\n{done.stderr[-2000:]}")
    return done.stdout


def local(port: int) -> str:
    return f"127.0.0.1:{port}"


@dataclass
class Server:
    """The processes of one cluster."""

    address: str
    pids: list[int]

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids)
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")

    def resident_mib(self) -> float:
        pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids)
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def counters(self) -> dict[str, float]:
        """Returns the counters whose growth during a run is recorded."""
        return {}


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


class Katomic(Server):
    def __init__(self, setup: Setup, directory: Path) -> None:
        self.setup, self.directory = setup, directory
        self.binary = setup.binary or os.environ["KATOMIC_BIN"]
        self.processes: list[subprocess.Popen[bytes]] = []
        super().__init__(",".join(map(local, self.ports(0))), [])

    def ports(self, kind: int) -> list[int]:
        """Returns the nodes' ports: clients (0), peers (1), admin API (2), relay (3), HTTP (4), registry (5)."""
        return [KATOMIC_PORT + 24 * self.setup.slot + 4 * kind + node for node in range(self.setup.nodes)]

    def command(self, node: int) -> list[str]:
        setup = self.setup
        words = [self.binary, "serve", "--node-id", str(node + 1), "--data-dir", str(self.directory / str(node + 1))]
        words += ["--kafka-addr", local(self.ports(0)[node]), "--admin-addr", local(self.ports(2)[node])]
        if setup.has_http:
            words += ["--pandaproxy-addr", local(self.ports(4)[node])]
        if setup.has_registry:
            words += ["--schema-registry-addr", local(self.ports(5)[node])]
        if setup.nodes > 1:
            advertised = self.ports(3 if setup.round_trip_micros else 1)
            words += ["--rpc-addr", local(self.ports(1)[node]), "--advertise-rpc-addr", local(advertised[node])]
            words += ["--seeds", ",".join(map(local, advertised))]
        return words + [f"--set={setting}" for setting in setup.settings]

    def start(self) -> float:
        """Starts all nodes, and returns the seconds until they are ready."""
        began, variables = time.monotonic(), os.environ | self.setup.variables
        variables.pop("KATOMIC_BIN", None)
        if self.setup.sync_micros:
            variables |= {"LD_PRELOAD": os.environ["BENCH_SLOW_SYNC"], "SLOW_SYNC_MICROS": str(self.setup.sync_micros)}
        with self.directory.with_suffix(".log").open("ab") as log:
            commands = map(self.command, range(self.setup.nodes))
            self.processes = [subprocess.Popen(words, env=variables, stdout=log, stderr=log) for words in commands]
        self.pids = [process.pid for process in self.processes]
        while any(self.get(port, "/v1/status/ready") is None for port in self.ports(2)):
            if time.monotonic() > began + READY_SECONDS or any(node.poll() is not None for node in self.processes):
                raise SystemExit(f"Katomic does not start: see {self.directory.with_suffix('.log')}")
            time.sleep(0.01)
        return time.monotonic() - began

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    @staticmethod
    def get(port: int, path: str) -> str | None:
        try:
            with LOCAL.open(f"http://{local(port)}{path}", timeout=30) as response:
                return str(response.read().decode())
        except (urllib.error.URLError, ConnectionError):
            return None

    def http_address(self, behind_leader: int) -> str:
        """Returns the HTTP address of the leader (0), or of a follower (1)."""
        leader = json.loads(self.get(self.ports(2)[0], "/v1/cluster/health_overview") or "")["controller_id"]
        return local(self.ports(4)[(leader - 1 + behind_leader) % self.setup.nodes])

    def metric_sums(self, *series: str) -> list[float]:
        """Returns, for each pattern, the sum of the matching series over all nodes."""
        text = "".join(self.get(port, "/metrics") or "" for port in self.ports(2))
        return [sum(map(float, re.findall(rf"^{pattern} (\S+)$", text, re.MULTILINE))) for pattern in series]

    def counters(self) -> dict[str, float]:
        series = {
            "txn_entries": "katomic_txn_raft_entries_total",
            "txn_commits": 'katomic_txn_total{result="committed"}',
            "fused_commits": "katomic_outbox_fused_commits_total",
        }
        return dict(zip(series, self.metric_sums(*series.values()), strict=True))

    def cli(self, *words: object, stdin: str = "") -> str:
        return run(self.binary, *words, "--bootstrap", self.address, stdin=stdin)


@contextlib.contextmanager
def katomic(setup: Setup, out: Path, keep: bool = False) -> Iterator[Katomic]:
    cluster = Katomic(setup, out / f"katomic-{setup.slot}")
    shutil.rmtree(cluster.directory, ignore_errors=True)
    with contextlib.ExitStack() as stack:
        if not keep:
            stack.callback(shutil.rmtree, cluster.directory, ignore_errors=True)
        if setup.round_trip_micros:
            routes = [f"{listen}:{target}" for listen, target in zip(cluster.ports(3), cluster.ports(1), strict=True)]
            relay = subprocess.Popen([os.environ["BENCH_RELAY"], str(setup.round_trip_micros // 2), *routes])
            stack.callback(relay.wait)
            stack.callback(relay.kill)
        stack.callback(cluster.kill)
        cluster.start()
        yield cluster


@contextlib.contextmanager
def shaped(megabits: int, out: Path) -> Iterator[Server]:
    """Runs three nodes in network namespaces. A token bucket limits what each sends. It needs root."""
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
        run(os.environ["KATOMIC_BIN"], "topic", "create", "ready", "--bootstrap", address)
        yield Server(address, [int(file.read_text()) for file in folder.glob("node-*/pid")])
    finally:
        run(*script, "down")
        shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def kafka(nodes: int, variant: str, out: Path) -> Iterator[Server]:
    """Runs Apache Kafka. The variant is plain, tuned, fsync or tv1."""
    launcher, data = Path(os.environ["BENCH_KAFKA"]), out / "kafka"
    flags = {"tuned": ["--set", "add.partitions.to.txn.retry.backoff.ms=1"], "fsync": ["--fsync"]}.get(variant, [])
    try:
        single = ["--single"] if nodes == 1 else []
        address = run(launcher / "up", "--fresh", "--data", data, "--port", KAFKA_PORT, *single, *flags).strip()
        if variant == "tv1":
            downgrade = ["downgrade", "--feature", "transaction.version=1"]
            run(launcher / "tool", "features", "--bootstrap-server", local(KAFKA_PORT), *downgrade)
        yield Server(address, [int(file.read_text()) for file in data.glob("node-*/pid")])
    finally:
        run(launcher / "down", "--data", data, "--wipe")


@contextlib.contextmanager
def floor(nodes: int) -> Iterator[Server]:
    launcher = os.environ["BENCH_FLOOR"]
    try:
        address = run(launcher, "up", "fsync3" if nodes == 3 else "fsync", "--port", KATOMIC_PORT + 200).strip()
        yield Server(address, [int(pid) for pid in (Path(os.environ["FLOOR_CACHE"]) / "pids").read_text().split()])
    finally:
        run(launcher, "down")
