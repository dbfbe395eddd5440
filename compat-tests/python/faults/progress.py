"""The progress rule: while a connected majority exists, writes must be acknowledged within a bound."""

from collections.abc import Iterable
from typing import NamedTuple

# An election and the first write after it need about six syncs, or round trips, in a row.
# This leaves time for a split vote.
STEPS_PER_ELECTION = 15
# A fault outlasts its bound by this much, so a cluster that stops when the fault begins exceeds the bound.
HOLD_MARGIN_SECONDS = 5.0
HOLD_WITHOUT_BOUND_SECONDS = 10.0

# The rule applies to every fault that is not listed here.
EXEMPT = {
    "kill-majority": "no majority runs",
    "kill-all": "no node runs",
    "pause-majority": "no majority runs",
    "pause-all": "no node runs",
    "power-loss-all": "no node runs",
    "power-loss-slow-disks": "no node runs",
    "cut-all": "no majority is connected",
    "cut-clients-from-leader": "the leader keeps its majority, and cannot know that clients do not reach it",
    "wipe-log": "no majority has its log",
}
# One node is sick. The rule also applies to a bulk writer and a reader of old records.
SICK = {f"{fault}-{role}" for fault in ("hang-disk", "full-disk", "starve") for role in ("leader", "follower")}


class Ack(NamedTuple):
    """An acknowledged write, or a finished read. Both times are seconds of the monotonic clock."""

    sent: float
    received: float


def bound_seconds(fault: str, base: float, step_seconds: float = 0.0) -> float | None:
    """Returns the longest time without an acknowledged write that a fault permits, or None if it is exempt."""
    return None if fault in EXEMPT else base + STEPS_PER_ELECTION * step_seconds


def hold_seconds(bound: float | None) -> float:
    """Returns how long a fault with this bound is held."""
    return HOLD_WITHOUT_BOUND_SECONDS if bound is None else bound + HOLD_MARGIN_SECONDS


def within(acks: Iterable[Ack], start: float, end: float) -> list[float]:
    """Returns, in order, the acknowledgement times of the writes that were both sent and acknowledged in a window.

    A write sent earlier may have committed before the fault. One acknowledged later may have needed the healing.
    """
    return sorted(ack.received for ack in acks if start <= ack.sent and ack.received <= end)


def longest_gap(acks: Iterable[Ack], start: float, end: float) -> float:
    """Returns the longest stretch of a window without an acknowledgement, counting its head and its tail."""
    times = [start, *within(acks, start, end), end]
    return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))


def violation(acks: list[Ack], start: float, end: float, bound: float | None) -> str | None:
    """Describes how a window breaks the progress rule, or returns None if it does not."""
    gap = longest_gap(acks, start, end)
    if bound is None or gap <= bound:
        return None
    count = len(within(acks, start, end))
    return f"no write acknowledged for {gap:.1f} s, bound {bound:.1f} s ({count} acknowledged in {end - start:.1f} s)"
