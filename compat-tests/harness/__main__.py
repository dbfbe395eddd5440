"""Runs the checks of docs/internals/testing.md with pytest; without a flag, the gate.

It builds, starts and stops what they need.

After an interruption or a failure, --extended and --full resume where they stopped, if the tree is unchanged.
"""

import argparse
import contextlib
import io
import os
import shutil
import sys
import textwrap
import time
import zlib
from pathlib import Path

import pytest

from .discovery import pytest_files
from .plugin import sizes_of
from .processes import ROOT, run
from .stages import TIERS, Stage, Stages
from .tools import TARGET

TREE = "git rev-parse HEAD; git diff HEAD | cksum; git ls-files -z --others --exclude-standard | xargs -0r cksum"
FLAGS = argparse.ArgumentParser(prog="scripts/test.sh", description=__doc__)
WHICH = FLAGS.add_mutually_exclusive_group()
WHICH.add_argument("--extended", action="store_true", help="the other standard checks, on optimised builds")
WHICH.add_argument("--full", action="store_true", help="both, and the long checks, for many hours")
WHICH.add_argument("--only", nargs="+", metavar="STAGE", help="these stages; KATOMIC_BIN may name the binary")
WHICH.add_argument("--list", action="store_true", help="print the tier, name, sizes and description of every stage")
FLAGS.add_argument("--short", action="store_true", help="every stage at its smallest size")
FLAGS.add_argument("--size", action="append", default=[], metavar="NAME=VALUE", help="change a size that --list shows")
FLAGS.add_argument("-k", default="", metavar="WORDS", help="only the tests with these words in their names")
FLAGS.add_argument("--jobs", type=int, help="stages at a time: 2 for the gate, 3 for --extended and --full --short")
FLAGS.add_argument("--keep", action="store_true", help="keep the folders of the Python tests that pass, too")
FLAGS.add_argument("--root", type=Path, default=ROOT, help=argparse.SUPPRESS)


def choose(options: argparse.Namespace, stages: Stages) -> list[Stage]:
    """Refuses a run that cannot begin. Only a long check is skipped for what the machine lacks."""
    if unknown := set(options.only or ()) - set(stages.by_name):
        FLAGS.error(f"no such stage, or -k leaves none of it: {', '.join(sorted(unknown))}. --list names them.")
    tiers = TIERS if options.full or options.list else ["extended"] if options.extended else ["gate"]
    names = options.only or [name for tier in tiers for name, it in stages.by_name.items() if it.tier == tier]
    chosen = [stages.by_name[name] for name in dict.fromkeys(names)]
    try:
        sizes = {name for stage in chosen for item in stage.items for name in sizes_of(item)}
    except ValueError as error:
        FLAGS.error(f"--size: {error}")
    if unknown := {change for change in options.size if "=" not in change or change.partition("=")[0] not in sizes}:
        FLAGS.error(f"--size takes NAME=VALUE with one of {sorted(sizes)}, not {', '.join(sorted(unknown))}")
    lacking = [stage for stage in chosen if stage.missing() and not options.list]
    for need in sorted({need for stage in lacking for need in stage.missing()}):
        print(f"missing: {need}, for {', '.join(it.name for it in lacking if need in it.missing())}", file=sys.stderr)
    if any(options.only or stage.tier != "full" for stage in lacking):
        sys.exit(1)
    for stage in chosen:
        if stage in lacking or not stage.items:
            stage.result = f"skipped: needs {', '.join(stage.missing())}" if stage.items else "skipped: no short form"
    return chosen


def run_phases(common: list[str], stages: Stages, chosen: list[Stage], jobs: int) -> bool:
    """Runs the builds, then the stages that can share the machine, then those that measure. Prints the table."""
    began, building, codes = time.monotonic(), 0.0, []
    for phase in "build", "shared", "alone":
        tests = [item.nodeid for it in chosen if it.phase() == phase and not it.result for item in it.items]
        # The longer tiers' builds depend on their order.
        shares = phase == "shared" or (phase == "build" and all(it.tier == "gate" for it in chosen))
        beside = [f"-n{jobs}", "--dist=loadgroup", "--no-loadscope-reorder"] if shares and jobs > 1 else ["-s"]
        if tests and pytest.ExitCode.INTERRUPTED not in codes:
            codes.append(pytest.main([*common, "-v", *beside, *tests], [stages]))
        building = time.monotonic() - began if phase == "build" else building
    print("\n=== stages", *(stage.row() for stage in chosen), sep="\n")
    print(f"{'total':24} {time.monotonic() - began:6.0f} s  of which {building:.0f} s for the builds")
    return not any(codes) and all(stage.result.startswith(("passed", "skipped")) for stage in chosen)


def main() -> int:
    options = FLAGS.parse_args()
    resumes = options.extended or options.full
    state = f"{run('bash', '-c', TREE, cwd=ROOT)} {options} {os.getenv('CRASH_SEED')} {os.getenv('UPGRADE_FROM')}"
    stages = Stages(TARGET / "test" / (f"{zlib.crc32(state.encode()):08x}" if resumes else f"run-{os.getpid()}"))
    common = [f"-c{ROOT}/compat-tests/harness/pytest.ini", f"--rootdir={options.root}", f"--builds={stages.records}"]
    common += [f"--size={it}" for it in options.size] + [f"--{it}" for it in ("short", "keep") if vars(options)[it]]
    if options.only and os.getenv("KATOMIC_BIN"):
        common.append(f"--binary={os.path.abspath(os.environ['KATOMIC_BIN'])}")
    os.chdir(options.root)
    files = [str(file) for file in pytest_files(Path.cwd())]
    with contextlib.redirect_stdout(io.StringIO()) as output:
        if pytest.main([*common, "--collect-only", "-qq", "-k", options.k, *files], [stages]):
            sys.exit(output.getvalue())
    chosen = choose(options, stages)
    if options.list:
        for stage in chosen:
            sizes = {f"{name}={value!r}": 0 for item in stage.items for name, value in sizes_of(item).items()}
            print(f"{stage.tier:9} {stage.name:24}", *sizes)
            for line in textwrap.wrap(stage.shows(), 100):
                print(" " * 13, line)
        return 0
    stages.records.mkdir(parents=True, exist_ok=True)
    stages.resume()
    is_serial = options.only or (options.full and not options.short)
    jobs = options.jobs or (1 if is_serial else 3 if resumes else 2)
    passed = run_phases(common, stages, chosen, jobs)
    if passed or not resumes:
        shutil.rmtree(stages.records)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
