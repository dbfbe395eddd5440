"""Compares what a restored node holds with what the workers of client/transactions.go were answered."""

from collections import Counter
from dataclasses import dataclass

# A transaction has one record in each of this many partitions.
PARTS = 5
# The leader's clock and the client's are the same one, but each is read in whole milliseconds and at another moment.
CLOCK_SLACK_MS = 20

# A worker, and the number of its transaction.
Name = tuple[str, int]


@dataclass(frozen=True)
class Ending:
    """A transaction's outcome (committed, aborted or unknown), and when its EndTxn was sent and answered."""

    outcome: str
    sent_ms: int
    answered_ms: int


@dataclass
class Content:
    """The transactions in each partition, in their order there, and each group's offset."""

    partitions: list[list[Name]]
    offsets: dict[str, int]

    @staticmethod
    def parse(dump: str) -> Content:
        content = Content([[] for _ in range(PARTS)], {})
        for kind, worker, number, *part in map(str.split, dump.splitlines()):
            if kind == "offset":
                content.offsets[worker] = int(number)
            else:
                content.partitions[int(part[0])].append((worker, int(number)))
        return content

    def names(self) -> set[Name]:
        return {name for partition in self.partitions for name in partition}


class History:
    def __init__(self, journal: str) -> None:
        # A later line replaces the "unknown" that precedes a commit.
        self.endings = {
            (worker, int(number)): Ending(outcome, int(sent), int(answered))
            for worker, number, outcome, sent, answered in map(str.split, journal.splitlines())
        }
        self.acknowledged = {name: end.answered_ms for name, end in self.endings.items() if end.outcome == "committed"}

    def outcomes(self) -> Counter[str]:
        return Counter(ending.outcome for ending in self.endings.values())

    def missing(self, content: Content) -> list[tuple[int, Name]]:
        """Returns the acknowledged transactions that are absent, with the times of their answers, oldest first."""
        present = content.names()
        return sorted((answered, name) for name, answered in self.acknowledged.items() if name not in present)

    def problems(self, content: Content) -> list[str]:
        """Returns why the content is no state that the cluster was in."""
        found, present = [], content.names()
        for part, partition in enumerate(content.partitions):
            found += [f"{name} is twice in part {part}" for name, count in Counter(partition).items() if count > 1]
            found += [f"{name} is partial: it lacks part {part}" for name in present.difference(partition)]
        never = {name for name in present if name not in self.endings or self.endings[name].outcome == "aborted"}
        found += [f"{name} is visible, but was aborted" for name in never]
        newest = dict(sorted(present))
        if content.offsets != newest:
            found.append(f"the offsets are {content.offsets}, but the records end at {newest}")
        last_sent = max((self.endings[name].sent_ms for name in present - never), default=0)
        holes = (name for answered, name in self.missing(content) if answered < last_sent)
        return found + [f"{name} is missing, although a later transaction is there" for name in holes]

    def problems_at(self, moment_ms: int, content: Content, latest: Content) -> list[str]:
        """Returns why the content is not the state at that moment. `latest` is the state at a later one."""
        found = self.problems(content)
        due = (name for answered, name in self.missing(content) if answered < moment_ms - CLOCK_SLACK_MS)
        found += [f"{name} was acknowledged before the moment, and is missing" for name in due]
        ended = content.names() & self.endings.keys()
        early = (name for name in ended if self.endings[name].sent_ms > moment_ms + CLOCK_SLACK_MS)
        found += [f"{name} was committed after the moment, and is visible" for name in early]
        for part, (ours, later) in enumerate(zip(content.partitions, latest.partitions, strict=True)):
            if ours != later[: len(ours)]:
                found.append(f"part {part} has other records at its offsets than in the latest state")
        return found
