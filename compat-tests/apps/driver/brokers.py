"""The cluster of a case: started, restarted and ended."""

import abc
import os
import shlex
import signal
import subprocess
import time

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from case import COMPAT, HOST, Case, Failure, addresses
from harness import admin_page
from records import PARTITIONS, client_config

# broker.sh follows SIGTERM with SIGKILL after so many seconds.
STOP_SECONDS = 20


class Cluster(abc.ABC):
    def __init__(self, case: Case, relayed: bool) -> None:
        self.case = case
        self.ports = case.ports(case.nodes)
        self.advertised = case.ports(case.nodes) if relayed else self.ports
        self.rpc_ports = case.ports(case.nodes)
        self.admin_ports = case.ports(case.nodes)
        self.bootstrap = addresses(self.advertised)

    @abc.abstractmethod
    def start(self) -> None:
        """Starts the nodes that do not run, and returns when they serve."""

    @abc.abstractmethod
    def stop_leader(self) -> None:
        """Ends the leader with the case's signal, and returns when the process is gone."""

    def create_topics(self, *names: str) -> None:
        admin = AdminClient(client_config(self.bootstrap))
        topics = [NewTopic(name, PARTITIONS, self.case.nodes) for name in names]
        for created in admin.create_topics(topics, request_timeout=self.case.options.patience).values():
            try:
                created.result()
            except KafkaException as error:
                # The cluster is new, so this is the answer to a retry.
                if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                    raise


class ReadmeNode(Cluster):
    """One Katomic node, started as the README does: `katomic serve` with only addresses and a data directory."""

    def start(self) -> None:
        command = [self.case.options.program, "serve", "--data-dir", "katomic-data"]
        command += ["--kafka-addr", addresses(self.ports), "--admin-addr", addresses(self.admin_ports)]
        command += ["--rpc-addr", addresses(self.rpc_ports)]
        if self.advertised != self.ports:
            command += ["--advertise-kafka-addr", self.bootstrap]
        for setting in self.case.options.settings:
            command += ["--set", setting]
        self.process = self.case.spawn("katomic", command)
        self.case.checks.append(self.process.check_running)
        self.case.wait("the node to be ready", self.is_ready)

    def is_ready(self) -> bool:
        return admin_page(f"{HOST}:{self.admin_ports[0]}", "/v1/status/ready", 2) is not None

    def stop_leader(self) -> None:
        self.process.check_running()
        self.case.checks.remove(self.process.check_running)
        self.process.child.send_signal(signal.SIGTERM if self.case.planned else signal.SIGKILL)
        self.case.wait("the node to exit", self.process.ended)
        if self.case.planned and self.process.child.returncode != 0:
            raise Failure(f"the node exited with code {self.process.child.returncode} after SIGTERM")


class ScriptedCluster(Cluster):
    """Three Katomic nodes, or Kafka, run by compat-tests/broker.sh."""

    NAME = "cluster"

    def __init__(self, case: Case, relayed: bool) -> None:
        super().__init__(case, relayed)
        self.stopped: str | None = None
        folder = case.home / self.NAME
        folder.mkdir()
        options = case.options
        (case.home / "target").write_text(f"TARGET={options.target}\nPROGRAM={shlex.quote(options.program)}\n")
        settings = list(options.settings)
        if options.target == "kafka" and case.nodes == 1:
            # In a controlled shutdown its Metadata lists no broker, and librdkafka may then never connect again.
            settings.append("controlled.shutdown.enable=false")
        (folder / "settings").write_text("".join(f"{setting}\n" for setting in settings))
        ports = {"PORT": self.ports, "ADVERTISED": self.advertised, "RPC": self.rpc_ports, "ADMIN": self.admin_ports}
        lines = [f"{name}=({' '.join(map(str, values))})\n" for name, values in ports.items()]
        nodes = " ".join(str(node + 1) for node in range(case.nodes))
        (folder / "ports").write_text(f'NODES="{nodes}"\n' + "".join(lines))
        case.cleanup.callback(self.script, "kill")

    def script(self, verb: str, *node: str) -> str:
        # The JVM option halves the time that Kafka takes to start.
        env = {**os.environ, "STATE_DIR": str(self.case.home), "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
        command = [str(COMPAT / "broker.sh"), verb, self.NAME, *node]
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failure(f"broker.sh {verb} failed: {done.stderr.strip()}")
        return done.stdout.strip()

    def start(self) -> None:
        if self.stopped and self.case.nodes > 1:
            # Otherwise the old leader could be back before the election, and no other node would ever take over.
            self.case.wait("another node to lead", lambda: self.script("leader") != self.stopped)
        self.script("start", *([self.stopped] if self.stopped else []))
        if self.case.options.target == "kafka":
            admin = AdminClient(client_config(self.bootstrap))
            self.case.wait("all replicas to be in sync", lambda: self.is_in_sync(admin))

    def is_in_sync(self, admin: AdminClient) -> bool:
        try:
            metadata = admin.list_topics(timeout=5)
        except KafkaException:
            return False
        partitions = [partition for topic in metadata.topics.values() for partition in topic.partitions.values()]
        return len(metadata.brokers) == self.case.nodes and all(len(p.isrs) == len(p.replicas) for p in partitions)

    def stop_leader(self) -> None:
        self.stopped = self.script("leader")
        began = time.monotonic()
        self.script("stop" if self.case.planned else "kill", self.stopped)
        if self.case.options.target == "katomic" and self.case.planned and time.monotonic() - began >= STOP_SECONDS:
            raise Failure(f"node {self.stopped} did not exit within {STOP_SECONDS} s of SIGTERM")


def new_cluster(case: Case, relayed: bool) -> Cluster:
    if case.options.target == "katomic" and case.nodes == 1:
        return ReadmeNode(case, relayed)
    return ScriptedCluster(case, relayed)
