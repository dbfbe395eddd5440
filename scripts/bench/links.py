"""The sizes and the rows of the benchmark of limited links, which wide.py measures."""

from collections.abc import Iterator
from dataclasses import dataclass

GROUPS = (1, 4, 16)
SHORT_QUEUE_MS = 5
FRANZ_READERS, FRANZ_PARTITIONS = 12, 24


@dataclass(frozen=True)
class Links:
    megabits: float = 80
    queue_ms: float = 50
    congestion: str = "cubic"
    # Seconds from the last group's assignment to the measured span.
    settle: float = 5

    @property
    def bytes_per_second(self) -> float:
        return self.megabits * 1e6 / 8


def beside_groups(title: str, row: str, count: int) -> Iterator[tuple[str, str, str]]:
    title = f"{title}, {count} group{'s' * (count > 1)}"
    yield f"{title}: reads ÷ bandwidth", row, f"{count}/received"
    yield f"{title}: a small write's added wait, ms", row, f"{count}/wait_ms"
    yield f"{title}: the same in full queues", row, f"{count}/wait_queues"
    if count == GROUPS[-1]:
        yield f"{title}: the slowest small write, ms", row, f"{count}/slowest_ms"


def figures() -> Iterator[tuple[str, str, str]]:
    """Yields the title, the row and the metric of each line. A metric begins with the name of its span."""
    for nodes in 3, 5:
        title, row = f"{nodes} nodes", f"{nodes}-wide"
        yield f"{title}: a small write alone, ms", row, "idle/write_ms"
        for count in GROUPS:
            yield from beside_groups(title, row, count)
        yield f"{title}: bulk writes beside {GROUPS[-1]} groups ÷ bandwidth", row, "beside/replicated"
        yield f"{title}: reads meanwhile ÷ bandwidth", row, "beside/received"
        yield f"{title}: bulk writes alone ÷ bandwidth", row, "alone/replicated"
    yield from beside_groups(f"3 nodes, queues of {SHORT_QUEUE_MS} ms", "3-wide-short", GROUPS[-1])
    yield f"3 nodes, {FRANZ_READERS} franz-go readers: bytes delivered ÷ received", "3-wide-franz", "franz/share"
