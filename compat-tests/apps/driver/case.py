"""One case's folder, ports and processes, and how it waits and fails."""

import contextlib
import dataclasses
import os
import pathlib
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence

from harness import Failure

APPS = pathlib.Path(__file__).resolve().parent.parent
COMPAT = APPS.parent
HOST = "127.0.0.1"
PORTS = range(23000, 23990)
# Kafka's controllers listen this far above its brokers.
CONTROLLER_OFFSET = 1000
JVM = ["java", "-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true"]


@dataclasses.dataclass(frozen=True)
class Options:
    """What all cases of a run share."""

    target: str
    # Katomic's binary, or the folder of Kafka's launcher.
    program: str
    cache: pathlib.Path
    settings: list[str]
    restarts: int
    patience: float


class Process:
    """A child process whose output goes to a log file."""

    def __init__(self, command: Sequence[object], log: pathlib.Path, cwd: pathlib.Path, user: str | None) -> None:
        self.log = log
        with log.open("a") as out:
            # In its own session, so that Ctrl-C reaches only the driver, which then ends its children in order.
            self.child = subprocess.Popen(
                [str(word) for word in command],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                cwd=cwd,
                user=user,
                start_new_session=True,
            )

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def lines(self, *texts: str) -> list[str]:
        """The lines of the log that contain one of the texts."""
        log = self.output()
        found = [text for text in texts if text in log]
        return [line for line in log.splitlines() if any(text in line for text in found)] if found else []

    def ended(self) -> bool:
        return self.child.poll() is not None

    def check_running(self) -> None:
        if self.ended():
            last = self.output().strip().rpartition("\n")[2]
            raise Failure(f"{self.log.stem} exited with code {self.child.returncode}: {last}")

    def forbid(self, problem: str, *texts: str) -> None:
        """Fails if the log contains one of the texts."""
        if found := self.lines(*texts):
            raise Failure(f"{problem}: {found[0]}")

    def kill(self) -> None:
        if not self.ended():
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()


@dataclasses.dataclass
class Case:
    """One application on one cluster with one signal. `cleanup` ends all that the case has started."""

    options: Options
    nodes: int
    # SIGTERM if true, otherwise SIGKILL.
    planned: bool
    home: pathlib.Path
    cleanup: contextlib.ExitStack
    # Every wait runs these, so that a fault ends the case at once and not at the timeout.
    checks: list[Callable[[], None]] = dataclasses.field(default_factory=list)
    taken_ports: set[int] = dataclasses.field(default_factory=set)
    began: float = dataclasses.field(default_factory=time.monotonic)

    def say(self, text: str) -> None:
        print(f"  [{time.monotonic() - self.began:5.1f} s] {text}", flush=True)

    def check(self) -> None:
        for check in self.checks:
            check()

    def wait(self, event: str, happened: Callable[[], object]) -> None:
        deadline = time.monotonic() + self.options.patience
        while not happened():
            self.check()
            if time.monotonic() > deadline:
                raise Failure(f"waited {self.options.patience:.0f} s for {event}")
            time.sleep(0.2)

    def ports(self, count: int = 1) -> list[int]:
        """Consecutive free ports."""
        for first in random.sample(PORTS, len(PORTS)):
            ports = list(range(first, first + count))
            needed = {*ports, *(port + CONTROLLER_OFFSET for port in ports)}
            if not needed & self.taken_ports and all(is_free(port) for port in needed):
                self.taken_ports |= needed
                return ports
        raise Failure(f"no free port in {PORTS}")

    def spawn(
        self, name: str, command: Sequence[object], cwd: pathlib.Path | None = None, user: str | None = None
    ) -> Process:
        process = Process(command, self.home / f"{name}.log", cwd or self.home, user)
        self.cleanup.callback(process.kill)
        return process

    def java(self, folder: str) -> list[str]:
        """The command of a JVM with the class path that run.sh has built from a folder."""
        build = self.options.cache / folder
        return [
            *JVM,
            f"-Djava.io.tmpdir={self.home}",
            "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
            *("-cp", f"{build}/classes:{build}/libs/*"),
        ]


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def addresses(ports: Sequence[int]) -> str:
    return ",".join(f"{HOST}:{port}" for port in ports)
