"""Serial commits on three nodes with backup and tiered storage, against the same nodes without a store.

The driver and the paired rounds are those of scripts/bench.sh.
"""

import functools
import statistics
import time

from clients import Java, Run
from commands import verdict
from harness import Case, Cluster, Failure, say
from harness.store import Store
from rounds import Results, Side
from servers import Server

# Small segments, so that segments are uploaded and evicted during every turn.
BOTH = ["log.segment.bytes=1048576"]
STORING = ["katomic.backup.retention.ms=86400000", "cloud_storage_enable_remote_write=true"]
STORING += ["log.local.retention.bytes=1"]
WORKLOAD = "txn --partitions 1 --keep-topics"
WARMUP = 1
TARGETS = {"commit_p50_ms": 1.1, "commit_p99_ms": 1.5}


def server_of(nodes: Cluster) -> Server:
    return Server(nodes.bootstrap, [node.pid for node in nodes.nodes])


def turn(java: Java, nodes: Cluster, store: Server, warmup: float, seconds: float) -> Run:
    """Runs the workload, and adds the share of one core that the store took meanwhile."""
    began, before = time.monotonic(), store.cpu_seconds()
    run = java.run(server_of(nodes), WORKLOAD, warmup, seconds)
    run.metrics["store_cores"] = (store.cpu_seconds() - before) / (time.monotonic() - began)
    return run


def check(case: Case, store: Store, rounds: int, seconds: float, baseline: str) -> str:
    clusters = {"on": Cluster(case, 3, BOTH + STORING + store.settings("latency"), "on").start()}
    clusters["off"] = Cluster(case, 3, BOTH, "off").start()
    if baseline:
        case.binary = baseline
        clusters["baseline"] = Cluster(case, 3, BOTH + STORING + store.settings("baseline"), "baseline").start()
    java, seaweed, results = Java(case.home / "driver.log"), Server("", [store.pid]), Results(case.home)
    case.callback(java.close)
    sides = {
        name: Side(server_of(nodes), functools.partial(turn, java, nodes, seaweed)) for name, nodes in clusters.items()
    }
    say("warming up the driver")
    for side in sides.values():
        side.run(0, 1.5 * seconds)
    results.stage = "latency"
    results.measure("commits", sides, rounds, WARMUP, seconds)
    row = results.get("commits")
    if row.problems:
        raise Failure(row.problems[0])
    leader = clusters["on"].leader()
    evicted, age = leader.metric("katomic_archive_evicted_bytes_total"), leader.metric("katomic_backup_age_seconds")
    uploaded = leader.metric('katomic_store_bytes_total{operation="put"}')
    say(f"the leader has uploaded {uploaded / 1e6:.1f} MB and evicted {evicted / 1e6:.1f} MB")
    if not evicted:
        raise Failure("the turns were too short or too slow to fill a segment, so tiered storage was not in use")
    if not leader.metric("katomic_backup_enabled") or age > 10:
        raise Failure(f"the backup is off, or is {age:.0f} s behind")

    figures = []
    for metric in (*TARGETS, "tps", "cpu_us"):
        ratios = row.ratios("on", "off", metric)
        ratio = statistics.median(ratios)
        text = f"{metric}: {row.median('on', metric):.2f} with the store, {row.median('off', metric):.2f} without"
        text += f"; ratio {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        say(text + (f"; {TARGETS[metric]} is {verdict(ratio <= TARGETS[metric])}" if metric in TARGETS else ""))
        figures.append(f"{metric}_ratio={ratio:.2f}")
        if ratios := row.ratios("on", "baseline", metric):
            say(f"{metric}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) of the baseline")
    busy, idle = row.median("on", "store_cores"), row.median("off", "store_cores")
    say(f"SeaweedFS took {busy:.1%} of one core in the turns with the store, and {idle:.1%} in the others")
    say(f"{len(row.rounds)} rounds; {row.stolen} turns dropped for stolen time, {row.races} for the EndTxn race")
    return " ".join([*figures, f"store_cores={busy:.3f}"])
