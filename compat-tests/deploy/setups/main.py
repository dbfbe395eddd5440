"""Runs each set-up in a process of its own, and reports. run.sh prepares the image and calls this."""

import argparse
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from containers import Docker, Runtime
from modules import PROGRAMS
from processes import Processes
from setups import ENGINE_ONLY, SETUPS

# When the first process of these namespaces ends, so do all others, with their mounts and interfaces.
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
AT_ONCE = 3


def run_here(name: str, directory: Path, in_engine: bool) -> int:
    work = directory / name
    work.mkdir()
    runtime: Runtime = Docker(work) if in_engine else Processes(directory / "image", work)
    try:
        SETUPS[name](runtime)
        return 0
    except Exception:
        traceback.print_exc()
        for label, container in runtime.containers.items():
            print(f"--- {label}", *container.logs().decode(errors="replace").splitlines()[-25:], sep="\n")
        return 1
    finally:
        runtime.close()


def run_apart(name: str, directory: Path, in_engine: bool) -> bool:
    command = [sys.executable, "-B", __file__, "--dir", str(directory), "--here", name]
    command = [*command, "--engine"] if in_engine else [*ISOLATED, *command]
    began = time.monotonic()
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    passed = done.returncode == 0
    details = "" if passed else "".join(f"\n     {line}" for line in done.stdout.splitlines())
    print(f"{'ok  ' if passed else 'FAIL'} {name} ({time.monotonic() - began:.1f} s){details}", flush=True)
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("--dir", type=Path, required=True, help="a scratch directory with the files in image/")
    parser.add_argument("--engine", action="store_true", help="use the engine of docker/engine.sh")
    parser.add_argument("--install", action="store_true", help="only build the set-ups' programs")
    parser.add_argument("--here", action="store_true", help="run one set-up in this process")
    parser.add_argument("names", nargs="*", metavar="SETUP")
    args = parser.parse_args()
    if unknown := set(args.names) - set(SETUPS):
        parser.error(f"no set-up is called {', '.join(unknown)}; there are {', '.join(SETUPS)}")
    if args.here:
        return run_here(args.names[0], args.dir, args.engine)
    left_out = set() if args.engine else ENGINE_ONLY
    if refused := left_out.intersection(args.names):
        parser.error(f"{', '.join(refused)} needs --engine")
    names = dict.fromkeys(name for name in args.names or SETUPS if name not in left_out)
    if args.install:
        for name in names.keys() & PROGRAMS:
            PROGRAMS[name]()
        return 0
    # In an engine, the set-ups publish the same ports.
    with ThreadPoolExecutor(1 if args.engine else AT_ONCE) as pool:
        results = list(pool.map(lambda name: run_apart(name, args.dir, args.engine), names))
    how = "in a Docker engine" if args.engine else "as processes in namespaces"
    print(f"setups: {sum(results)} passed, {results.count(False)} failed ({how})")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
