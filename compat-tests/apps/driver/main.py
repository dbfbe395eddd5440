"""Runs the cases that ../run.sh was asked for, one after the other, and prints their results."""

import argparse
import contextlib
import itertools
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import time
import traceback

from application import Application
from case import Case, Failure, Options
from debezium import Debezium
from fanout import Fanout
from flink import Flink, FlinkCommit
from quix import Quix
from spring import Spring
from streams import Streams

APPLICATIONS: dict[str, type[Application]] = {
    "flink": Flink,
    "flink-commit": FlinkCommit,
    "streams": Streams,
    "debezium": Debezium,
    "spring": Spring,
    "quix": Quix,
    "fanout": Fanout,
}
NODES = {"1": [1], "3": [3], "both": [1, 3]}
SIGNALS = {"term": ["term"], "kill": ["kill"], "both": ["term", "kill"]}
LONGEST_REASON = 600


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.sh", usage="see run.sh --help")
    parser.add_argument("apps", nargs="+", choices=APPLICATIONS)
    parser.add_argument("--target", required=True)
    parser.add_argument("--program", required=True)
    parser.add_argument("--cache", required=True, type=pathlib.Path)
    parser.add_argument("--nodes", choices=NODES, default="both")
    parser.add_argument("--signal", choices=SIGNALS, default="both")
    parser.add_argument("--restarts", type=positive, default=3)
    parser.add_argument("--patience", type=positive, default=180)
    parser.add_argument("--set", action="append", default=[])
    parser.add_argument("--keep", action="store_true")
    return parser.parse_args()


def run_case(options: Options, app: str, nodes: int, signal_name: str, keep: bool) -> tuple[bool, str]:
    """Whether the case passed, and its result line."""
    began = time.monotonic()
    home = pathlib.Path(tempfile.mkdtemp(prefix=f"katomic-apps-{app}."))
    passed = False
    try:
        with contextlib.ExitStack() as cleanup:
            remark = APPLICATIONS[app](Case(options, nodes, signal_name == "term", home, cleanup)).run()
        passed = True
    except Failure as failure:
        remark = str(failure)[:LONGEST_REASON]
    except Exception as error:
        traceback.print_exc()
        remark = f"the driver failed: {error!r}"
    except KeyboardInterrupt:
        print(f"interrupted; logs: {home}", file=sys.stderr)
        sys.exit(130)
    if passed and not keep:
        shutil.rmtree(home)
    else:
        remark += f"; logs: {home}"
    name = f"{app} --nodes {nodes} --signal {signal_name}"
    return passed, f"{'pass' if passed else 'FAIL'}  {name} ({time.monotonic() - began:.0f} s): {remark}"


def interrupt(_number: int, _frame: object) -> None:
    # A second signal must not cut the cleanup short.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def main() -> int:
    arguments = parse_arguments()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    # Katomic reads settings from these variables, and the cases are about its defaults.
    for name in [name for name in os.environ if name.startswith("KATOMIC_") and name != "KATOMIC_LOG"]:
        del os.environ[name]
    options = Options(
        target=arguments.target,
        program=arguments.program,
        cache=arguments.cache.resolve(),
        settings=arguments.set,
        restarts=arguments.restarts,
        patience=arguments.patience,
    )
    cases = list(itertools.product(arguments.apps, NODES[arguments.nodes], SIGNALS[arguments.signal]))
    results = []
    for index, (app, nodes, signal_name) in enumerate(cases, 1):
        name = f"{app} --nodes {nodes} --signal {signal_name}"
        print(f"== {name} against {options.target} ({index} of {len(cases)})", flush=True)
        results.append(run_case(options, app, nodes, signal_name, arguments.keep))
        print(results[-1][1], flush=True)
    if len(results) > 1:
        print("== results", *(line for _, line in results), sep="\n")
    failed = sum(not passed for passed, _ in results)
    print(f"{len(results) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
