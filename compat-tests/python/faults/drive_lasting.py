"""Runs `faults.sh --lasting`: one long fault at a time, under the progress rule. Takes the arguments of drive.py."""

import argparse
import contextlib
import random
import sys
import time
from typing import Any

import drive
import probe
import progress
from final import FinalReader
from lasting import LastingNemesis, Violation
from nodes import Node
from schedule import Choice, Schedule
from sickness import HeavyClients

# At five write operations a second, a sync waits behind the segment writes for up to about this long.
THROTTLED_SYNC_SECONDS = 2.0


def step_seconds(choice: Choice) -> float:
    """Returns how long a sync or a round trip can take in the election that this fault forces."""
    if choice.name in ("slow-syncs-kill-leader", "latency-kill-leader"):
        return (choice.milliseconds or 0) / 1000
    return THROTTLED_SYNC_SECONDS if choice.name == "kill-leader-slow-disks" else 0.0


class LastingRun(drive.Run):
    """Replaces the schedule of a run. The workload, the end of the run and the checker stay the same."""

    nemesis: LastingNemesis

    def __init__(self, options: argparse.Namespace, commands: list[list[str]]) -> None:
        # The base class would refuse the names of the lasting faults.
        super().__init__(argparse.Namespace(**vars(options) | {"faults": ""}), commands)
        nodes = [Node(self.cluster, number) for number in self.cluster.nodes]
        self.probe = probe.Probe({n.number: (n.host, n.kafka_port) for n in nodes}, self.state / "history-probe.tsv")
        self.nemesis = LastingNemesis(
            self.cluster,
            options.seed,
            self.note,
            probe=self.probe,
            workloads=self.workloads,
            reader=FinalReader(self.bootstrap, drive.TOPICS),
            patience=options.patience,
        )
        wanted = list(filter(None, options.faults.split(",")))
        try:
            self.schedule = Schedule(wanted, self.nemesis.faults, options.nodes, self.nemesis.dice)
        except ValueError as error:
            raise SystemExit(f"faults: {error}") from error

    def note(self, *words: str) -> None:
        """Logs an event of the nemesis, and shows what was injected."""
        super().note(*words)
        if words[0] == "held":
            print(f"{self.elapsed():6.1f} s  {words[1]}: {words[2]}", flush=True)

    def elapsed(self) -> float:
        """Returns the seconds since the faults began."""
        return float(time.monotonic_ns() - self.began) / 1e9

    def disturb(self) -> None:
        """Injects faults until each has had its turn and the time is over."""
        self.began = time.monotonic_ns()
        self.probe.start()
        after = "the start"
        try:
            self.nemesis.await_writes(5)
            while not self.schedule.completed_a_pass or (self.done and self.elapsed() < self.options.seconds):
                choice = self.schedule.deal()
                # Drawn even for a fault that is left out, so that the seed gives the others the same draws.
                draws = random.Random(self.nemesis.dice.random())
                if choice.name in self.nemesis.faults:
                    self.switch_order()
                    after = str(choice)
                    self.inject(choice, draws)
                    self.nemesis.await_catch_up()
                    print(f"{'':10}all clients go on after {self.recover(after):.1f} s", flush=True)
        except Violation as violation:
            self.violations.append((violation.kind, f"{after}: {violation}"))
            raise drive.Failed(f"the run stopped at {after}: {violation.kind}") from violation
        finally:
            self.ended = time.monotonic_ns()
            self.probe.stop()
        if not self.done:
            raise drive.Failed("this machine can inject none of the chosen faults")

    def inject(self, choice: Choice, draws: random.Random) -> None:
        """Holds one fault, applies the progress rule, and heals the cluster."""
        bound = progress.bound_seconds(choice.name, self.options.progress_bound, step_seconds(choice))
        # A write can wait behind one sync and then needs its own; the probe allows twice that.
        self.probe.timeout = probe.TIMEOUT_SECONDS + 4 * step_seconds(choice)
        heavy = HeavyClients(self.bootstrap) if choice.name in progress.SICK else None
        injected: list[str] = []
        try:
            with heavy.at_work() if heavy else contextlib.nullcontext():
                self.probe.take_errors()
                self.nemesis.milliseconds, self.nemesis.window_start = choice.milliseconds or 0, time.monotonic()
                with self.nemesis.held(choice.name, draws, injected):
                    if injected:
                        self.done.update(injected)
                        time.sleep(progress.hold_seconds(bound))
                        self.check_progress(choice, bound)
                        if heavy:
                            self.check_heavy_progress(choice, bound, heavy)
        finally:
            self.cluster.call("heal")
            if self.cluster.down:
                self.cluster.start(*sorted(self.cluster.down))

    def check_progress(self, choice: Choice, bound: float | None) -> None:
        """Applies the progress rule to the fault that is still in force."""
        acks, start, end = list(self.probe.acks), self.nemesis.window_start, time.monotonic()
        rule = f"exempt: {progress.EXEMPT[choice.name]}" if bound is None else f"bound {bound:.1f} s"
        gap = progress.longest_gap(acks, start, end)
        print(f"{'':10}{choice} for {end - start:.1f} s: longest gap between writes {gap:.1f} s ({rule})", flush=True)
        if detail := progress.violation(acks, start, end, bound):
            self.violations.append(("no progress", f"{choice}: {detail}; the probe got {self.probe.take_errors()}"))

    def check_heavy_progress(self, choice: Choice, bound: float | None, heavy: HeavyClients) -> None:
        """Applies the progress rule to the bulk writer and the reader of old records."""
        start = self.nemesis.window_start
        end = time.monotonic()
        for client, acks in (("bulk writer", list(heavy.writes)), ("reader of old records", list(heavy.reads))):
            gap = progress.longest_gap(acks, start, end)
            print(f"{'':10}longest gap of the {client}: {gap:.1f} s", flush=True)
            if bound is not None and gap > bound:
                self.violations.append(("no progress", f"{choice}: the {client} stood still for {gap:.1f} s"))

    def read_from(self, reader: FinalReader, node: int) -> Any:
        """Reads a node's copy of all topics. After damage to disks, a replica that was not compared fails the run."""
        content = super().read_from(reader, node)
        if content is None:
            self.not_finished.append(f"node {node} never led, so its replica was not compared")
        return content

    def read_stored(self) -> Any:
        """Reads what a broken run left, unless retention deleted the start, which a reader would wait for in vain."""
        return None if any(kind == "lost write" for kind, _ in self.violations) else super().read_stored()


if __name__ == "__main__":
    sys.exit(drive.main(LastingRun))
