"""Draws each dashboard as Grafana lays it out, with what Prometheus knows of the last seconds. See ../test.sh.

pictures.py PROMETHEUS SECONDS DIR     writes DIR/<dashboard>.png; prints one line a dashboard, and exits with 1 if a panel is empty

If an alert has fired in those seconds, it writes nothing, names the alerts and exits with 1.
"""

import datetime
import math
import pathlib
import re
import sys

import matplotlib

matplotlib.use("Agg")
from matplotlib import dates, pyplot, ticker  # noqa: E402
from matplotlib.patches import Rectangle  # noqa: E402
from PIL import Image  # noqa: E402
from prometheus import Prometheus, dashboards, filled_in  # noqa: E402

# Pixels of a cell of the grid, which is 24 wide, and between panels.
WIDE, HIGH, GAP = 56, 32, 6
# Lines of a legend; a panel has no room for more.
NAMES = 5
COLOURS = ["#73bf69", "#f2cc0c", "#5794f2", "#ff9830", "#f2495c", "#b877d9", "#8ab8ff", "#c0d8ff", "#96d98d", "#ffcb7d"]
STATES = {"green": "#1a7f4b", "yellow": "#b58100", "red": "#c4162a"}
INK, PALE, PAPER, LINES = "#24292e", "#6b7280", "#f4f5f5", "#e4e7eb"
# Grafana's units: steps of a value, each with its sign, and what follows it.
DECIMAL = [(1e12, " T"), (1e9, " G"), (1e6, " M"), (1e3, " K"), (1, "")]
BINARY = [(1 << 40, " TiB"), (1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " B")]
TIMES = [(86400, " days"), (3600, " h"), (60, " min"), (1, " s"), (1e-3, " ms"), (1e-6, " µs")]
UNITS = {
    "short": (DECIMAL, ""),
    "none": ([(1, "")], ""),
    "bytes": (BINARY, ""),
    "Bps": ([(1e9, " GB"), (1e6, " MB"), (1e3, " kB"), (1, " B")], "/s"),
    "cps": (DECIMAL, " c/s"),
    "ops": (DECIMAL, " ops/s"),
    "reqps": (DECIMAL, " req/s"),
    "s": (TIMES, ""),
    "percentunit": ([(0.01, "%")], ""),
}


def told(value, unit):
    """A value with its unit, in three digits."""
    steps, suffix = UNITS[unit]
    if value == 0:
        return f"0{'%' if unit == 'percentunit' else ' s' if unit == 's' else ' B' if unit in ('bytes', 'Bps') else ''}{suffix}"
    step, sign = next((one for one in steps if abs(value) >= one[0]), steps[-1])
    scaled = value / step
    digits = max(0, 2 - int(math.floor(math.log10(abs(scaled))))) if abs(scaled) >= 0.01 else 3
    text = f"{scaled:.{digits}f}"
    return (text.rstrip("0").rstrip(".") if "." in text else text) + sign + suffix


def ticks(greatest, unit):
    """Where an axis has lines: at round values as people read them."""
    if unit == "bytes" and greatest >= 4:
        return ticker.MultipleLocator(2 ** math.ceil(math.log2(greatest / 4)))
    if unit == "s" and greatest > 60:
        return ticker.MultipleLocator(next((step for step in (30, 60, 120, 300, 600, 1800, 3600, 7200) if greatest / step <= 5), 86400))
    return ticker.MaxNLocator(4, steps=[1, 2, 2.5, 5, 10], integer=unit == "short")


def name_of(target, metric):
    return re.sub(r"{{(\w+)}}", lambda found: metric.get(found[1], ""), target["legendFormat"])


