"""Waiting, checking and reporting, for both tests."""

import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import harness
from harness import Failure, T

ROOT = Path(__file__).resolve().parents[3]
PATIENCE_S = 60


def expect(what: str, got: object, wanted: object) -> None:
    if got != wanted:
        raise Failure(f"{what}: expected {wanted!r}, got {got!r}")


def until(what: str, probe: Callable[[], T | None]) -> T:
    return harness.until(what, probe, PATIENCE_S, 0.1, failure="not within {seconds} s: {what}")


def attempt(*command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


def run(*command: str, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    done = attempt(*command, stdin=stdin)
    if done.returncode != 0:
        raise Failure(f"`{' '.join(command)}` exits with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def secured_client(user: str, password: str) -> dict[str, str]:
    """The client settings that docs/security.md names."""
    return {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": password,
        "ssl.ca.location": "ca.pem",
    }


def main(name: str, test: Callable[[int], str]) -> None:
    """Runs a test with the first free port, and prints its last line."""
    # As an exception, SIGTERM lets the test stop its nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        summary = test(int(sys.argv[1]))
    except Failure as failure:
        print(f"{name}: FAIL {failure}")
        sys.exit(1)
    print(f"{name}: PASS {summary}")
