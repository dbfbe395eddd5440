"""Measures the tail of small writes over minutes, beside a steady producer that writes to many partitions."""

import threading
from collections.abc import Sequence
from pathlib import Path

import clients
import servers
from clients import Run
from rounds import Side
from servers import Server, Setup

RATE = 5000
SPREADS = (12, 1000, 10_000)
# Retention then deletes segments several times in a turn.
RETENTION = "log.retention.check.interval.ms=30000"
WINDOW_SECONDS = 5


def p99(latencies: Sequence[float]) -> float:
    return sorted(latencies)[len(latencies) * 99 // 100] if latencies else 0.0


def turn(server: Server, flags: str, out: Path, warmup: float, seconds: float, manifest: Path | None = None) -> Run:
    """Adds the maximum of each window to the metrics. A checkpoint ends when `manifest` is replaced."""
    checkpoints: set[float] = set()
    ended, file = threading.Event(), out / "samples.txt"

    def watch() -> None:
        while manifest and not ended.wait(1):
            checkpoints.update(found.stat().st_mtime for found in [manifest] if found.exists())

    threading.Thread(target=watch, daemon=True).start()
    run = clients.franz_go(server, f"{flags} -samples {file}", warmup, seconds)
    ended.set()
    if run.problems:
        return run
    samples = [(float(at), float(ms)) for at, ms in map(str.split, file.read_text().splitlines())]
    for at, ms in samples:
        name = f"window_{int(at - samples[0][0]) // WINDOW_SECONDS}_max_ms"
        run.metrics[name] = max(ms, run.metrics.get(name, 0))
    ends = sorted(end for end in checkpoints if end > samples[0][0])
    # The files of a deleted topic go after the next checkpoint.
    starts = ends[:1] if "-delete-mb" in flags else [end + 1 - WINDOW_SECONDS for end in ends]
    marked = [(any(0 <= at - start < WINDOW_SECONDS for start in starts), ms) for at, ms in samples]
    if inside := [ms for is_inside, ms in marked if is_inside]:
        run.metrics["event_p99_ratio"] = p99(inside) / p99([ms for is_inside, ms in marked if not is_inside] or inside)
    return run


def on_new_cluster(flags: str, out: Path, binary: str = "") -> Side:
    """Each turn has a cluster of its own, so that it does not pay for the deletion of the previous turn's files."""

    def run(warmup: float, seconds: float) -> Run:
        with servers.katomic(Setup(3, 2, [RETENTION], binary), out) as server:
            return turn(server, flags, out, warmup, seconds, server.cluster.leader().directory / "topics/manifest")

    return Side(Server("", []), run)
