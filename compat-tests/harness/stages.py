"""Groups the tests into stages, and keeps their results. `Stages` is a plugin of pytest."""

from dataclasses import dataclass, field
from pathlib import Path

import pytest

from .needs import lacks

TIERS = "gate", "extended", "full"


@dataclass
class Stage:
    name: str
    tier: str
    items: list[pytest.Item] = field(default_factory=list)
    seconds: float = 0
    finished: int = 0
    # Empty until it is known.
    result: str = ""

    def marks(self, name: str) -> list[pytest.Mark]:
        return [mark for item in self.items for mark in item.iter_markers(name)]

    def shows(self) -> str:
        """Returns the description, which one of the stage's tests may give."""
        return next((mark.kwargs["shows"] for mark in self.marks("stage") if "shows" in mark.kwargs), "")

    def missing(self) -> list[str]:
        names = {"cargo", "curl", *(name for mark in self.marks("needs") for name in mark.args)}
        return sorted(filter(None, map(lacks, names)))

    def phase(self) -> str:
        return next((name for name in ("build", "alone") if self.marks(name)), "shared")

    def row(self) -> str:
        over = [mark.args[0] for mark in self.marks("budget") if self.seconds > mark.args[0]]
        warning = f", but over its budget of {over[0]} s" if over and self.result == "passed" else ""
        return f"{self.name:24} {self.seconds:6.0f} s  {self.result or 'not run'}{warning}"


class Stages:
    """`records` gets a file for each stage that passes, and one with the output of each stage that fails."""

    def __init__(self, records: Path) -> None:
        self.records = records
        self.by_name: dict[str, Stage] = {}
        self.by_test: dict[str, Stage] = {}

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        for item in session.items if session.config.option.collectonly else ():
            names, tiers = [*item.iter_markers("stage")], [tier for tier in TIERS if item.get_closest_marker(tier)]
            if not names or len(tiers) != 1:
                raise pytest.UsageError(f"{item.nodeid} needs the marker `stage`, and that of one tier")
            stage = self.by_name.setdefault(names[0].args[0], Stage(names[0].args[0], tiers[0]))
            if not (session.config.option.short and item.get_closest_marker("long")):
                stage.items.append(item)
                self.by_test[item.nodeid] = stage

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # xdist appends the test's group.
        stage = self.by_test[report.nodeid.partition("@")[0]]
        stage.seconds += 0 if isinstance(report, pytest.SubtestReport) else report.duration
        stage.finished += report.when == "teardown"
        if report.failed:
            stage.result = f"FAILED; repeat it with --only {stage.name}"
            with (self.records / f"{stage.name}.log").open("a") as log:
                print(report.capstdout, report.capstderr, report.longreprtext, sep="\n", file=log)
        elif report.skipped and isinstance(report.longrepr, tuple):
            stage.result = stage.result or f"skipped: {report.longrepr[2].removeprefix('Skipped: ')}"
        elif stage.finished == len(stage.items) and not stage.result:
            stage.result = "passed"
            (self.records / f"{stage.name}.passed").write_text(f"{stage.seconds:.0f}")

    def resume(self) -> None:
        for record in self.records.glob("*.passed"):
            stage = self.by_name[record.stem]
            stage.seconds, stage.result = float(record.read_text()), "passed before"
