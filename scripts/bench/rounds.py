"""Measures the sides of a comparison in paired rounds, and stores the results.

A turn is dropped, counted and repeated if the host took more than a tenth of the CPU time, or if the Java client hit
its EndTxn race. A turn in which no operation ends is repeated for twice as long, and fails after 16 s or more.

Kafka's turn ends when it has removed the turn's topics. It frees their files at once, which would hold up the syncs of
Katomic's next turn on the shared disk. Katomic frees files in steps.
"""

import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from clients import EMPTY, Run
from harness.measuring import STOLEN_MAX
from servers import Server

# A row may drop this many turns for each round that it needs.
DROPS_PER_ROUND = 8
# A turn in which no operation ends is repeated for twice as long, until it has lasted this many seconds.
EMPTY_SECONDS_MAX = 16

Metrics = dict[str, float]


@dataclass
class Side:
    """One server with one workload. `run` takes the seconds of warm-up and of measuring."""

    server: Server
    run: Callable[[float, float], Run]


@dataclass
class Row:
    """The rounds of one comparison, each with the metrics of every side."""

    rounds: list[dict[str, Metrics]] = field(default_factory=list)
    stolen: int = 0
    races: int = 0
    problems: list[str] = field(default_factory=list)

    def keeps(self, side: str, run: Run, stolen_max: float) -> bool:
        """Returns whether a turn counts. Otherwise it is noted as dropped, or as a problem."""
        if run.met_race():
            self.races += 1
        elif run.problems:
            self.problems.append(f"{side}: {run.problems[0]}")
        elif run.stolen > stolen_max:
            self.stolen += 1
        else:
            return True
        return False

    def values(self, side: str, metric: str) -> list[float]:
        return [sides[side][metric] for sides in self.rounds if metric in sides.get(side, {})]

    def median(self, side: str, metric: str) -> float | None:
        return statistics.median(values) if (values := self.values(side, metric)) else None

    def ratios(self, side: str, other: str, metric: str) -> list[float]:
        pairs = ((sides.get(side, {}).get(metric), sides.get(other, {}).get(metric)) for sides in self.rounds)
        return [ours / theirs for ours, theirs in pairs if ours is not None and theirs]


def run_side(side: Side, warmup: float, seconds: float) -> Run:
    # What the last run left in the page cache must not be written back during this one.
    os.sync()
    before = side.server.counters()
    run = side.run(warmup, seconds)
    side.server.settle()
    if run.problems == [EMPTY] and seconds < EMPTY_SECONDS_MAX:
        return run_side(side, warmup, 2 * seconds)
    grown = {name: value - before[name] for name, value in side.server.counters().items()}
    if grown.get("txn_commits"):
        run.metrics["entries_per_txn"] = grown["txn_entries"] / grown["txn_commits"]
    run.metrics |= grown
    return run


class Results:
    """The rows of a run, one file each, so that an interrupted run can go on."""

    def __init__(self, out: Path, is_quick: bool = False) -> None:
        self.out, self.began = out, time.monotonic()
        # A quick run's figures are not used, so it keeps turns with stolen time.
        self.stolen_max = 1.0 if is_quick else STOLEN_MAX
        self.stage = ""

    def get(self, name: str) -> Row:
        file = self.out / f"row-{name}.json"
        return Row(**json.loads(file.read_text())) if file.exists() else Row()

    def all(self) -> dict[str, Row]:
        names = (file.stem.removeprefix("row-") for file in sorted(self.out.glob("row-*.json")))
        return {name: self.get(name) for name in names}

    def put(self, name: str, row: Row) -> None:
        (self.out / f"row-{name}.json").write_text(json.dumps(vars(row)))

    def say(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        print(f"{minutes:2}:{seconds:02}  {self.stage}: {text}", file=sys.stderr, flush=True)

    def measure(self, name: str, sides: dict[str, Side], rounds: int, warmup: float, seconds: float) -> None:
        """Lets the sides take turns, in alternating order."""
        row = self.get(name)
        row.problems, dropped_max = [], row.races + row.stolen + DROPS_PER_ROUND * max(rounds, 3)
        while len(row.rounds) < rounds and not row.problems:
            self.say(f"{name}, round {len(row.rounds) + 1} of {rounds}")
            waiting, done = list(sides)[:: -1 if len(row.rounds) % 2 else 1], {}
            while waiting and not row.problems:
                run = run_side(sides[waiting[0]], warmup, seconds)
                if row.keeps(waiting[0], run, self.stolen_max):
                    done[waiting.pop(0)] = run.metrics
                elif row.races + row.stolen > dropped_max:
                    row.problems.append(f"dropped {row.stolen} turns for stolen time, {row.races} for the EndTxn race")
            if not waiting:
                row.rounds.append(done)
                self.put(name, row)
        for problem in row.problems:
            self.say(f"{name} FAILED: {problem}")
        self.put(name, row)
