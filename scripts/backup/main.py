"""Checks and measures the backup and tiered storage against SeaweedFS. Run it through scripts/backup.sh."""

import argparse
import contextlib
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import disaster
import latency
import manual
import tiered
from processes import Failure, Store, run, say

SEAWEEDFS = Path(__file__).parents[1] / "seaweedfs.sh"
LOSS_MAX = 2.0
# CI machines can stall for seconds, and no standard check may depend on their speed.
QUICK_LOSS_MAX = 10.0


def count(text: str) -> int:
    if int(text) < 1:
        raise ValueError
    return int(text)


def amount(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise ValueError
    return float(text)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/backup.sh", epilog="The top of the script explains the modes.")
    modes = parser.add_subparsers(dest="mode", required=True)
    mode = modes.add_parser("disaster")
    mode.add_argument("--seconds", type=amount, default=60)
    mode.add_argument("--moments", type=count, default=50)
    mode = modes.add_parser("tiered")
    mode.add_argument("--gib", type=amount, default=10)
    mode.add_argument("--untiered-nodes", type=int, choices=(1, 3))
    mode = modes.add_parser("latency")
    mode.add_argument("--rounds", type=count, default=9)
    mode.add_argument("--seconds", type=amount, default=7)
    mode.add_argument("--baseline", default="")
    modes.add_parser("quick")
    given = parser.parse_args()
    if given.mode == "tiered" and given.gib < 0.25:
        parser.error("--gib must be at least 0.25, or the topic fits into the node's memory and cache")
    return given


@contextlib.contextmanager
def seaweedfs(directory: Path) -> Iterator[Store]:
    """Runs the S3 server, and puts its keys into the environment of all later processes."""
    try:
        server = json.loads(run(SEAWEEDFS, "start", directory))
        os.environ |= {"AWS_ACCESS_KEY_ID": server["access_key"], "AWS_SECRET_ACCESS_KEY": server["secret_key"]}
        yield Store(server["endpoint"], server["bucket"], server["pid"])
    finally:
        run(SEAWEEDFS, "stop", directory)
        shutil.rmtree(directory / "data", ignore_errors=True)


def unit_tests(store: Store) -> str:
    os.environ["KATOMIC_TEST_S3_ENDPOINT"] = store.endpoint
    # When one test cancels a GET, SeaweedFS 4.09 can fail the PUTs of another with InvalidRequest.
    flags = ["--ignored", "--test-threads=1"]
    output = run("cargo", "test", "--locked", "--lib", "store::tests::s3", "--", *flags, seconds=3600)
    passed = int(output.partition("test result: ok. ")[2].split()[0])
    if not passed:
        raise Failure("there is no ignored unit test in store::tests::s3")
    say(f"{passed} unit tests pass against S3")
    return f"unit_tests={passed}"


def run_mode(given: argparse.Namespace, store: Store, out: Path) -> str:
    if given.mode == "disaster":
        return disaster.run(store, out, given.seconds, given.moments, LOSS_MAX)
    if given.mode == "tiered":
        return tiered.run(store, out, given.gib, given.untiered_nodes)
    if given.mode == "latency":
        return latency.run(store, out, given.rounds, given.seconds, given.baseline)
    (out / "manual").mkdir()
    parts = [unit_tests(store), manual.run(store, out / "manual"), disaster.run(store, out, 5, 3, QUICK_LOSS_MAX)]
    return " ".join(parts)


def main() -> int:
    given = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The nodes and commands would follow these.
    for name in [name for name in os.environ if name.startswith(("KATOMIC_", "AWS_"))]:
        del os.environ[name]
    out = Path(tempfile.mkdtemp(prefix="katomic-backup."))
    try:
        with seaweedfs(out / "seaweedfs") as store:
            say(f"{given.mode} in {out}")
            figures = run_mode(given, store, out)
    except (Failure, subprocess.TimeoutExpired) as failure:
        print(f"{failure}\nbackup: FAIL {given.mode}; the logs are in {out}")
        return 1
    except KeyboardInterrupt:
        shutil.rmtree(out)
        return 130
    shutil.rmtree(out)
    print(f"backup: PASS {given.mode} {figures}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
