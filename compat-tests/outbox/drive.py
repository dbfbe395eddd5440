#!/usr/bin/env python3
"""Workers of all languages and modes under troubles and faults, then the table; called by run.sh.

Everything happens at once, on one cluster: every language and mode is a cell with a source topic, shard topics, a group and two
workers. Cells have troubles of their own (trouble.py), and the cluster has its faults (python/faults/nemesis.py) beneath them.
The last line is the verdict; the exit code is 1 on failure.
"""

import argparse
import collections
import contextlib
import pathlib
import subprocess
import sys
import threading
import time

from confluent_kafka import KafkaException

import protected
from account import settle, written
from cells import LANGUAGES, MODES, SINGLE, SOURCE_PARTITIONS, Cell, commands
from checker import check
from counts import CountedCluster
from feed import Feeder, Reader, Watcher, create_topics
from trouble import FAULTS, Relay, complete, made, never_made, troubled

import bulk
from nemesis import Nemesis


class Failed(Exception):
    """The run cannot go on; the text is the reason."""


class Run:
    """One run: cluster, relay, cells."""

    def __init__(self, options):
        self.options, self.state = options, pathlib.Path(options.cluster)
        self.cluster = CountedCluster(options.script, options.cluster, 3)
        self.log, self.lock = open(self.state / "events.tsv", "w"), threading.Lock()
        self.bootstrap, self.relayed = self.cluster.call("bootstrap"), self.cluster.call("advertised")
        self.commands = commands(options.cache)
        self.cells = [Cell(self, language, mode) for mode in options.modes if mode in MODES for language in options.languages]
        self.cells += [Cell(self, SINGLE[mode], mode) for mode in options.modes if mode in SINGLE]
        ports = [dict(line.split("=") for line in path.read_text().split()) for path in self.state.glob("node-*/ports")]
        self.http = ",".join(f"{at['HOST']}:{at['HTTP']}" for at in ports)
        wanted = list(filter(None, options.faults.split(",")))
        self.nemesis = Nemesis(self.cluster, options.seed, wanted, lambda *words: self.note("cluster", "\t".join(words)))
        self.faults, self.troubles, self.problems, self.ending = collections.Counter(), [], [], threading.Event()
        # Of the fused mode's batches that are there again: when they were written.
        self.written = {}

    def note(self, who, words):
        with self.lock:
            print(f"{time.time():.3f}", who, words, sep="\t", file=self.log, flush=True)

    def say(self, words):
        print(f"{time.monotonic() - self.began:6.1f} s  {words}", flush=True)

    @contextlib.contextmanager
    def relay(self):
        """relay.py between the workers and the nodes."""
        control = f"{self.relayed.split(':')[0]}:{self.options.control}"
        command = [sys.executable, "-B", self.options.relay, "--listen", self.relayed, "--upstream", self.bootstrap]
        with open(self.state / "relay.log", "w+") as log:
            process = subprocess.Popen([*command, "--control", control], stdout=log, stderr=log)
            try:
                self.await_true("the relay", lambda: "ready" in (self.state / "relay.log").read_text(), 60)
                host, port = control.split(":")
                yield Relay(host, int(port))
            finally:
                process.kill()
                process.wait()

    def await_true(self, what, done, seconds):
        end = time.monotonic() + seconds
        while not done():
            if time.monotonic() > end:
                raise Failed(f"{what}: not within {seconds:.0f} s")
            time.sleep(0.1)

    def tend(self):
        """Keeps the workers alive."""
        while not self.ending.wait(0.3):
            for cell in self.cells:
                cell.tend()

    def disturb(self, relay):
        end = time.monotonic() + self.options.seconds
        with troubled(self.cells, relay) as troubles:
            self.troubles = troubles
            while time.monotonic() < end and self.nemesis.faults:
                time.sleep(self.nemesis.dice.uniform(0.5, self.options.calm))
                if time.monotonic() > end:
                    break
                names, hold = self.nemesis.round()
                self.faults.update(names)
                self.cluster.check_alive()
                done = sum(cell.committed for cell in self.cells)
                self.say(f"{' + '.join(names):40} held {hold:4.1f} s  ({done} committed)")
            time.sleep(max(0, end - time.monotonic()))

    def drain(self, feeder, watcher):
        """All that was fed is processed, or the cell is stuck."""
        if not feeder.finish():
            raise Failed("the feeder's records were not all taken")
        reader = Reader(self.relayed)
        ends = {cell.name: reader.ends(cell.source, SOURCE_PARTITIONS) for cell in self.cells}
        left, deadline = set(self.cells), time.monotonic() + self.options.patience
        while left and time.monotonic() < deadline:
            for cell in sorted(left, key=lambda cell: cell.name):
                with contextlib.suppress(KafkaException):
                    committed = watcher.committed(cell)
                    if all(committed.get(n, 0) >= end for n, end in ends[cell.name].items()):
                        left.discard(cell)
            self.cluster.check_alive()
            time.sleep(0.2)
        for cell in sorted(left, key=lambda cell: cell.name):
            self.problems.append(f"{cell.name} did not come to the end within {self.options.patience:.0f} s")

    def run(self):
        """Every client comes through the relay: the nodes advertise it."""
        self.began = time.monotonic()
        with self.relay() as relay:
            create_topics(self.relayed, [topic for cell in self.cells for topic in cell.topics()])
            if self.options.protected:
                protected.restrict(self.state, self.relayed)
            watcher = Watcher(self.relayed, self.cells)
            self.work(relay, Feeder(self.relayed, self.cells, self.options.rate, self.options.seed), watcher)
            if self.options.protected:
                self.problems += protected.problems(self.state, self.relayed)
            return self.verdicts(Reader(self.relayed), watcher)

    def work(self, relay, feeder, watcher):
        tending = threading.Thread(target=self.tend, daemon=True)
        try:
            for cell in self.cells:
                cell.begin(0), cell.begin(1)
            feeder.start(), watcher.start(), tending.start()
            self.await_true("all cells commit", lambda: all(cell.committed for cell in self.cells), 180)
            self.say("all cells commit")
            with bulk.beside(self.relayed) if self.options.bulk else contextlib.nullcontext():
                self.disturb(relay)
            self.say("all is healed; the rest is processed")
            self.drain(feeder, watcher)
        finally:
            feeder.stopping.set()
            watcher.stopping.set()
            self.ending.set()
            for thread in (feeder, watcher, tending):
                if thread.is_alive():
                    thread.join()
            for cell in self.cells:
                threading.Thread(target=cell.end, daemon=True).start()
            for worker in [worker for cell in self.cells for worker in cell.past]:
                if not worker.wait(25):
                    worker.kill()
            self.problems += [f"the counters of node {node} were not read at the end" for node in self.cluster.finish()]

    def verdicts(self, reader, watcher):
        found = {}
        for cell in self.cells:
            dispatches, digests = reader.dispatches(cell)
            samples = watcher.samples[cell.name]
            if len(samples) < 3:
                self.problems.append(f"{cell.name}: its committed offsets were seen {len(samples)} times")
            verdict = found[cell.name] = check(reader.source(cell), dispatches, cell.batches(), samples, digests)
            if cell.mode == "fused":
                seen = [(at, ends) for at, (_, ends) in zip(watcher.times[cell.name], samples)]
                self.written |= written(dispatches, cell.batches(), verdict.replayed, seen)
        # To look up in events.tsv what became of their workers.
        lines = [f"{batch}\t{count}\n" for verdict in found.values() for batch, count in sorted(verdict.replayed.items())]
        (self.state / "replayed.tsv").write_text("".join(lines))
        return found


