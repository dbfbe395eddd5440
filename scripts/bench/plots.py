"""Draws the benchmark's plots as SVG files."""

import itertools
import math
import statistics
from collections.abc import Sequence
from pathlib import Path

import ratios
from matplotlib import rcParams
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, LogLocator, NullFormatter
from rounds import Results
from stages import BULK_PRODUCERS, PRODUCERS, RATES, READERS
from steady import WINDOW_SECONDS

# The same results give the same file, and its text stays text.
rcParams.update({"svg.hashsalt": "katomic", "svg.fonttype": "none", "font.size": 10})

BLUE, ORANGE, GREY, GREEN = "#0072b2", "#d55e00", "#777777", "#009e73"
METADATA = {"Date": None, "Creator": None}
PERCENTILES = (10, 50, 75, 90, 95, 99)
# The label, the first part of the row's name, the side, and the colour.
SERVERS = (
    ("Kafka, tuned, no fsync", "3-tuned", "kafka", ORANGE),
    ("Katomic", "3-floor", "katomic", BLUE),
    ("floor", "3-floor", "floor", GREY),
)


def start(title: str, x_label: str, y_label: str, axes: Axes | None = None) -> Axes:
    axes = axes or Figure(figsize=(6.4, 3.4), layout="constrained").subplots()
    axes.set(title=title, xlabel=x_label, ylabel=y_label, yscale="log")
    axes.yaxis.set_major_locator(LogLocator(subs=(1, 3)))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,g}"))
    axes.yaxis.set_minor_formatter(NullFormatter())
    axes.spines[["top", "right"]].set_visible(False)
    axes.grid(color="#e5e5e5")
    return axes


def curve(
    axes: Axes, label: str, colour: str, xs: Sequence[float], rounds: list[list[float]], style: str = "-"
) -> None:
    """Draws the medians of the rounds at each x, and shades their range."""
    if all(rounds):
        axes.plot(xs, [statistics.median(ys) for ys in rounds], style, marker="o", ms=4, color=colour, label=label)
        axes.fill_between(xs, [min(ys) for ys in rounds], [max(ys) for ys in rounds], color=colour, alpha=0.12, lw=0)


def latency(results: Results) -> Axes:
    axes = start("Commit latency of one producer, three nodes", "percentile", "ms")
    nines = [-math.log10(1 - percentile / 100) for percentile in PERCENTILES]
    axes.set_xticks(nines, [str(percentile) for percentile in PERCENTILES])
    for label, row, side, colour in SERVERS:
        rounds = [results.get(f"{row}-txn-1").values(side, f"commit_p{percentile}_ms") for percentile in PERCENTILES]
        curve(axes, label, colour, nines, rounds)
    return axes


def throughput(results: Results) -> Axes:
    axes = start("Throughput, three nodes", "transactional producers", "transactions per second")
    places = [math.log10(producers) for producers in PRODUCERS]
    axes.set_xticks(places, [str(producers) for producers in PRODUCERS])
    for label, row, side, colour in SERVERS:
        curve(
            axes, label, colour, places, [results.get(f"{row}-txn-{count}").values(side, "tps") for count in PRODUCERS]
        )
    return axes


def worker(results: Results) -> Axes:
    axes = start("Worker latency from end to end, three nodes", "source records per second", "ms")
    axes.set_xticks(RATES[3])
    sides = (("Kafka, transactions", "kafka", ORANGE), ("Katomic, transactions", "txn", BLUE))
    for label, side, colour in (*sides, ("Katomic, ordered", "ordered", GREEN)):
        for percentile, style in (("p50", "-"), ("p99", ":")):
            rounds = [results.get(f"3-worker-{rate}").values(side, f"end_to_end_{percentile}_ms") for rate in RATES[3]]
            curve(axes, f"{label}, {percentile}", colour, RATES[3], rounds, style)
    return axes


def shared(results: Results) -> Axes:
    left, right = Figure(figsize=(8, 3.2), layout="constrained").subplots(1, 2)
    start("A small write, p50", "bulk producers beside it", "ms", left)
    left.set_xticks(range(3), [*map(str, BULK_PRODUCERS)])
    start("Its delivery, p50", "readers", "ms", right).set_xticks(range(3), [f"{count:,}" for count in READERS])
    writes = [results.get(f"3-beside-{count}" if count else "3-readers-1") for count in BULK_PRODUCERS]
    reads = [results.get(f"3-readers-{count}") for count in READERS]
    for label, _, side, colour in SERVERS:
        curve(left, label, colour, range(3), [row.values(side, "write_p50_ms") for row in writes])
        curve(right, label, colour, range(3), [row.values(side, "delivery_p50_ms") for row in reads])
    return right


def steady(results: Results) -> Axes:
    axes = start(f"The slowest small write of every {WINDOW_SECONDS} s, under a steady load", "seconds", "ms")
    row = results.get("3-steady-kafka")
    for label, _, side, colour in SERVERS:
        windows = {WINDOW_SECONDS * at: row.values(side, f"window_{at}_max_ms") for at in range(1000)}
        if seconds := [at for at, values in windows.items() if values]:
            curve(axes, label, colour, seconds, [windows[at] for at in seconds])
    return axes


def draw(results: Results, folder: Path) -> None:
    """Writes the plots that have data."""
    folder.mkdir(exist_ok=True)
    for plot in (latency, throughput, worker, shared, steady):
        axes = plot(results)
        if axes.lines:
            axes.legend(frameon=False, loc="center left", bbox_to_anchor=(1, 0.5), fontsize=9)
            axes.figure.savefig(folder / f"{plot.__name__}.svg", metadata=METADATA)


def draw_ratios() -> None:
    """Draws the page's first picture from its tables, so that it also has the rows of other runs."""
    found = list(ratios.of_page(ratios.PAGE.read_text()))
    axes = Figure(figsize=(9, 1.5 + 0.21 * len(found)), layout="constrained").subplots()
    places: list[float] = []
    for section, rows in itertools.groupby(found, lambda it: it.section):
        place = places[-1] + 1.5 if places else 0
        axes.text(-0.01, place, section, transform=axes.get_yaxis_transform(), ha="right", va="center", weight="bold")
        for number, ratio in enumerate(rows, 1):
            places.append(place + number)
            values = ratio.advantages()
            colour = BLUE if min(values) > 1 else ORANGE if max(values) < 1 else GREY
            axes.plot([min(values), max(values)], [places[-1]] * 2, color=colour, alpha=0.4, lw=3)
            axes.plot(values[0], places[-1], "o", ms=5, color=colour)
    axes.set(xscale="log", ylim=(places[-1] + 1, -1), xlabel="Kafka is better to the left of 1, Katomic to the right")
    axes.set_title("How many times better Katomic is than Kafka")
    axes.set_yticks(places, [ratio.label() for ratio in found], fontsize=8)
    axes.xaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,g}"))
    axes.xaxis.set_minor_formatter(NullFormatter())
    axes.tick_params(labeltop=True, left=False)
    axes.spines[["top", "right", "left"]].set_visible(False)
    axes.grid(color="#e5e5e5")
    axes.axvline(1, color="black", lw=1)
    axes.figure.savefig(ratios.PAGE.parent / "benchmarks/ratios.svg", metadata=METADATA)


if __name__ == "__main__":
    draw_ratios()
