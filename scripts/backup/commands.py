"""The commands that the backup's checks share."""

import json
from collections.abc import Sequence
from pathlib import Path

from harness import Case, Cluster, Failure, run, tools, until


def client_program() -> Path:
    return tools.go(Path(__file__).with_name("client"))


def client(*words: object) -> str:
    return run(client_program(), *words)


def create_topic(nodes: Cluster, name: str, partitions: int, *settings: str) -> None:
    nodes.cli("topic", "create", name, "--partitions", partitions, *(f"--config={setting}" for setting in settings))


def verified_batches(case: Case, source: Sequence[str]) -> int:
    """Waits for the backup's first base, and returns the batches in a restore."""
    verify = case.binary, "backup", "verify", "--json", *source
    return int(json.loads(until("the backup has a base", lambda: run(*verify), 120, 0.2, (Failure,)))["batches"])


def verdict(is_met: bool) -> str:
    """Speed depends on the machine, so a missed target is printed and does not fail the run."""
    return "met" if is_met else "MISSED"
