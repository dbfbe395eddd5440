"""The commands that the backup's checks share."""

import json
import os
import re
from collections.abc import Sequence
from pathlib import Path

from harness import ROOT, Case, Cluster, Failure, run, tools, until


def client_program() -> Path:
    return tools.go(Path(__file__).with_name("client"))


def client(*words: object) -> str:
    return run(client_program(), *words)


def unit_tests(words: str, **variables: str) -> int:
    """Runs the unit tests that the words select, one at a time, and returns their number."""
    built = os.environ.get("KATOMIC_UNIT_TESTS")
    tests = [built] if built else ["cargo", "test", "--locked", "--lib", "--"]
    output = run(*tests, *words.split(), "--test-threads=1", cwd=ROOT, env=os.environ | variables, seconds=3600)
    passed = re.search(r"test result: ok. ([1-9]\d*)", output)
    if not passed:
        raise Failure(f"no unit test matches {words}")
    return int(passed[1])


def create_topic(nodes: Cluster, name: str, partitions: int, *settings: str) -> None:
    nodes.cli("topic", "create", name, "--partitions", partitions, *(f"--config={setting}" for setting in settings))


def verified_batches(case: Case, source: Sequence[str]) -> int:
    """Waits for the backup's first base, and returns the batches in a restore."""
    verify = case.binary, "backup", "verify", "--json", *source
    return int(json.loads(until("the backup has a base", lambda: run(*verify), 120, 0.2, (Failure,)))["batches"])


def verdict(is_met: bool) -> str:
    """Speed depends on the machine, so a missed target is printed and does not fail the run."""
    return "met" if is_met else "MISSED"
