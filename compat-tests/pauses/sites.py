"""A cluster, and a host for its clients, in a network of their own."""

import json
import os
import signal
from collections.abc import Sequence
from pathlib import Path

from applications import LIBRARIES, PARTITIONS, Application, Feed, await_progress, end_and_check, topics
from harness import COMPAT, ROOT, Case, Node, attempt, run
from harness.kafka import networked_kafka
from harness.network import Host, Network


class Site:
    """Subclasses start the nodes. `forms` names the clients' settings."""

    bootstrap: str
    feed: Feed

    def __init__(self, case: Case, forms: Sequence[str]) -> None:
        self.case, self.forms, self.network = case, forms, Network(case)
        self.clients = self.network.host()
        self.applications: list[Application] = []
        self.prefix: list[str] = []
        self.frozen: list[int] = []
        # Pauses count from here. A fault may move it.
        self.since = 0.0
        case.callback(self.thaw)

    def open(self, addresses: str) -> None:
        create = "topic", "create", *topics(LIBRARIES, self.forms), f"--partitions={PARTITIONS}"
        run(*self.prefix, self.case.binary, *create, "--bootstrap", addresses)
        self.bootstrap, self.feed = addresses, Feed(self.case, addresses)

    def start_applications(self) -> None:
        for form in self.forms:
            self.applications += [Application(self.clients, self.prefix, self.bootstrap, it, form) for it in LIBRARIES]

    def await_progress(self) -> None:
        await_progress(self.case, self.applications)

    def leading(self) -> tuple[Host, int]:
        """Returns the host and the process id of a node that leads partitions."""
        raise NotImplementedError

    def cut_off(self, host: Host) -> None:
        """The clients still reach it."""
        for other in self.network.node_hosts:
            if other is not host:
                self.network.cut(host, other)

    def vanish(self, host: Host) -> None:
        for other in self.network.hosts.values():
            if other is not host:
                self.network.cut(host, other)

    def freeze(self, pid: int) -> None:
        os.kill(pid, signal.SIGSTOP)
        self.frozen.append(pid)

    def thaw(self) -> None:
        while self.frozen:
            os.kill(self.frozen.pop(), signal.SIGCONT)

    def heal(self) -> None:
        self.network.heal()
        self.thaw()

    def check_records(self) -> None:
        self.feed.stop()
        self.heal()
        fed = self.feed.acknowledged
        self.case.wait("the consumers to read all", lambda: all(it.has_read(fed) for it in self.applications))
        end_and_check(self.applications, self.clients, self.prefix, self.bootstrap)


class Kafka(Site):
    def __init__(self, case: Case, forms: Sequence[str]) -> None:
        super().__init__(case, forms)
        addresses, self.pids = networked_kafka(self.network, 3)
        self.open(addresses)

    def leading(self) -> tuple[Host, int]:
        """Each broker leads a third of the partitions. The loss of the active controller would cost Kafka more."""
        state = self.case.home / "kafka/node-1/log/__cluster_metadata-0/quorum-state"
        place = json.loads(state.read_text())["leaderId"] % 3
        return self.network.node_hosts[place], self.pids[place]


class Katomic(Site):
    def __init__(self, case: Case, forms: Sequence[str]) -> None:
        super().__init__(case, forms)
        self.cluster = self.network.cluster(name="data")
        self.prepare()
        self.cluster.start().await_standby()
        self.open(self.cluster.bootstrap)

    def prepare(self) -> None:
        """Runs before the nodes start."""

    def leading(self) -> tuple[Host, int]:
        leader = self.cluster.leader()
        return self.network.host_of(leader), leader.pid

    def await_health(self) -> None:
        status = self.case.binary, "cluster", "status", "--admin-addr", self.cluster.nodes[0].admin
        self.case.wait("a healthy cluster", lambda: attempt(*status).returncode == 0, 0.5)

    def sent_away(self) -> float:
        return sum(it.metric(r"katomic_clients_sent_away_total\S*") for it in self.cluster.nodes if it.is_up)


def hang_library(case: Case) -> Path:
    """With it in LD_PRELOAD, a node's disk hangs while there is a file like its directory, but ending in `.hang`."""
    library = case.home / "hang.so"
    run("cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, COMPAT / "rust/wire/harness/hang.c")
    return library


class WithDisksThatHang(Katomic):
    def prepare(self) -> None:
        library = hang_library(self.case)
        for node in self.cluster.nodes:
            node.variables["LD_PRELOAD"] = str(library)

    def hang(self, node: Node) -> None:
        Path(f"{node.directory}.hang").touch()

    def heal(self) -> None:
        super().heal()
        for flag in self.case.home.glob("*.hang"):
            flag.unlink()


class WithNames(Katomic):
    """The nodes advertise names, which the clients look up in a hosts file of their own."""

    def prepare(self) -> None:
        self.prefix = self.with_hosts("hosts")
        for node in self.cluster.nodes:
            node.flags = ["--advertise-kafka-addr", f"node-{node.id}:{node.kafka.partition(':')[2]}"]
            node.program = [*self.with_hosts("true-hosts"), *node.program]

    def with_hosts(self, file: str) -> list[str]:
        self.resolve({}, file)
        script = f'mount --bind {self.case.home / file} /etc/hosts; exec "$@"'
        return ["unshare", "--mount", "sh", "-ec", script, "sh"]

    def resolve(self, stale: dict[Node, Node], file: str = "hosts") -> None:
        """Gives each key's name the address of its value."""
        lines = (f"{self.network.host_of(stale.get(it, it)).address} node-{it.id}\n" for it in self.cluster.nodes)
        # The file is mounted, so it cannot be replaced. A reader must not find it empty.
        with open(os.open(self.case.home / file, os.O_WRONLY | os.O_CREAT), "w") as hosts:
            hosts.write("".join(lines).ljust(200, "\n"))


class BehindHaproxy(Katomic):
    """It has the settings and the HAProxy of docs/reference/failover.md."""

    def prepare(self) -> None:
        self.balancer = self.network.host()
        page = (ROOT / "docs/reference/failover.md").read_text().replace("balancer.example.com", self.balancer.address)
        command, config = (page.partition(f"```{kind}\n")[2].partition("```")[0] for kind in ("sh", "haproxy"))
        for node in self.cluster.nodes:
            host = self.network.host_of(node).address
            words = command.replace("\\\n", " ").replace("node-1", host).split()
            node.listeners = words[words.index("--kafka-addr") + 1]
            node.flags = words[words.index("--advertise-kafka-addr") :]
            node.kafka, node.admin = f"{host}:9092", f"{host}:9644"
            config = config.replace(f"node-{node.id}:", f"{host}:")
        (self.case.home / "haproxy.cfg").write_text(config)

    def open(self, addresses: str) -> None:
        super().open(addresses)
        self.case.checks.append(self.balancer.spawn("haproxy", ["haproxy", "-db", "-f", "haproxy.cfg"]).check_running)
        self.bootstrap = f"{self.balancer.address}:9094"
        ask = self.case.binary, "topic", "list", "--bootstrap", self.bootstrap
        with self.clients.entered():
            self.case.wait("HAProxy", lambda: attempt(*ask).stdout)
        # The clients now stick to the first node. It leads in every second run, and relays in the others.
        self.cluster.transfer(self.cluster.nodes[int(self.case.home.name.removeprefix("run-")) % 2])
        self.cluster.await_standby()
