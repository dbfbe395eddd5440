"""The two clusters of a case: Apache Kafka, and Katomic with a link to it."""

import dataclasses
import json
import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from brokers import ScriptedCluster
from case import Case, Failure, addresses
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Cluster, Node, admin_page
from records import client_config

PROMOTE_SECONDS_MAX = 10


def start_kafka(case: Case, nodes: int) -> ScriptedCluster:
    case.say(f"starting Kafka with {nodes} nodes")
    kafka = ScriptedCluster(dataclasses.replace(case, nodes=nodes), relayed=False)
    kafka.start()
    return kafka


def create_topics(case: Case, bootstrap: str, topics: list[NewTopic]) -> None:
    admin = AdminClient(client_config(bootstrap))
    for created in admin.create_topics(topics, request_timeout=case.options.patience).values():
        created.result()

    def are_led() -> bool:
        try:
            found = admin.list_topics(timeout=10).topics
        except KafkaException:
            return False
        return all(
            it.topic in found and all(p.leader >= 0 for p in found[it.topic].partitions.values()) for it in topics
        )

    case.wait("the new topics to have leaders", are_led)


class Katomic:
    """Three nodes with a registry each, whose link copies from `source`."""

    def __init__(self, case: Case, binary: str, source: str | None, settings: Sequence[str] = ()) -> None:
        self.case, self.binary, self.source = case, binary, source
        ports = {number: addresses(case.ports(4)).split(",") for number in (1, 2, 3)}
        cluster = Cluster(Node(binary, n, case.home / f"katomic-{n}", ports[n][:3]) for n in ports)
        self.nodes, self.bootstrap = cluster.nodes, cluster.bootstrap
        self.registry = ",".join(f"http://{it[3]}" for it in ports.values())
        for node in self.nodes:
            node.settings = [f"katomic.registry.addr={ports[node.id][3]}", *settings]
            node.settings += [f"katomic.link.bootstrap.servers={source}"] if source else []
        case.cleanup.callback(self.kill, *self.nodes)
        self.start(*self.nodes)

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start()
        self.case.wait("Katomic to be ready", lambda: all(self.page(it, "/v1/status/ready") for it in nodes))

    def kill(self, *nodes: Node) -> None:
        for process in (node.process for node in nodes if node.process):
            process.kill()
            process.wait()

    def erase(self) -> None:
        self.kill(*self.nodes)
        for node in self.nodes:
            shutil.rmtree(node.directory)

    @staticmethod
    def page(node: Node, path: str) -> dict[str, Any]:
        return dict(json.loads(admin_page(node.admin, path, 5) or "{}"))

    def find_leader(self) -> Node | None:
        """Returns the node that says of itself that it leads."""
        overviews = ((node, self.page(node, "/v1/cluster/health_overview")) for node in self.nodes)
        return next((node for node, overview in overviews if overview.get("controller_id") == node.id), None)

    def leader(self) -> Node:
        self.case.wait("a leader", self.find_leader)
        return self.find_leader() or self.leader()

    def anonymous_mib(self) -> list[float]:
        """Returns each node's resident memory without mapped files."""
        texts = [Path(f"/proc/{node.process.pid}/status").read_text() for node in self.nodes if node.process]
        return [int(re.findall(r"RssAnon:\s*(\d+)", text)[0]) / 1024 for text in texts]

    def link(self, *words: str) -> str:
        command = [self.binary, "link", "--admin-addr", self.leader().admin, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failure(f"katomic link {words[0]} failed: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def status(self) -> dict[str, Any]:
        return self.page(self.leader(), "/v1/link")

    def await_round(self) -> None:
        """Waits until all has been copied that the source has now."""
        began = time.monotonic()

        def has_ended() -> bool:
            waited_ms = (time.monotonic() - began) * 1000
            age_ms = self.status().get("round_age_ms")
            return age_ms is not None and age_ms + 50 < waited_ms

        self.case.wait("a round of the link", has_ended)

    def promote(self) -> float:
        """Returns the seconds that it took."""
        began = time.monotonic()
        self.link("promote")
        took = time.monotonic() - began
        if took > PROMOTE_SECONDS_MAX:
            raise Failure(f"promote took {took:.1f} s")
        return took

    def verify(self) -> str:
        return self.link("verify", "--source", str(self.source), "--bootstrap", self.bootstrap).splitlines()[-1]
