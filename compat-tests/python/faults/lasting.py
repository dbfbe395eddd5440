"""The faults that only `faults.sh --lasting` injects. README.md describes each.

A fault is a context, as in nemesis.py: entering injects it and yields a description, leaving undoes it.
"""

import contextlib
import random
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial

import damage
import progress
import sickness
import slowness
from confluent_kafka import TopicPartition
from final import FinalReader
from nemesis import Cluster, Nemesis
from nodes import Node, lagging_nodes, wait_until
from probe import Probe
from workload import Workload

DAY_SECONDS = 86_400
# Longer than the default retention of seven days.
SKEW_SECONDS = 8 * DAY_SECONDS
# Long enough for a leader's lease to run out, if only writes renew it.
QUIET_SECONDS = 4.0
TRANSFER_SECONDS = 15.0


class Violation(Exception):
    """The cluster broke a rule, and further faults would only obscure that. `kind` is a key of checker.KINDS."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(detail)
        self.kind = kind


def listed(nodes: list[int]) -> str:
    """Formats a set of nodes for cluster.sh."""
    return ",".join(map(str, nodes))


class LastingNemesis(Nemesis):
    """Adds the lasting and unusual faults to those of Nemesis."""

    def __init__(
        self,
        cluster: Cluster,
        seed: int,
        note: Callable[..., None],
        *,
        probe: Probe,
        workloads: list[Workload],
        reader: FinalReader,
        patience: float,
    ) -> None:
        super().__init__(cluster, seed, [], note)
        self.probe, self.workloads, self.reader, self.patience = probe, workloads, reader, patience
        self.nodes = {number: Node(cluster, number) for number in cluster.nodes}
        # The caller sets both before each fault. A fault that pauses the probe moves the start of the progress window.
        self.milliseconds = 0
        self.window_start = 0.0

    def await_catch_up(self) -> None:
        """Waits until every node has caught up, so that the next fault meets a whole cluster."""
        if lagging := lagging_nodes(self.cluster, list(self.nodes.values()), self.patience):
            raise Violation("not repaired", f"after {self.patience:.0f} s: {'; '.join(lagging)}")

    def await_writes(self, count: int) -> None:
        """Waits until the cluster has acknowledged so many new writes of the probe."""
        start = time.monotonic()
        if not wait_until(lambda: sum(ack.sent >= start for ack in self.probe.acks) >= count, self.patience):
            raise Violation("no progress", f"fewer than {count} writes acknowledged in {self.patience:.0f} s")

    def try_to_lead(self, node: int) -> str:
        """Asks for a transfer of leadership, and describes the result. A broker may refuse a node that it distrusts."""

        def leads() -> bool:
            self.cluster.call("transfer", node, check=False)
            return bool(self.cluster.leader() == node)

        return "it leads" if wait_until(leads, TRANSFER_SECONDS) else "it was not given leadership"

    def stop(self, node: int) -> None:
        """Stops a node with SIGTERM."""
        self.cluster.down.add(node)
        self.cluster.call("stop", node)

    # ---- network

    def pause_all_writes(self) -> None:
        """Stops the workload and the probe for a few seconds, so that the leader sends only heartbeats."""
        with self.probe.paused():
            try:
                for workload in self.workloads:
                    workload.process.send_signal(signal.SIGSTOP)
                time.sleep(QUIET_SECONDS)
            finally:
                for workload in self.workloads:
                    workload.process.send_signal(signal.SIGCONT)
        self.window_start = time.monotonic()

    @contextlib.contextmanager
    def fault_latency(self, draws: random.Random) -> Iterator[str]:
        """Delays all traffic between nodes, and lets the cluster fall idle once."""
        with slowness.latency(list(self.nodes.values()), self.milliseconds) as measured:
            self.pause_all_writes()
            yield f"measured round trip {measured:.0f} ms"

    @contextlib.contextmanager
    def fault_latency_kill_leader(self, draws: random.Random) -> Iterator[str]:
        """Forces an election over slow links."""
        with slowness.latency(list(self.nodes.values()), self.milliseconds) as measured:
            self.window_start = time.monotonic()
            with self.killed([self.leader(draws)], False) as killed:
                yield f"measured round trip {measured:.0f} ms, killed {killed}"

    @contextlib.contextmanager
    def fault_partial_partition(self, draws: random.Random) -> Iterator[str]:
        """Leaves a bare majority of connected followers, of which the leader reaches only one."""
        leader = self.leader(draws)
        followers = draws.sample(self.others(leader), len(self.nodes) - 1)
        majority = len(self.nodes) // 2 + 1
        bridge, unreachable, dead = followers[0], followers[1:majority], followers[majority:]
        with self.killed(dead, False), self.cut(f"{leader}|{listed(unreachable)}"):
            yield f"killed {listed(dead)}, leader {leader} reaches only {bridge}"

    # ---- one sick node

    @contextlib.contextmanager
    def sick(self, node: int, fault: AbstractContextManager[object]) -> Iterator[str]:
        """Holds a fault of one node. Before it ends, another node must lead."""
        with fault:
            yield f"node {node}"
            if self.cluster.leader() == node:
                raise Violation("no progress", f"the sick node {node} still leads")

    def hung_disk(self, node: int) -> AbstractContextManager[str]:
        """Freezes a node's file system, so that no write returns."""
        return self.sick(node, self.disk("freeze-disk", "thaw-disk", node))

    def full_disk(self, node: int) -> AbstractContextManager[str]:
        """Fills a node's file system."""
        return self.sick(node, sickness.full_disk(self.nodes[node]))

    def starved(self, node: int) -> AbstractContextManager[str]:
        """Lets a node's process run for 20 ms of every 200."""
        return self.sick(node, sickness.running(partial(sickness.starve, self.nodes[node].pid())))

    def fault_hang_disk_leader(self, draws: random.Random) -> AbstractContextManager[str]:
        """Hangs the leader's disk."""
        return self.hung_disk(self.leader(draws))

    def fault_hang_disk_follower(self, draws: random.Random) -> AbstractContextManager[str]:
        """Hangs a follower's disk."""
        return self.hung_disk(self.follower(draws))

    def fault_full_disk_leader(self, draws: random.Random) -> AbstractContextManager[str]:
        """Fills the leader's disk."""
        return self.full_disk(self.leader(draws))

    def fault_full_disk_follower(self, draws: random.Random) -> AbstractContextManager[str]:
        """Fills a follower's disk."""
        return self.full_disk(self.follower(draws))

    def fault_starve_leader(self, draws: random.Random) -> AbstractContextManager[str]:
        """Starves the leader."""
        return self.starved(self.leader(draws))

    def fault_starve_follower(self, draws: random.Random) -> AbstractContextManager[str]:
        """Starves a follower."""
        return self.starved(self.follower(draws))

    # ---- disks

    @contextlib.contextmanager
    def fault_slow_syncs_kill_leader(self, draws: random.Random) -> Iterator[str]:
        """Forces an election among nodes whose every sync is slow."""
        followers = self.others(leader := self.leader(draws))
        with contextlib.ExitStack() as stack:
            for node in followers:
                stack.enter_context(slowness.slow_syncs(self.nodes[node], self.milliseconds))
            self.window_start = time.monotonic()
            with self.killed([leader], False):
                yield f"syncs delayed on {listed(followers)}, killed {leader}"

    @contextlib.contextmanager
    def fault_revert_disk(self, draws: random.Random) -> Iterator[str]:
        """Restarts a follower from a copy that lacks entries which it has acknowledged to the current leader."""
        node = self.nodes[self.follower(draws)]
        self.cluster.kill(node.number)
        copied_at = max(other.applied_index() for other in self.nodes.values())
        copy = damage.take_copy(node.data)
        self.cluster.start(node.number)
        self.await_writes(15)
        self.await_catch_up()
        reached = node.applied_index()
        self.cluster.kill(node.number)
        damage.restore_copy(node.data, copy)
        self.cluster.start(node.number)
        yield f"node {node.number} went back from index {reached} to about {copied_at}"

    @contextlib.contextmanager
    def fault_wipe_log(self, draws: random.Random) -> Iterator[str]:
        """Leaves only lagging nodes and one that lost its log. If that one votes, acknowledged writes are lost."""
        leader = self.leader(draws)
        wiped, *followers = draws.sample(self.others(leader), len(self.nodes) - 1)
        lagging = followers[: len(self.nodes) // 2]
        complete = [leader, *followers[len(lagging) :]]
        with self.cut(f"{listed(lagging)}|{listed([wiped, *complete])}"):
            self.await_writes(5)
            self.cluster.kill(wiped, *complete)
        damage.wipe_log(self.nodes[wiped].data)
        start = time.monotonic()
        # The node stays in `cluster.down`, because refusing to start is a right answer.
        self.cluster.call("start", wiped)
        yield f"wiped {wiped}, {listed(lagging)} lagging, killed {listed(complete)}"
        if acks := progress.within(self.probe.acks, start, time.monotonic()):
            raise Violation("vote without a log", f"{len(acks)} writes were acknowledged with the vote of node {wiped}")
        self.cluster.kill(wiped)
        self.cluster.start(*complete)
        self.cluster.call("replace", wiped)
        self.cluster.down.discard(wiped)

    def read_batch(self, batch: damage.Batch) -> None:
        """Reads a damaged batch from the leader, without checking CRCs. Errors are allowed until it is repaired."""
        values: dict[int, bytes] = {}
        with self.reader.consumer(**{"check.crcs": False}) as consumer:
            consumer.assign([TopicPartition(damage.TOPIC, batch.partition, batch.offsets[0])])

            def has_all() -> bool:
                values.update((m.offset(), m.value()) for m in consumer.consume(1000, 0.5) if not m.error())
                return all(offset in values for offset in batch.offsets)

            if not wait_until(has_all, self.patience):
                raise Violation("not repaired", f"the damaged batch could not be read for {self.patience:.0f} s")
        for offset, value in values.items():
            if damage.CHANGED in value:
                raise Violation("changed value", f"{damage.TOPIC}-{batch.partition}@{offset} was read as {value!r}")

    @contextlib.contextmanager
    def flipped_bit(self, draws: random.Random, lead: bool) -> Iterator[str]:
        """Flips a bit in a checkpointed segment of one node, and demands that the file gets its bytes back."""
        node = self.nodes[self.follower(draws)]
        manifest = node.data / "topics" / "manifest"
        stopping = time.time()
        self.stop(node.number)
        # A restart cuts off what no checkpoint covers and writes it again, which would look like a repair.
        if not manifest.exists() or manifest.stat().st_mtime < stopping - 1:
            raise RuntimeError(f"node {node.number} took no checkpoint when it stopped")
        batch = damage.flip_bit(node.data, draws)
        self.cluster.start(node.number)
        detail = f"node {node.number}, {batch.path.parent.name}@{batch.offsets[0]}"
        if lead:
            detail += f", {self.try_to_lead(node.number)}"
            self.read_batch(batch)
        yield detail
        if not wait_until(batch.is_intact, self.patience):
            raise Violation("not repaired", f"the flipped bit is still on disk after {self.patience:.0f} s")

    def fault_flip_bit_leader(self, draws: random.Random) -> AbstractContextManager[str]:
        """Makes the damaged node the leader, and reads the damaged batch."""
        return self.flipped_bit(draws, lead=True)

    def fault_flip_bit_follower(self, draws: random.Random) -> AbstractContextManager[str]:
        """Leaves the damaged batch unread, so that only a scrub can find it."""
        return self.flipped_bit(draws, lead=False)

    # ---- clocks

    def check_nothing_deleted(self) -> None:
        """Demands that every partition still starts at offset 0. No record of a run is old enough for retention."""
        with self.reader.consumer() as consumer:
            for topic, partition in self.reader.partitions:
                at = TopicPartition(topic, partition)
                start, _ = self.reader.insist(lambda at=at: consumer.get_watermark_offsets(at, timeout=10))
                if start:
                    raise Violation("lost write", f"retention deleted {topic}-{partition} up to offset {start}")

    @contextlib.contextmanager
    def skewed_leader(self, draws: random.Random, seconds: int, restart: bool) -> Iterator[str]:
        """Moves the clock of the running leader, or starts a node with a moved clock and gives it leadership."""
        node = self.nodes[self.follower(draws) if restart else self.leader(draws)]
        if restart:
            self.stop(node.number)
        self.cluster.call("clock", node.number, f"{seconds:+d}")
        if restart:
            self.cluster.start(node.number)
        if not wait_until(lambda: abs(node.clock_offset() - seconds) < 10, self.patience):
            raise RuntimeError(f"node {node.number} does not show a clock that is {seconds:+d} s off")
        role = self.try_to_lead(node.number) if restart else "it led at the jump"
        yield f"node {node.number} shows {seconds // DAY_SECONDS:+d} days, {role}"
        self.cluster.call("clock", node.number, 0)
        self.check_nothing_deleted()

    def fault_clock_days_ahead(self, draws: random.Random) -> AbstractContextManager[str]:
        """Moves the running leader's clock forward."""
        return self.skewed_leader(draws, SKEW_SECONDS, restart=False)

    def fault_clock_days_behind(self, draws: random.Random) -> AbstractContextManager[str]:
        """Moves the running leader's clock back."""
        return self.skewed_leader(draws, -SKEW_SECONDS, restart=False)

    def fault_restart_days_ahead(self, draws: random.Random) -> AbstractContextManager[str]:
        """Gives leadership to a node that started with its clock ahead, and so never saw it jump."""
        return self.skewed_leader(draws, SKEW_SECONDS, restart=True)

    def fault_restart_days_behind(self, draws: random.Random) -> AbstractContextManager[str]:
        """Gives leadership to a node that started with its clock behind."""
        return self.skewed_leader(draws, -SKEW_SECONDS, restart=True)