def fused_allowance(run, verdicts):
    """Whether the cluster counted a write without a commit for each batch that is there again."""
    totals, spells, replayed = run.cluster.totals(), run.cluster.spells(), {}
    for cell in run.cells:
        if cell.mode == "fused":
            replayed |= {batch: cell.batches()[batch] for batch in verdicts[cell.name].replayed if batch in cell.batches()}
    missing, unseen = settle(run.written, spells)
    fallbacks = {name.split()[1]: count for name, count in totals.items() if name.startswith("fallbacks ") and count}
    told = {name: totals.get(name, 0) for name in ("flushes", "fused_commits", "evictions", "dropped_batches")}
    print(f"fused: {len(run.written)} batches written again; the cluster counted {told}, fallbacks {fallbacks or 'none'}")
    if young := [f"{name} ({batch.seconds:.1f} s)" for name, batch in replayed.items() if batch.seconds * 1000 < run.options.flush]:
        print(f"fused: written again though younger than the flush time: {', '.join(sorted(young)[:12])}")
    if unseen:
        print(f"fused: perhaps written while nobody could read the counters: {', '.join(unseen)}")
    lines = [f"written\t{name}\t{times[0]:.3f}\t{times[1]:.3f}\n" for name, times in sorted(run.written.items())]
    lines += [f"counted\t{spell.count}\t{spell.began:.3f}\t{spell.ended:.3f}\n" for spell in spells]
    (run.state / "account.tsv").write_text("".join(lines))
    problems = ["fused: nothing was committed fused"] * (not told["fused_commits"])
    return problems + [f"fused: {name} is there again, and no write without a commit was counted then" for name in missing]


