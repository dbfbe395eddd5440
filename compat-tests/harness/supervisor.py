"""Restarts a program that exits, as systemd or Kubernetes does."""

from collections.abc import Callable

from .case import Case
from .processes import Process


class Supervisor:
    """Every wait of the case restarts the program if it has ended. `start` gives each life a log of its own."""

    def __init__(self, case: Case, start: Callable[[int], Process]) -> None:
        self.start, self.lives = start, [start(1)]
        case.checks.append(self.revive)

    def revive(self) -> None:
        if self.lives[-1].ended():
            self.lives.append(self.start(len(self.lives) + 1))

    def lines(self, *texts: str) -> list[str]:
        return [line for life in self.lives for line in life.lines(*texts)]
