"""Paired rounds, for the small benchmarks."""

import statistics
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from .waiting import Failure, say

# A round is dropped if a virtual machine's host took more than this share of the processors.
STOLEN_MAX = 0.1

Figures = dict[str, float]


def ticks() -> list[int]:
    """The last counter is the stolen time: proc_stat(5)."""
    return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]


def show(label: str, values: Iterable[float]) -> float:
    """Prints the median with its range, and returns it."""
    ordered = sorted(values)
    median = statistics.median(ordered)
    form = ",.0f" if median >= 100 else ".2f"
    print(f"  {label:58} {median:>9{form}}  ({ordered[0]:{form}} to {ordered[-1]:{form}})", flush=True)
    return median


def paired(title: str, count: int, sides: Mapping[str, Callable[[], Figures]]) -> list[dict[str, Figures]]:
    """Runs the sides in turns, in alternating order, and prints their figures."""
    rounds: list[dict[str, Figures]] = []
    dropped = 0
    while len(rounds) < count:
        say(f"{title}: round {len(rounds) + 1} of {count}, {dropped} dropped")
        before = ticks()
        results = {name: sides[name]() for name in list(sides)[:: -1 if len(rounds) % 2 else 1]}
        spent = [after - earlier for earlier, after in zip(before, ticks(), strict=True)]
        if spent[-1] <= STOLEN_MAX * sum(spent):
            rounds.append(results)
        elif (dropped := dropped + 1) > 8 * count:
            raise Failure(f"{title}: the host takes too much of the processors")
    for name in sides:
        for figure in rounds[0][name]:
            show(f"{name}: {figure}", (results[name][figure] for results in rounds))
    return rounds
