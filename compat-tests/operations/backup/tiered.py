"""Serves a topic that is ten times its local retention, and lets a node join it, with and without tiered storage."""

import os
import shutil
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from commands import client, create_topic, verdict
from harness import Case, Cluster, Failure, Node, attempt, run, say, until
from harness.measuring import STOLEN_MAX, ticks
from harness.processes import memory_mib
from harness.store import Store

MIB, GIB = 1 << 20, 1 << 30
TOPIC = "history"
# As in client/history.go.
RECORD_BYTES = 16 << 10
STEPS = 10
ROUNDS = 5
# The consumer has one connection. The download is measured with as many, and with as many as the node reads ahead.
STREAMS = (1, 4)
# The default katomic.segment.tail.bytes: the newest records come from memory, even if they are evicted.
TAIL_BYTES = 64 * MIB
DOWNLOADED = 'katomic_store_bytes_total{operation="get"}'


class Sizes:
    """Follows from the topic's size. At 10 GiB: 1 GiB of local retention and of cache, and default segments."""

    def __init__(self, gib: float) -> None:
        self.records = int(gib * GIB) // RECORD_BYTES
        self.total = self.records * RECORD_BYTES
        self.local = self.total // 10
        self.cache = max(self.local, 64 * MIB)
        self.segment = max(self.total // 80, 2 * MIB)
        self.log_file = min(max(self.segment, 16 * MIB), 256 * MIB)

    def settings(self) -> list[str]:
        """Returns the settings of both clusters. The Raft log is kept small, so that the copies fit on one disk."""
        log = [f"katomic.{name}.bytes={self.log_file}" for name in ("log.retained", "wal.file")]
        return [*log, f"katomic.checkpoint.bytes={2 * self.log_file}", "katomic.checkpoint.interval.ms=5000"]

    def space(self, copies: float, nodes: int) -> float:
        return copies * self.total + nodes * 6 * self.log_file + GIB


def gib(count: float) -> str:
    return f"{count / GIB:.2f} GiB"


def disk_bytes(path: Path) -> int:
    """Files may vanish meanwhile, which du reports and which does no harm."""
    return 1024 * int(attempt("du", "-sk", path).stdout.partition("\t")[0] or 0)


def fill(nodes: Cluster, sizes: Sizes, *settings: str) -> None:
    create_topic(nodes, TOPIC, 1, f"segment.bytes={sizes.segment}", *settings)
    began = time.monotonic()
    for step in range(STEPS):
        # Uploads may be slower than writes, and the three nodes share one disk.
        until(
            "uploads keep up", lambda: nodes.leader().metric("katomic_archive_pending_bytes") <= sizes.local, 300, 0.2
        )
        first, end = (sizes.records * at // STEPS for at in (step, step + 1))
        client("fill", "--bootstrap", nodes.bootstrap, "--topic", TOPIC, "--from", first, "--to", end)
        rate = end * RECORD_BYTES / (time.monotonic() - began) / 1e6
        say(f"written {gib(end * RECORD_BYTES)} of {gib(sizes.total)}, {rate:.0f} MB/s")


def compare(node: Node, first: int, end: int) -> None:
    client("compare", "--bootstrap", node.kafka, "--topic", TOPIC, "--from", first, "--to", end)


def read_everything(leader: Node, sizes: Sizes) -> str:
    """Compares every record with what was written, and watches the node's cache and disk meanwhile."""
    began, downloaded = time.monotonic(), leader.metric(DOWNLOADED)
    cache = disk = 0.0
    with ThreadPoolExecutor(1) as pool:
        reading, said = pool.submit(compare, leader, 0, sizes.records), began
        while not reading.done():
            cache, disk = (
                max(cache, leader.metric("katomic_store_cache_bytes")),
                max(disk, disk_bytes(leader.directory)),
            )
            if time.monotonic() > said + 10:
                said = time.monotonic()
                say(f"the node has downloaded {gib(leader.metric(DOWNLOADED) - downloaded)}")
            time.sleep(0.5)
        reading.result()
    took, downloaded = time.monotonic() - began, leader.metric(DOWNLOADED) - downloaded
    say(f"all {sizes.records} records are as written; {took:.1f} s, {gib(downloaded)} from the store")
    say(f"the node's peaks: cache {gib(cache)} of {gib(sizes.cache)}, data directory with the cache {gib(disk)}")
    if cache > sizes.cache:
        raise Failure("the cache has grown beyond its limit")
    return f"cache_mib={cache / MIB:.0f} directory_mib={disk / MIB:.0f}"


def speed(*words: object) -> float:
    """Returns the MB/s of a fetch or a download."""
    count, seconds = client(*words).split()
    return int(count) / float(seconds) / 1e6


def cold_against_download(leader: Node, store: Store, sizes: Sizes) -> str:
    """Each round reads another part of the evicted records, and downloads the objects of that part."""
    cluster_id = leader.json("/v1/cluster/status")["cluster_id"]
    objects = ["--url", f"{store.endpoint}/{store.bucket}", "--prefix", f"tiered/{cluster_id}/data/"]
    evicted = min(int(leader.metric("katomic_archive_evicted_bytes_total")), sizes.total - TAIL_BYTES)
    share, dropped = evicted // RECORD_BYTES // ROUNDS, 0
    rounds: list[dict[int, float]] = []
    while len(rounds) < ROUNDS:
        first = (len(rounds) + dropped) % ROUNDS * share
        # By the number of streams; 0 is the consumer.
        sides = {0: ["fetch", "--bootstrap", leader.kafka, "--topic", TOPIC, "--from", first, "--to", first + share]}
        span = ["--from", first * RECORD_BYTES, "--to", (first + share) * RECORD_BYTES]
        sides |= {streams: ["download", *objects, *span, "--streams", streams] for streams in STREAMS}
        before, downloaded = ticks(), leader.metric(DOWNLOADED)
        speeds = {side: speed(*sides[side]) for side in list(sides)[:: -1 if len(rounds) % 2 else 1]}
        after, cold = ticks(), (leader.metric(DOWNLOADED) - downloaded) / (share * RECORD_BYTES)
        plain = ", ".join(f"{speeds[streams]:.0f} with {streams} at a time" for streams in STREAMS)
        say(f"round {len(rounds) + 1}: consumer {speeds[0]:.0f} MB/s, {cold:.0%} from the store; download {plain}")
        if cold < 0.5:
            raise Failure("most of these records did not come from the store")
        if after[7] - before[7] <= STOLEN_MAX * (sum(after) - sum(before)):
            rounds.append(speeds)
        elif (dropped := dropped + 1) > 2 * ROUNDS:
            raise Failure("the host takes too much of the CPU")
    figures = [f"cold_mb_per_s={statistics.median(speeds[0] for speeds in rounds):.0f}"]
    for streams in STREAMS:
        ratios = [speeds[0] / speeds[streams] for speeds in rounds]
        ratio, plain_speed = statistics.median(ratios), statistics.median(speeds[streams] for speeds in rounds)
        say(
            f"cold consumer ÷ download, {streams} at a time ({plain_speed:.0f} MB/s): {ratio:.2f}"
            f" ({min(ratios):.2f} to {max(ratios):.2f}), {dropped} rounds dropped; 0.7 is {verdict(ratio >= 0.7)}"
        )
        figures.append(f"cold_to_download_{streams}={ratio:.2f}")
    return " ".join(figures)


def add(node: Node, leader: Node) -> None:
    """Returns when the node votes."""

    def is_added() -> bool:
        try:
            run(node.case.binary, "cluster", "add", node.rpc, "--admin-addr", leader.admin)
        except Failure as failure:
            if "still looks for a cluster" in str(failure):
                return False
            raise
        return True

    until(f"node {node.id} has found the cluster", is_added, 120, 0.02)


def join(nodes: Cluster, sizes: Sizes) -> float:
    """Returns the seconds from the start of a new node until it votes. It must then serve both ends as leader."""
    leader = nodes.leader()
    os.sync()
    # Time for the checkpoint of the last writes, so that both clusters are at rest.
    time.sleep(6)
    began = said = time.monotonic()
    node = Node(nodes.case, leader.settings, len(nodes.nodes) + 1, nodes.name)
    node.seeds = [it.rpc for it in nodes.nodes]
    nodes.nodes.append(node.launch().ready("live"))
    with ThreadPoolExecutor(1) as pool:
        adding = pool.submit(add, node, leader)
        while not adding.done():
            if time.monotonic() > said + 10:
                said = time.monotonic()
                say(f"node {node.id} has copied {gib(disk_bytes(node.directory))}")
            time.sleep(0.02)
        adding.result()
    took = time.monotonic() - began
    say(f"node {node.id} votes after {took:.1f} s, with {gib(disk_bytes(node.directory))} on its disk")
    nodes.transfer(node)
    sample = sizes.records // 50
    compare(node, 0, sample)
    compare(node, sizes.records - sample, sizes.records)
    return took


def with_tiering(case: Case, store: Store, sizes: Sizes) -> tuple[str, float]:
    settings = [*sizes.settings(), *store.settings("tiered"), f"katomic.store.cache.bytes={sizes.cache}"]
    nodes = Cluster(case, 3, settings, "tiered").start()
    fill(nodes, sizes, "remote.storage.enable=true", f"local.retention.bytes={sizes.local}")
    leader, least = nodes.leader(), sizes.total - sizes.local - 2 * sizes.segment
    until("all sealed segments are archived", lambda: not leader.metric("katomic_archive_pending_bytes"), 300, 0.2)
    until("the leader has evicted", lambda: leader.metric("katomic_archive_evicted_bytes_total") >= least, 300, 0.2)
    memory = memory_mib(leader.pid, "VmHWM")
    # This resets the peak: proc_pid_clear_refs(5).
    Path(f"/proc/{leader.pid}/clear_refs").write_text("5")
    os.sync()
    figures = [read_everything(leader, sizes), cold_against_download(leader, store, sizes)]
    reading = memory_mib(leader.pid, "VmHWM")
    say(f"the node's peak memory: {memory:.0f} MiB while writing, {reading:.0f} MiB while reading")
    if nodes.leader() is not leader:
        raise Failure("the leader has changed, so the figures are not those of one node")
    return " ".join([*figures, f"memory_mib={reading:.0f}"]), join(nodes, sizes)


def check(case: Case, store: Store, size_gib: float, untiered_nodes: int) -> str:
    sizes, free = Sizes(size_gib), shutil.disk_usage(case.home).free
    # The store has one copy, each node up to 0.3 of one while it is written, and the leader its cache.
    needed = max(sizes.space(2, 4), sizes.space((untiered_nodes or 1) + 1, (untiered_nodes or 1) + 1))
    if free < needed:
        raise Failure(
            f"this needs {gib(needed)} in {case.home}, and {gib(free)} are free; set TMPDIR or a smaller `gib`"
        )
    count = untiered_nodes or (3 if free >= sizes.space(4, 4) else 1)
    say(f"{gib(free)} are free, and four untiered nodes need {gib(sizes.space(4, 4))}")

    # This goes first: the store keeps its objects until the end.
    say(f"without tiered storage, a node joins {count}")
    nodes = Cluster(case, count, sizes.settings(), "untiered")
    # A sole node opens its peer port only with seeds.
    nodes.nodes[0].seeds = [node.rpc for node in nodes.nodes]
    nodes.start()
    fill(nodes, sizes)
    untiered = join(nodes, sizes)
    nodes.erase()
    say(f"with tiered storage and {gib(sizes.local)} of local retention, on three nodes")
    figures, tiered = with_tiering(case, store, sizes)
    ratio = tiered / untiered
    say(
        f"one join each: {tiered:.1f} s into 3 tiered nodes ÷ {untiered:.1f} s into {count} untiered:"
        f" {ratio:.3f}; 0.2 is {verdict(ratio <= 0.2)}"
    )
    return f"{figures} join_seconds={tiered:.1f} untiered_join_seconds={untiered:.1f} untiered_nodes={count}"
