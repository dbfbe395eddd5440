"""Runs the cases that run.sh was asked for, and prints their results."""

import argparse
import contextlib
import pathlib
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable

import gaps
import move
import orders
import running
import scale
import speed
from case import Case, Failure, Options

CASES: dict[str, Callable[[Case, argparse.Namespace], str]] = {
    "move": move.run,
    "running": running.run,
    "gaps": gaps.run,
    "orders": orders.run,
    "scale": scale.run,
    "speed": speed.run,
}
PATIENCE = 240


def run_case(name: str, arguments: argparse.Namespace) -> bool:
    home = pathlib.Path(tempfile.mkdtemp(prefix=f"katomic-link-{name}."))
    print(f"== {name} in {home}", flush=True)
    options = Options("kafka", arguments.kafka, arguments.cache, [], 0, PATIENCE)
    try:
        with contextlib.ExitStack() as cleanup:
            remark = CASES[name](Case(options, 3, False, home, cleanup), arguments)
    except Failure as failure:
        print(f"FAIL  {name}: {failure}; logs: {home}", flush=True)
        return False
    print(f"pass  {name}: {remark}", flush=True)
    if not arguments.keep:
        shutil.rmtree(home)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh", usage="see run.sh --help")
    parser.add_argument("cases", nargs="+", choices=CASES)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--kafka", required=True)
    parser.add_argument("--cache", required=True, type=pathlib.Path)
    parser.add_argument("--gib", type=float, default=1)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keep", action="store_true")
    arguments = parser.parse_args()
    if arguments.gib <= 0 or arguments.rounds < 1:
        parser.error("--gib and --rounds must be above 0")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = [run_case(name, arguments) for name in arguments.cases]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