class Picture:
    """One dashboard; places are in pixels from its upper left corner."""

    def __init__(self, dashboard, prometheus, seconds):
        self.panels, self.prometheus, self.seconds = dashboard["panels"], prometheus, seconds
        self.width = 24 * WIDE + GAP
        self.height = 40 + max(p["gridPos"]["y"] + p["gridPos"]["h"] for p in self.panels) * HIGH + GAP
        self.figure = pyplot.figure(figsize=(self.width / 100, self.height / 100), dpi=100, facecolor=PAPER)
        self.text(GAP + 4, 22, dashboard["title"], 13, weight="bold")
        self.empty = []

    def text(self, x, y, text, size, colour=INK, **more):
        self.figure.text(x / self.width, 1 - y / self.height, text, fontsize=size, color=colour, va="center", **more)

    def room(self, x, y, width, height):
        return [x / self.width, 1 - (y + height) / self.height, width / self.width, height / self.height]

    def draw(self):
        for panel in self.panels:
            at = panel["gridPos"]
            x, y = GAP + at["x"] * WIDE, 40 + at["y"] * HIGH
            width, height = at["w"] * WIDE - GAP, at["h"] * HIGH - GAP
            if panel["type"] == "row":
                self.text(x + 4, y + height / 2, panel["title"], 10, weight="bold")
                continue
            left, bottom, wide, high = self.room(x, y, width, height)
            # Under the axes, which a figure draws before its own shapes otherwise.
            self.figure.add_artist(Rectangle((left, bottom), wide, high, facecolor="white", edgecolor=LINES, linewidth=1, zorder=-1))
            self.text(x + 10, y + 15, panel["title"], 8.5 if panel["type"] == "timeseries" else 8, weight="bold")
            {"stat": self.stat, "timeseries": self.graph}[panel["type"]](panel, x, y, width, height)

    def stat(self, panel, x, y, width, height):
        defaults, target = panel["fieldConfig"]["defaults"], panel["targets"][0]
        found = self.prometheus.series(filled_in(target["expr"]))
        if not found:
            self.empty.append(panel["title"])
            return
        value = float(found[0]["value"][1])
        colour = [step["color"] for step in defaults["thresholds"]["steps"] if step["value"] is None or value >= step["value"]][-1]
        text = name_of(target, found[0]["metric"]) if panel["options"]["textMode"] == "name" else told(value, defaults["unit"])
        self.text(x + width / 2, y + height * 0.6, text, 22 if len(text) < 9 else 13, STATES[colour], ha="center")

    def lines(self, panel):
        """Each line's name, times and values; a gap is a value that is no number."""
        for target in panel["targets"]:
            for one in self.prometheus.series(filled_in(target["expr"]), self.seconds):
                known = {round(at): float(text) for at, text in one["values"]}
                times = range(min(known), max(known) + 1)
                values = [known.get(at, math.nan) for at in times]
                values = [value if math.isfinite(value) else math.nan for value in values]
                if not all(map(math.isnan, values)):
                    yield name_of(target, one["metric"]), [datetime.datetime.fromtimestamp(at, datetime.UTC) for at in times], values

    def graph(self, panel, x, y, width, height):
        lines = sorted(self.lines(panel), key=lambda line: line[0])
        # Of many, those with the greatest values have a name.
        if len(lines) > NAMES:
            lines.sort(key=lambda line: -max(value for value in line[2] if value == value))
        if not lines:
            self.empty.append(panel["title"])
            return
        defaults = panel["fieldConfig"]["defaults"]
        unit, steps = defaults["unit"], "lineInterpolation" in defaults["custom"]
        shown = min(len(lines), NAMES)
        axes = self.figure.add_axes(self.room(x + 66, y + 34, width - 92, height - 66 - 14 * shown), facecolor="white")
        for at, (_, times, values) in enumerate(lines):
            colour = COLOURS[at % len(COLOURS)]
            axes.plot(times, values, color=colour, linewidth=1.2, drawstyle="steps-post" if steps else "default")
            axes.fill_between(times, values, color=colour, alpha=0.08, linewidth=0, step="post" if steps else None)
        self.scale(axes, unit, defaults, max(value for _, _, values in lines for value in values if value == value))
        self.legend(lines, unit, x, y + height - 14 * shown + 2, width)

    def scale(self, axes, unit, defaults, greatest):
        """From `min` on, up to `max` or a little above the greatest value; the time is the same for all panels."""
        now = datetime.datetime.now(datetime.UTC)
        axes.set_xlim(now - datetime.timedelta(seconds=self.seconds), now)
        top = defaults.get("max", greatest * 1.1 or 1)
        axes.set_ylim(defaults["min"], top)
        axes.yaxis.set_major_locator(ticks(top, unit))
        axes.yaxis.set_major_formatter(lambda value, _: told(value, unit))
        axes.xaxis.set_major_locator(dates.AutoDateLocator(minticks=3, maxticks=5))
        axes.xaxis.set_major_formatter(dates.DateFormatter("%H:%M:%S"))
        axes.grid(color=LINES, linewidth=0.7)
        axes.tick_params(labelsize=6.5, labelcolor=PALE, length=0)
        for spine in axes.spines.values():
            spine.set_visible(False)

    def legend(self, lines, unit, x, y, width):
        """Name, last value and greatest, as Grafana's table."""
        self.text(x + width - 84, y - 11, "last", 6.5, PALE, ha="right")
        self.text(x + width - 12, y - 11, "max", 6.5, PALE, ha="right")
        for at, (name, _, values) in enumerate(lines[:NAMES]):
            line = y + 14 * at
            values = [value for value in values if value == value]
            self.figure.add_artist(Rectangle(self.room(x + 12, line - 1, 12, 3)[:2], 12 / self.width, 3 / self.height, color=COLOURS[at]))
            more = f"  (and {len(lines) - NAMES} more)" if at == NAMES - 1 and len(lines) > NAMES else ""
            self.text(x + 30, line, name + more, 7)
            self.text(x + width - 84, line, told(values[-1], unit), 7, ha="right")
            self.text(x + width - 12, line, told(max(values), unit), 7, ha="right")

    def save(self, path):
        self.figure.savefig(path)
        pyplot.close(self.figure)
        # There are not more colours: a third of the size.
        Image.open(path).convert("RGB").quantize(256, dither=Image.Dither.NONE).save(path, optimize=True)


def main():
    prometheus, seconds, folder = Prometheus(sys.argv[1]), float(sys.argv[2]), pathlib.Path(sys.argv[3])
    fired = {one["metric"]["alertname"] for one in prometheus.series('ALERTS{alertstate="firing"}', seconds)}
    fired |= {alert["labels"]["alertname"] for alert in prometheus.firing()}
    if fired:
        sys.exit(f"the cluster is not healthy, so nothing is drawn: {', '.join(sorted(fired))} fired")
    folder.mkdir(parents=True, exist_ok=True)
    failed = False
    for name, dashboard in dashboards().items():
        picture = Picture(dashboard, prometheus, seconds)
        picture.draw()
        picture.save(folder / f"{name}.png")
        failed |= bool(picture.empty)
        print(f"{name}.png{': nothing to draw in ' + ', '.join(picture.empty) if picture.empty else ''}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
