"""Chooses the faults of a lasting run, and their order."""

import random
from collections.abc import Iterable
from typing import NamedTuple

# The faults that take milliseconds, as in `latency:300`, and the range to draw from when none are given.
RANGES_MS = {"latency": (90, 300), "latency-kill-leader": (90, 300), "slow-syncs-kill-leader": (450, 2000)}
# Every other fault needs three nodes.
MIN_NODES = {"partial-partition": 5}


class Choice(NamedTuple):
    """A fault, with its milliseconds if they are fixed."""

    name: str
    milliseconds: int | None = None

    def __str__(self) -> str:
        return self.name if self.milliseconds is None else f"{self.name}:{self.milliseconds}"


def parse_choice(word: str, known: list[str], nodes: int) -> Choice:
    """Parses NAME or NAME:MILLISECONDS. Raises ValueError for a fault that this cluster cannot be given."""
    name, colon, number = word.partition(":")
    if name not in known:
        raise ValueError(f"no such fault: {name}; there are: {', '.join(known)}")
    if nodes < MIN_NODES.get(name, 0):
        raise ValueError(f"{name} needs --nodes {MIN_NODES[name]}")
    if colon and name not in RANGES_MS:
        raise ValueError(f"{word}: only {', '.join(RANGES_MS)} take milliseconds")
    if colon and not (number.isdecimal() and int(number) > 0):
        raise ValueError(f"{word}: milliseconds must be a positive whole number")
    return Choice(name, int(number) if colon else None)


class Schedule:
    """Deals the chosen faults in passes. Each pass has every choice once, in an order that the seed decides."""

    def __init__(self, wanted: list[str], known: Iterable[str], nodes: int, dice: random.Random) -> None:
        names = sorted(known)
        self._choices = [parse_choice(word, names, nodes) for word in wanted]
        if not wanted:
            self._choices = [Choice(name) for name in names if nodes >= MIN_NODES.get(name, 0)]
            self._choices += [Choice(name, limit) for name, limits in RANGES_MS.items() for limit in limits]
        self._dice = dice
        self._pass: list[Choice] = []
        self.completed_a_pass = False

    def deal(self) -> Choice:
        """Returns the next fault, with milliseconds if it takes any."""
        if not self._pass:
            self._pass = self._dice.sample(self._choices, len(self._choices))
        choice = self._pass.pop()
        self.completed_a_pass |= not self._pass
        if choice.name in RANGES_MS and choice.milliseconds is None:
            return Choice(choice.name, self._dice.randint(*RANGES_MS[choice.name]))
        return choice
