"""Nodes, clusters and waiting for the Python checks. A check's shell script puts this folder on PYTHONPATH."""

import contextlib
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

T = TypeVar("T")
N = TypeVar("N", bound="Node")
# Ignores the proxies of the environment.
LOCAL = urllib.request.build_opener(urllib.request.ProxyHandler({}))
BEGAN = time.monotonic()


class Failure(Exception):
    """A check has failed; the message says why."""


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:6.1f} s  {text}", flush=True)


def until(
    what: str,
    probe: Callable[[], T | None],
    seconds: float,
    every: float,
    ignore: Sequence[type[Exception]] = (),
    report: Callable[[str], None] | None = None,
    failure: str = "waited {seconds:.0f} s in vain until {what}",
) -> T:
    """Returns the probe's first true result. An error in `ignore` counts as false. `report` gets a line every 10 s."""
    began = reported = time.monotonic()
    while True:
        with contextlib.suppress(*ignore):
            if result := probe():
                return result
        if time.monotonic() > began + seconds:
            raise Failure(failure.format(seconds=seconds, what=what))
        if report and time.monotonic() > reported + 10:
            reported = time.monotonic()
            report(f"waiting until {what}")
        time.sleep(every)


def retry(call: Callable[[], object], kafka_exception: type[Exception], seconds: float) -> None:
    """Repeats a transactional call for as long as librdkafka says that it may be repeated."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            call()
            return
        except kafka_exception as error:
            if not error.args[0].retriable() or time.monotonic() > deadline:
                raise


def admin_page(address: str, path: str, seconds: float) -> str | None:
    """Returns None unless the node answers with success."""
    with contextlib.suppress(OSError), LOCAL.open(f"http://{address}{path}", timeout=seconds) as response:
        return str(response.read().decode())
    return None


class Node:
    """A child process with its log beside its data directory. Changed attributes take effect at the next start."""

    def __init__(self, program: str, node_id: int, directory: Path, addresses: Iterable[str]) -> None:
        self.program, self.id, self.directory = program, node_id, directory
        self.kafka, self.rpc, self.admin = addresses
        self.settings: list[str] = []
        self.seeds: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, serve: Sequence[str] = ()) -> None:
        words = [self.program, *(serve or ["serve", "--node-id", str(self.id), "--data-dir", str(self.directory)])]
        words += ["--kafka-addr", self.kafka, "--admin-addr", self.admin, *(f"--set={it}" for it in self.settings)]
        if self.seeds:
            words += ["--rpc-addr", self.rpc, "--seeds", ",".join(self.seeds)]
        with self.directory.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


class Cluster(Generic[N]):
    def __init__(self, nodes: Iterable[N]) -> None:
        self.nodes = list(nodes)
        for node in self.nodes:
            node.seeds = [seed.rpc for seed in self.nodes]

    @property
    def bootstrap(self) -> str:
        return ",".join(node.kafka for node in self.nodes)
