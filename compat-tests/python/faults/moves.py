"""Makes the leader's link full with a low fixed limit, and counts the readers that it moves to followers."""

import collections
import contextlib
import json
import re
import threading
from collections.abc import Iterator

from harness import request
from nemesis import Cluster
from nodes import Node, wait_until

LIMIT, BYTES_PER_SECOND = "katomic.network.out.bytes.per.second", 250_000
# Added to each workload that has readers. They have no rack.
ROLES = " reader:read_committed reader:read_uncommitted"
SERIES = re.compile(r'^katomic_reader_moves_total\S*reason="(\w+)"\S* (\d+)', re.MULTILINE)


def set_limit(cluster: Cluster, bytes_per_second: int) -> None:
    address = Node(cluster, 1).admin_url.removeprefix("http://")
    body = json.dumps({"upsert": {LIMIT: bytes_per_second}})
    if not wait_until(lambda: request(address, "PUT /v1/cluster_config", body)[0] == 200, 60):
        raise RuntimeError(f"the cluster did not accept {LIMIT}")


@contextlib.contextmanager
def forced(cluster: Cluster) -> Iterator[None]:
    """Begins once readers have been moved, and lifts the limit at its end."""
    # By process and reason, since a restart resets a node's counters.
    counts: dict[tuple[int, str], int] = {}
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(1):
            for number in cluster.nodes:
                # A node that is being replaced lacks its files.
                with contextlib.suppress(OSError, ValueError, KeyError):
                    node = Node(cluster, number)
                    pid, metrics = node.pid(), node.request("/metrics") or ""
                    counts.update({(pid, reason): int(count) for reason, count in SERIES.findall(metrics)})

    def totals() -> collections.Counter[str]:
        each = (collections.Counter({reason: count}) for (_, reason), count in counts.copy().items())
        return sum(each, collections.Counter())

    set_limit(cluster, BYTES_PER_SECOND)
    threading.Thread(target=watch, daemon=True).start()
    try:
        if not wait_until(lambda: totals()["network_full"], 60):
            raise RuntimeError("no reader was moved within 60 s")
        yield
    finally:
        is_over.set()
        print(f"faults: moves of readers: {dict(totals())}", flush=True)
        set_limit(cluster, -1)
