"""Reads every comparison with Kafka from the tables of docs/reference/benchmarks.md."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/benchmarks.md"
# The ends of a row's title.
MORE_IS_BETTER = ("/s", "per second", "a second", "÷ bandwidth", "÷ received")
LESS_IS_BETTER = (", ms", ", µs", ", MiB")


@dataclass(frozen=True)
class Ratio:
    """Katomic's figure divided by Kafka's."""

    section: str
    title: str
    # The median of the rounds, and then their range, unless it is a single reading.
    values: tuple[float, ...]

    def advantages(self) -> list[float]:
        """Returns how many times better Katomic is."""
        if self.title.endswith(MORE_IS_BETTER):
            return list(self.values)
        if self.title.endswith(LESS_IS_BETTER):
            # The tables round to hundredths.
            return [1 / max(value, 0.005) for value in self.values]
        raise ValueError(f"the title {self.title!r} does not say whether more is better")

    def label(self) -> str:
        """Has two significant digits, and no unit."""
        title = re.sub(r", (ms|µs|MiB|MB/s)$", "", self.title)
        return f"{title}: {float(f'{self.advantages()[0]:.2g}'):g} times"


def of_page(page: str) -> Iterator[Ratio]:
    section = ""
    head: list[str] = []
    for line in page.splitlines():
        cells = [cell.strip() for cell in line.split("|")[1:-1]]
        if line.startswith("#"):
            section = line.lstrip("# ")
        if not cells or not head:
            head = cells
            continue
        row = dict(zip(head, cells, strict=True))
        values = re.findall(r"[\d.]+", row.get("ratio", "").replace(",", ""))
        if values and ("Kafka" in row or row.get("compared with", "").startswith("Kafka")):
            yield Ratio(section, cells[0], tuple(map(float, values)))
