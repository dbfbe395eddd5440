"""Apache Kafka, and the clusters of compat-tests/broker.sh, which the client suites can restart themselves."""

import os
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from .case import CONTROLLER_OFFSET, HOST, Case, addresses
from .network import Network
from .processes import COMPAT, run

LAUNCHER = Path(os.environ.get("KAFKA_PEER", COMPAT / "kafka")).resolve()


def secured_kafka(case: Case, protocol: str, settings: Sequence[str]) -> tuple[str, str, int]:
    """Starts one node with a second listener. Returns the plain address, the secured one, and the process id."""
    ports, data = case.ports(2), case.home / "kafka"
    plain, secured = addresses(ports).split(",")
    both = f"PLAINTEXT://{plain},SECURED://{secured}"
    own = [f"listeners={both},CONTROLLER://{HOST}:{ports[0] + CONTROLLER_OFFSET}", f"advertised.listeners={both}"]
    own += [f"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:{protocol}"]
    case.callback(run, LAUNCHER / "down", "--data", data)
    flags = [word for setting in [*own, *settings] for word in ("--set", setting)]
    run(LAUNCHER / "up", "--single", "--data", data, "--port", ports[0], *flags)
    return plain, secured, int((data / "node-1/pid").read_text())


def networked_kafka(network: Network, count: int, settings: Sequence[str] = ()) -> tuple[str, list[int]]:
    """Starts a node on each of `count` new hosts. Returns their addresses and process ids. It downloads no jars."""
    data, hosts = network.case.home / "kafka", [network.node_host() for _ in range(count)]
    network.case.callback(shutil.rmtree, data, ignore_errors=True)
    network.case.callback(run, LAUNCHER / "down", "--data", data)
    flags = [word for host in hosts for word in ("--host", f"{host.address}={host.path}")]
    quicker = "offsets.topic.num.partitions=6", "controlled.shutdown.enable=false"
    flags += [word for it in [*quicker, *settings] for word in ("--set", it)]
    # The second compiler would keep the cores busy for minutes.
    variables = os.environ | {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
    bootstrap = run(LAUNCHER / "up", "--data", data, *flags, env=variables).strip()
    return bootstrap, [int(file.read_text()) for file in sorted(data.glob("node-*/pid"))]


class Scripted:
    """The cluster `main` of broker.sh, with the test's folder as its STATE_DIR. `more` names further lists of ports."""

    def __init__(self, case: Case, target: str, count: int, settings: Sequence[str], more: Sequence[str] = ()) -> None:
        self.case, self.count, folder = case, count, case.home / "main"
        self.ports = {name: case.ports(count) for name in ("PORT", "RPC", "ADMIN", *more)}
        self.upstream = addresses(self.ports["PORT"])
        self.bootstrap = addresses(self.ports.setdefault("ADVERTISED", self.ports["PORT"]))
        folder.mkdir()
        program = shlex.quote(str(LAUNCHER) if target == "kafka" else case.binary)
        (case.home / "target").write_text(f"TARGET={target}\nPROGRAM={program}\n")
        (folder / "settings").write_text("".join(f"{setting}\n" for setting in settings))
        lists = "".join(f"{name}=({' '.join(map(str, ports))})\n" for name, ports in self.ports.items())
        (folder / "ports").write_text(f"NODES='{' '.join(map(str, range(1, count + 1)))}'\n{lists}")
        case.callback(self.script, "kill")

    def script(self, verb: str, *node: str, **variables: str) -> str:
        # The JVM option halves the time that Kafka takes to start.
        variables |= {"STATE_DIR": str(self.case.home), "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
        return run(COMPAT / "broker.sh", verb, "main", *node, env=os.environ | variables).strip()


class Kafka(Scripted):
    """If it is `relayed`, its nodes advertise other ports than they listen on. Its leader is the coordinator."""

    def __init__(self, case: Case, count: int, settings: Sequence[str] = (), relayed: bool = False) -> None:
        # In its controlled shutdown, a sole node lists no broker, and librdkafka may then never connect again.
        sole = ["controlled.shutdown.enable=false"] if count == 1 else []
        super().__init__(case, "kafka", count, [*settings, *sole], ["ADVERTISED"] if relayed else [])
        self.stopped = ""

    def start(self) -> Self:
        self.script("start")
        admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500})
        self.case.wait("all replicas to be in sync", lambda: self.is_in_sync(admin))
        return self

    def is_in_sync(self, admin: AdminClient) -> bool:
        try:
            metadata = admin.list_topics(timeout=5)
        except KafkaException:
            return False
        partitions = [partition for topic in metadata.topics.values() for partition in topic.partitions.values()]
        return len(metadata.brokers) == self.count and all(len(it.isrs) == len(it.replicas) for it in partitions)

    def stop_leader(self, planned: bool = False) -> None:
        self.stopped = self.script("leader")
        self.script("stop" if planned else "kill", self.stopped)

    def await_successor(self) -> None:
        self.case.wait("another node to lead", lambda: self.script("leader") != self.stopped)
