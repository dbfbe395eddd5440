"""The processes of a run: nodes, the S3 server and clients. scripts/backup.sh names the programs in the environment."""

import contextlib
import json
import os
import random
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import harness
from harness import BEGAN, Failure, T, admin_page

MIB, GIB = 1 << 20, 1 << 30
given_ports: set[int] = set()


def say(text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - BEGAN), 60)
    print(f"{minutes:2}:{seconds:02}  {text}", flush=True)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def free_address() -> str:
    """Returns a loopback address whose port is below those that the kernel gives to outgoing connections."""
    while True:
        port = random.SystemRandom().randrange(12000, 19000)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if port not in given_ports:
                given_ports.add(port)
                return f"127.0.0.1:{port}"


def until(what: str, probe: Callable[[], T | None], seconds: float = 120, every: float = 0.02) -> T:
    return harness.until(what, probe, seconds, every, report=say)


def run(*words: object, stdin: str = "", seconds: float = 900) -> str:
    command = [str(word) for word in words]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=seconds)
    if done.returncode != 0:
        raise Failure(f"{' '.join(command)} failed:\n{done.stdout[-1000:]}{done.stderr[-2000:]}")
    return done.stdout


def katomic(*words: object, stdin: str = "") -> str:
    return run(os.environ["BACKUP_KATOMIC"], *words, stdin=stdin)


def succeeds(*words: object) -> bool:
    with contextlib.suppress(Failure):
        katomic(*words)
        return True
    return False


def verified_batches(source: Sequence[str]) -> int:
    """Waits for the backup's first base, and returns the batches in a restore. Fails with the command's own error."""
    with contextlib.suppress(Failure):
        until("the backup has a base", lambda: succeeds("backup", "verify", *source), every=0.2)
    return int(json.loads(katomic("backup", "verify", "--json", *source))["batches"])


def client(*words: object) -> str:
    return run(os.environ["BACKUP_CLIENT"], *words)


def disk_bytes(path: Path) -> int:
    """Returns the space that a folder takes. Files may vanish meanwhile, which du reports and which does no harm."""
    sizes = subprocess.run(["du", "-sk", path], capture_output=True, text=True, check=False).stdout.split()
    return 1024 * int(sizes[0]) if sizes else 0


class Node(harness.Node):
    def __init__(self, node_id: int, directory: Path, settings: Sequence[str]) -> None:
        super().__init__(os.environ["BACKUP_KATOMIC"], node_id, directory, (free_address() for _ in range(3)))
        self.settings = list(settings)

    @property
    def pid(self) -> int:
        assert self.process
        return self.process.pid

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def get(self, path: str) -> str | None:
        """Returns a page of the admin port, or None. Fails if the node has ended by itself."""
        if self.process and self.process.poll() is not None:
            log = self.directory.with_suffix(".log").read_text(errors="replace")
            raise Failure(f"node {self.id} ended with {self.process.returncode}:\n{log[-2000:]}")
        return admin_page(self.admin, path, 10)

    def wait_for(self, status: str) -> None:
        until(f"node {self.id} is {status}", lambda: self.get(f"/v1/status/{status}") is not None)

    def metric(self, series: str) -> float:
        """Returns the sum of the series that match a pattern."""
        page = self.get("/metrics")
        if page is None:
            raise Failure(f"node {self.id} does not answer")
        return sum(map(float, re.findall(rf"^{series} (\S+)$", page, re.MULTILINE)))

    def peak_memory(self) -> int:
        return 1024 * int(Path(f"/proc/{self.pid}/status").read_text().partition("VmHWM:")[2].split()[0])


class Cluster(harness.Cluster[Node]):
    def __init__(self, directory: Path, count: int, settings: Sequence[str]) -> None:
        self.directory, self.settings = directory, settings
        super().__init__(Node(number, directory / str(number), settings) for number in range(1, count + 1))

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait_for("ready")

    def kill(self) -> None:
        """Kills all nodes at once."""
        for node in self.nodes:
            if node.process:
                node.process.kill()
        for node in self.nodes:
            node.kill()

    def start_another(self) -> Node:
        """Starts an empty node. It waits to be added, unless the cluster has only one node."""
        number = len(self.nodes) + 1
        node = Node(number, self.directory / str(number), self.settings)
        node.seeds = self.nodes[0].seeds
        self.nodes.append(node)
        node.start()
        node.wait_for("live")
        return node

    def leader(self) -> Node:
        def leaders() -> list[Node]:
            views = ((node, node.get("/v1/cluster/health_overview")) for node in self.nodes)
            return [node for node, view in views if view and json.loads(view)["controller_id"] == node.id]

        return until("a node leads", leaders)[0]

    def transfer(self, to: Node) -> None:
        def leads() -> bool:
            # It is refused while the node is behind, or during an election.
            succeeds("cluster", "transfer", "--to", to.id, "--admin-addr", to.admin)
            return self.leader() is to

        until(f"node {to.id} leads", leads, every=0.2)

    def create_topic(self, name: str, partitions: int, *settings: str) -> None:
        configs = (f"--config={setting}" for setting in settings)
        katomic("topic", "create", name, "--partitions", partitions, *configs, "--bootstrap", self.bootstrap)


@contextlib.contextmanager
def cluster(directory: Path, count: int, settings: Sequence[str], binary: str = "") -> Iterator[Cluster]:
    """Runs a cluster. Its data directories are deleted at the end, and its logs stay."""
    directory.mkdir()
    nodes = Cluster(directory, count, settings)
    for node in nodes.nodes:
        node.program = binary or node.program
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.kill()
        for node in nodes.nodes:
            shutil.rmtree(node.directory, ignore_errors=True)


@dataclass(frozen=True)
class Store:
    """The S3 server."""

    endpoint: str
    bucket: str
    pid: int

    def url(self, prefix: str) -> str:
        return f"s3://{self.bucket}/{prefix}"

    def settings(self, prefix: str) -> list[str]:
        """Returns a node's settings for this store, with tiered storage on."""
        return [
            f"katomic.store.url={self.url(prefix)}",
            f"katomic.store.endpoint={self.endpoint}",
            "katomic.store.credentials.source=environment",
            "remote.log.storage.system.enable=true",
        ]


def verdict(is_met: bool) -> str:
    """Speed depends on the machine, so a missed target is printed and does not fail the run."""
    return "met" if is_met else "MISSED"
