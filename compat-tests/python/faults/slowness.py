"""Injects network latency and slow syncs into running nodes, and verifies that they took effect."""

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
from collections.abc import Iterator

from nemesis import Cannot
from nodes import Node, wait_until

RELAY = pathlib.Path(__file__).with_name("delay.py")


def round_trip_ms(source: Node, destination: Node) -> float:
    """Measures the shortest of three TCP handshakes from one node's namespace to another node."""
    curl = ["curl", "-fsS", "-m", "20", "-o", os.devnull, "-w", "%{time_connect}"]
    command = ["nsenter", f"--net=/run/netns/{source.namespace}", *curl, destination.admin_url + "/v1/status/live"]
    runs = [subprocess.run(command, capture_output=True, text=True, check=False) for _ in range(3)]
    times = [float(run.stdout) for run in runs if run.returncode == 0]
    if not times:
        raise RuntimeError(f"node {source.number} cannot reach node {destination.number}: {runs[-1].stderr.strip()}")
    return 1000 * min(times)


@contextlib.contextmanager
def latency(nodes: list[Node], milliseconds: int) -> Iterator[float]:
    """Adds to the round trip between all nodes, and yields the measured round trip. Clients are not delayed."""
    if not nodes[0].namespace or not os.path.exists("/dev/net/tun"):
        raise Cannot("latency needs network namespaces and /dev/net/tun")
    command = [sys.executable, "-B", str(RELAY), str(milliseconds / 2), *(f"{n.namespace}={n.host}" for n in nodes)]
    # Leaving the context closes the relay's input, which ends it.
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as relay:
        if not relay.stdout or relay.stdout.readline() != "ready\n":
            raise RuntimeError("the delay relay did not start")
        measured = round_trip_ms(nodes[0], nodes[1])
        if measured < 0.95 * milliseconds:
            raise RuntimeError(f"the round trip is {measured:.0f} ms, not {milliseconds} ms")
        yield measured
        if relay.poll() is not None:
            raise RuntimeError(f"the delay relay ended early with {relay.returncode}")


@contextlib.contextmanager
def slow_syncs(node: Node, milliseconds: int) -> Iterator[None]:
    """Delays every fsync and fdatasync of a node. Enters the context once the first one has been delayed."""
    if not shutil.which("strace"):
        raise Cannot("slow syncs need strace (apt-get install strace)")
    log = node.directory / "syncs.log"
    log.write_text("")
    injection = f"inject=fsync,fdatasync:delay_enter={milliseconds}ms"
    command = ["strace", "-f", "-qq", "-T", "-e", "trace=fsync,fdatasync", "-e", injection, "-o", str(log)]
    with subprocess.Popen([*command, "-p", str(node.pid())], stdin=subprocess.DEVNULL) as tracer:
        try:
            if not wait_until(lambda: "(DELAYED)" in log.read_text() or tracer.poll() is not None, 30):
                raise RuntimeError(f"no sync of node {node.number} was delayed within 30 s")
            if tracer.poll() is not None:
                raise RuntimeError(f"strace of node {node.number} ended with {tracer.returncode}")
            yield
        finally:
            tracer.terminate()