COLUMNS = "processed lost duplicates explained replayed corrupt reordered overtaken ahead back rewinds crashes restarts troubles"


def table(run, verdicts):
    print(f"\n{'mode':13}{'language':9}" + "".join(f"{name:>11}" for name in COLUMNS.split()))
    for cell in run.cells:
        verdict = verdicts[cell.name]
        troubles = sum(sum(one.done.values()) for one in run.troubles if one.cell is cell)
        row = [verdict.processed, verdict.lost, verdict.duplicates, verdict.explained, len(verdict.replayed)]
        row += [verdict.corrupt, verdict.reordered, verdict.overtaken, verdict.ahead, verdict.back]
        row += [cell.rewinds, cell.crashes, cell.restarts, troubles]
        print(f"{cell.mode:13}{cell.language:9}" + "".join(f"{count:>11}" for count in row))
    print(f"\ncluster faults: {dict(sorted(run.faults.items()))}")
    done = made(run.troubles)
    for mode, counts in done.items():
        print(f"worker troubles, {mode}: {dict(sorted(counts.items()))}")
    return sum(counts.total() for counts in done.values())


def judge(run, verdicts, broken):
    problems = run.problems + [f"a node ended by itself: {death}" for death in run.cluster.deaths]
    if broken:
        problems.append(broken)
    troubles = 0
    if verdicts:
        troubles = table(run, verdicts)
        for cell in run.cells:
            verdict = verdicts[cell.name]
            problems += [f"{cell.name}: {fault}" for fault in verdict.faults(cell.mode)]
            problems += [f"{cell.name}: nothing was processed"] * (not verdict.processed)
            for example in verdict.examples:
                print(f"  {cell.name}: {example}")
        if any(cell.mode == "fused" for cell in run.cells):
            problems += fused_allowance(run, verdicts)
        if "restartable" in run.options.modes:
            fences = sum(log.read_text(errors="replace").count("restartable_id_fenced") for log in run.state.glob("node-*/out.log"))
            print(f"restartable: leaders fenced {fences} producers")
            # A fence needs the loss of the standby, at a time when the producer is busy.
            problems += ["restartable: no producer was ever fenced"] * (not fences and run.faults["kill-all"] >= 5)
        if not troubles or not sum(run.faults.values()):
            problems.append("nothing was disturbed")
        if complete(run.options):
            problems += never_made(run.troubles, run.faults)
    for problem in problems:
        print(f"  FAULT: {problem}")
    processed = sum(verdict.processed for verdict in verdicts.values())
    lost = sum(verdict.lost for verdict in verdicts.values())
    duplicates = sum(verdict.duplicates for verdict in verdicts.values())
    print(
        f"outbox: {'FAIL' if problems else 'PASS'} seed={run.options.seed} processed={processed} lost={lost}"
        f" duplicates={duplicates} troubles={troubles} faults={sum(run.faults.values())}"
    )
    return 1 if problems else 0


def parse():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("cluster", "script", "relay", "cache"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--control", type=int, required=True)
    parser.add_argument("--flush", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--modes", type=lambda text: text.split(","), default=MODES)
    parser.add_argument("--languages", type=lambda text: text.split(","), default=LANGUAGES)
    parser.add_argument("--faults", default=FAULTS)
    parser.add_argument("--rate", type=float, default=40)
    parser.add_argument("--pace", type=int, default=150)
    parser.add_argument("--calm", type=float, default=8)
    parser.add_argument("--patience", type=float, default=120)
    parser.add_argument("--bulk", action="store_true")
    parser.add_argument("--protected", action="store_true")
    options = parser.parse_args()
    for given, known in ((options.modes, (*MODES, *SINGLE)), (options.languages, LANGUAGES)):
        if unknown := set(given) - set(known):
            parser.error(f"no such thing: {', '.join(sorted(unknown))}; there are: {', '.join(known)}")
    return options


def main():
    run, verdicts, broken = Run(parse()), {}, None
    try:
        verdicts = run.run()
    except (Failed, KafkaException, RuntimeError, OSError, subprocess.TimeoutExpired) as error:
        broken = str(error) or repr(error)
    return judge(run, verdicts, broken)


if __name__ == "__main__":
    sys.exit(main())
