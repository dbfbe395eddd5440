"""Reads the addresses, files and admin pages of a cluster's nodes, and waits for their states."""

import datetime
import http.client
import pathlib
import re
import time
import urllib.request
from collections.abc import Callable

from nemesis import Cluster


def read_variables(path: pathlib.Path) -> dict[str, str]:
    """Reads a file of NAME=VALUE lines that cluster.sh wrote."""
    return dict(line.split("=", 1) for line in path.read_text().splitlines())


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    """Polls a condition, and returns whether it came true in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True


class Node:
    """One node of a cluster that cluster.sh started."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.number = number
        self.directory: pathlib.Path = cluster.directory / f"node-{number}"
        self.data = self.directory / "data" / "katomic"
        ports = read_variables(self.directory / "ports")
        self.host, self.kafka_port = ports["HOST"], int(ports["PORT"])
        self.admin_url = f"http://{self.host}:{ports['ADMIN']}"
        tag = read_variables(cluster.directory / "cluster").get("TAG")
        self.namespace = f"{tag}n{number}" if tag else None

    def pid(self) -> int:
        """Returns the id of the node's latest process."""
        return int((self.directory / "pid").read_text())

    def request(self, path: str, method: str = "GET") -> str | None:
        """Returns an admin page, or None unless the node answers with success."""
        request = urllib.request.Request(self.admin_url + path, method=method)
        try:
            with urllib.request.urlopen(request, timeout=2) as response:
                return str(response.read().decode())
        except (OSError, http.client.HTTPException):
            return None

    def gauge(self, name: str) -> int:
        """Returns a metric, or -1 if the node does not answer."""
        match = re.search(rf"^{name}(?:\{{.*\}})? (\S+)$", self.request("/metrics") or "", re.MULTILINE)
        return int(float(match[1])) if match else -1

    def applied_index(self) -> int:
        """Returns the last log index that the node itself has applied, or -1 if it does not answer."""
        return self.gauge("katomic_raft_applied_index")

    def clock_offset(self) -> float:
        """Returns by how many seconds the node's clock is ahead, or 0 if the node does not answer.

        Makes the node write a log line, and reads its time. The HTTP Date header would not follow a jump back.
        """
        if self.request("/v1/config/log_level/clock_check?level=info&expires=1", "PUT") is None:
            return 0.0
        log = (self.directory / "out.log").read_text(errors="replace")
        times = re.findall(r"^(\S+) .*the log filter was changed", log, re.MULTILINE)
        return datetime.datetime.fromisoformat(times[-1]).timestamp() - time.time() if times else 0.0


def lagging_nodes(cluster: Cluster, nodes: list[Node], seconds: float) -> list[str]:
    """Waits until every node is ready, reports a healthy cluster, and has applied all that any node had at the start.

    Returns a description of each node that did not get there. It asks each node for its own index, because a leader
    can be wrong about what a follower holds.
    """
    target = max(node.applied_index() for node in nodes)
    lagging: list[str] = []

    def caught_up() -> bool:
        cluster.check_alive()
        lagging.clear()
        for node in nodes:
            applied, ready = node.applied_index(), node.request("/v1/status/ready") is not None
            overview = cluster.page(node.number, "cluster/health_overview")
            healthy = bool(overview and overview[0]["is_healthy"])
            if applied < target or not ready or not healthy:
                lagging.append(f"node {node.number} applied {applied} of {target}, ready={ready}, is_healthy={healthy}")
        return not lagging

    wait_until(caught_up, seconds)
    return lagging
