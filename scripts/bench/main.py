"""Measures Katomic against Apache Kafka and the floor. A complete run rewrites the tables and plots in docs/.

The exit code is 1 if a run failed or found wrong data. A missed target is only marked in its table.
After you have changed a table of the page, --redraw alone draws the picture of all ratios again.
"""

import argparse
import contextlib
import json
import os
import re
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path

import tables
from clients import Java
from links import Links
from rounds import Results
from stage import QUICK, Form, Stage
from stages import BASELINES, DEFAULT, STAGES

ROOT = Path(__file__).resolve().parents[2]
RUNS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "bench"
# The fused mode is one of the librdkafka rows.
ALIASES = {"fused": "librdkafka"}


def parser() -> argparse.ArgumentParser:
    flags = argparse.ArgumentParser(prog="scripts/bench.sh", description=__doc__)
    names = ", ".join(dict.fromkeys(name for _, name in STAGES))
    flags.add_argument("--quick", action="store_true", help="show that every stage works, without usable figures")
    flags.add_argument("--full", action="store_true", help="rounds of 10 s, which take about two hours in all")
    flags.add_argument("--nodes", type=int, choices=(1, 3, 5), help="only the stages with this many nodes")
    flags.add_argument("--only", metavar="STAGES", help=f"stages, separated by commas: {names}")
    flags.add_argument("--rounds", type=int, help=f"paired rounds of each row (default: {Form.rounds})")
    flags.add_argument("--duration", type=float, help=f"measured seconds of a round (default: {Form.duration:g})")
    flags.add_argument("--warmup", type=float, help=f"seconds before them (default: {Form.warmup:g})")
    window = f"seconds of each of the 5 to 10 windows of Kafka's long warm-up (default: {Form.first_window:g})"
    flags.add_argument("--kafka-window", type=float, dest="first_window", metavar="S", help=window)
    flags.add_argument("--baseline", type=Path, metavar="BINARY", help="compare with another build too")
    flags.add_argument("--resume", nargs="?", const="", metavar="DIR", help="go on with the newest run, or that in DIR")
    flags.add_argument("--keep", action="store_true", help="keep the last data directories of Katomic")
    wide = flags.add_argument_group("limited networks, for the stages wide and wide-katomic")
    wide.add_argument("--megabits", type=float, help=f"each host's rate in both directions (default: {Links.megabits})")
    wide.add_argument("--queue-ms", type=float, help=f"the length of each host's queue (default: {Links.queue_ms})")
    wide.add_argument("--congestion", choices=("cubic", "bbr"), help=f"TCP's algorithm (default: {Links.congestion})")
    wide.add_argument("--settle", type=float, help=f"seconds before the groups are measured (default: {Links.settle})")
    return flags


def options_and_folder() -> tuple[argparse.Namespace, Path]:
    options = parser().parse_args()
    if options.resume is None:
        out = RUNS / time.strftime("%Y%m%d-%H%M%S")
        out.mkdir(parents=True)
        (out / "arguments.json").write_text(json.dumps(sys.argv[1:]))
        return options, out
    runs = [Path(options.resume)] if options.resume else sorted(RUNS.glob("*"))
    if not runs or not (runs[-1] / "arguments.json").exists():
        parser().error(f"no run to go on with in {options.resume or RUNS}")
    return parser().parse_args(json.loads((runs[-1] / "arguments.json").read_text())), runs[-1].resolve()


def form_of(options: argparse.Namespace) -> Form:
    form = QUICK if options.quick else Form(warmup=3, duration=10, jvm_warmup=60) if options.full else Form()
    positive = "rounds", "duration", "first_window"
    given = {name: value for name in (*positive, "warmup") if (value := getattr(options, name)) is not None}
    if any(given.get(name, 1) <= 0 for name in positive) or given.get("warmup", 0) < 0:
        parser().error("--rounds, --duration and --kafka-window must be positive, and --warmup not negative")
    links = {name: value for name in vars(form.links) if (value := getattr(options, name)) is not None}
    if links and "wide" not in (options.only or ""):
        parser().error("the options of limited networks need --only wide or wide-katomic")
    if any(isinstance(value, float) and not value > 0 for value in links.values()):
        parser().error("--megabits, --queue-ms and --settle must be positive")
    given["links"] = replace(form.links, **links)
    if options.baseline and not os.access(options.baseline, os.X_OK):
        parser().error(f"{options.baseline} is not a program")
    return replace(
        form, baseline=str(options.baseline.resolve()) if options.baseline else "", keep=options.keep, **given
    )


def stages_of(options: argparse.Namespace) -> list[tuple[int, str]]:
    names = [ALIASES.get(name.strip(), name.strip()) for name in options.only.split(",")] if options.only else []
    stages = [stage for stage in STAGES if stage[1] in names] if names else DEFAULT
    if options.baseline and not names:
        stages = [*stages, (3, "baseline"), (3, "baseline-shared"), (1, "baseline")]
    if {"wide", "wide-katomic"} <= set(names):
        parser().error("wide and wide-katomic fill the same rows: name one of them")
    if set(BASELINES) & set(names) and not options.baseline:
        parser().error("the stage baseline needs --baseline")
    stages = [stage for stage in stages if options.nodes in (None, stage[0])]
    if unknown := set(names) - {name for _, name in stages}:
        parser().error(f"no such stage here: {', '.join(sorted(unknown))}")
    return stages


def measure(stages: list[tuple[int, str]], form: Form, results: Results) -> None:
    with contextlib.closing(Java(results.out / "driver.log")) as java:
        for number, (nodes, name) in enumerate(stages, 1):
            done = results.out / f"stage-{nodes}-{name}.done"
            if done.exists():
                continue
            results.stage = f"stage {number} of {len(stages)}, {name} on {nodes} node{'s' * (nodes > 1)}"
            results.say("starting")
            stage = Stage(nodes, form, results, java)
            with stage.stack:
                STAGES[nodes, name](stage)
            if not any(row.problems for row in results.all().values()):
                done.touch()


def main() -> int:
    # The servers are stopped by the context managers that this unwinds.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    options, out = options_and_folder()
    form, stages, results = form_of(options), stages_of(options), Results(out, options.quick)
    # --help works without matplotlib.
    import plots

    measure(stages, form, results)
    found = tables.all_tables(results)
    report = "".join(f"## {name}\n\n{text}\n" for name, text in found.items())
    (out / "tables.md").write_text(report)
    plots.draw(results, out)
    print(report, end="")
    problems = [f"{name}: {problem}" for name, row in results.all().items() for problem in row.problems]
    is_thorough = form.rounds >= Form.rounds and form.first_window >= Form.first_window and not options.quick
    if not problems and set(stages) >= set(DEFAULT) and is_thorough:
        page = ROOT / "docs/reference/benchmarks.md"
        text = re.sub(r"(?<=The tables are from )[^,]+", time.strftime("%Y-%m-%d"), page.read_text())
        page.write_text(tables.fill_in(text, found))
        plots.draw(results, ROOT / "docs/reference/benchmarks")
        plots.draw_ratios()
        print("bench: rewrote the tables and plots of docs/reference/benchmarks.md")
    print(f"bench: FAIL {'; '.join(problems)}" if problems else "bench: every run gave figures", f"({out})")
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
