"""Finds the transactions that one fault has aborted.

A transaction is blamed on a fault only if its client saw it fail, and a node's log names a lost leader as the cause.
It is excused if more than one node was disturbed since its producer began the last transaction that it committed.
"""

import collections
import math
import pathlib
import re
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

SECOND = 10**9
# The faults that may abort nothing if they come alone.
ONE_NODE = re.compile(
    r"(kill|stop|pause|cut|slow-disk|freeze-disk|hang-disk|full-disk|starve|clock|flip-bit)-(leader|follower)|cut-leader-(in|out|from-all)"
    r"|cut-one-link|cut-clients-from-leader|transfer|replace|revert-disk|(clock|restart)-days-(ahead|behind)"
)
LOST = {"leader_lost", "restartable_id_fenced"}
# These can also follow a timeout or an expelled member, which a log then names too. And a deposed leader logs
# `entry_lost` for a transaction that goes on under its successor. So they count only with the abortable error.
UNEXPLAINED = {"aborted_under_earlier_leader", "entry_lost"}
ABORTABLE = {"TransactionAbortableException", "InvalidPidMappingException", "UNKNOWN_PRODUCER_ID"}
# The client ended the transaction by its own choice or clock.
CLIENTS_OWN = re.compile(r"wanted|left|.*Timeout.*|.*TIMED_OUT.*")
LOG_LINE = re.compile(r'the broker aborted a transaction.* transactional_id="(.*?)" cause="(\w+)"')
# A machine that stands still for this long disturbs all nodes.
STALL = SECOND
# A node may write its line after it has answered the client.
LOG_DELAY = SECOND


class Span(NamedTuple):
    """Nanoseconds of the monotonic clock."""

    began: float
    ended: float

    def overlaps(self, other: Span) -> bool:
        return self.began <= other.ended and other.began <= self.ended


class Logged(NamedTuple):
    """A node's line about an abort, which it wrote at some time in `span`."""

    span: Span
    name: str
    cause: str


@dataclass
class Failed:
    """A transaction that failed. `since` is the begin of its producer's last committed one."""

    name: str
    number: str
    why: str
    span: Span
    since: int


class Outcomes:
    """Takes the same events as the checker, and keeps the transactions that failed against their client's will."""

    def __init__(self) -> None:
        self.failed: list[Failed] = []
        self._began: dict[str, int] = {}
        self._committed: dict[str, int] = {}

    def event(self, at: int, kind: str, words: Sequence[str]) -> None:
        if kind == "begin":
            self._began[words[0]] = at
        elif kind == "committed":
            self._committed[words[0]] = self._began[words[0]]
        elif kind in ("aborted", "unknown") and not CLIENTS_OWN.fullmatch(words[2]):
            name, number, why = words
            self.failed.append(Failed(name, number, why, Span(self._began[name], at), self._committed.get(name, 0)))


class Watch:
    """Notes when faults may abort, and follows the nodes' logs, whose own times a clock fault falsifies."""

    def __init__(self, logs: Sequence[pathlib.Path] = ()) -> None:
        self.logged: list[Logged] = []
        self.excused: list[Span] = []
        self.single_faults = 0
        self._faults: list[tuple[int, str]] = []
        self._positions = dict.fromkeys(logs, 0)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)

    def fault_begins(self, at: int, name: str) -> None:
        self._faults.append((at, name))

    def cluster_is_whole(self, at: float) -> None:
        """Ends the faults so far. Until now, each has overlapped with the others."""
        if len(self._faults) == 1 and ONE_NODE.fullmatch(self._faults[0][1]):
            self.single_faults += 1
        elif self._faults:
            self.excused.append(Span(self._faults[0][0], at))
        self._faults.clear()

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()
        self.cluster_is_whole(math.inf)

    def _follow(self) -> None:
        before, is_last = time.monotonic_ns(), False
        while not is_last:
            is_last = self._stopping.wait(0.1)
            reading = time.monotonic_ns()
            found = [match for log in self._positions for match in LOG_LINE.findall(self._new_lines(log))]
            span = Span(before, time.monotonic_ns())
            self.logged += [Logged(span, name, cause) for name, cause in found]
            if span.ended - span.began > STALL:
                self.excused.append(span)
            before = reading

    def _new_lines(self, log: pathlib.Path) -> str:
        with log.open("rb") as file:
            file.seek(self._positions[log])
            lines, end, _ = file.read().rpartition(b"\n")
        self._positions[log] += len(lines + end)
        return lines.decode(errors="replace")

    def needless(self, outcomes: Outcomes) -> Iterator[str]:
        """Describes each transaction that one fault has aborted."""
        for it in outcomes.failed:
            ended = it.span.ended + LOG_DELAY
            during, lately = Span(it.span.began, ended), Span(it.since, ended)
            lines = [line for line in self.logged if line.name == it.name]
            causes = {line.cause for line in lines if line.span.overlaps(during)}
            is_explained = any(line.span.overlaps(lately) for line in lines if line.cause not in UNEXPLAINED)
            blamed = causes & (LOST | UNEXPLAINED if it.why in ABORTABLE and not is_explained else LOST)
            if blamed and not any(span.overlaps(lately) for span in self.excused):
                yield f"{it.name} {it.number} got {it.why} at {it.span.ended}; the cause: {', '.join(sorted(blamed))}"

    def summary(self) -> str:
        causes = dict(sorted(collections.Counter(line.cause for line in self.logged).items()))
        return f"{self.single_faults} faults came alone and may abort nothing; the nodes logged these aborts: {causes}"
