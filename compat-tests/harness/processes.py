"""Runs commands and long-lived child processes. Further keyword arguments are those of `subprocess.Popen`."""

import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .waiting import Failure

ROOT = Path(__file__).resolve().parents[2]
COMPAT = ROOT / "compat-tests"


def attempt(*words: object, stdin: str = "", seconds: float = 900, **more: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*map(str, words)], input=stdin, capture_output=True, text=True, timeout=seconds, **more)


def run(*words: object, **more: Any) -> str:
    """Returns the output of a command that must succeed."""
    done = attempt(*words, **more)
    if done.returncode != 0:
        raise Failure(f"{' '.join(done.args)[:300]} failed:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout


def shell(line: str, *words: object, **variables: object) -> None:
    """Runs a line of bash in the repository, with `words` appended, and shows its output."""
    command = ["bash", "-ec", f'{line} "$@"', "bash", *map(str, words)]
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    child = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        if child.wait() != 0:
            raise Failure(f"{' '.join([line, *command[4:]]).strip()} exited with {child.returncode}")
    finally:
        # After an interrupt, the scripts' traps must get to remove their namespaces and disks.
        if child.poll() is None:
            os.killpg(child.pid, signal.SIGTERM)
            child.wait()


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid: int, field: str = "VmRSS") -> float:
    """Returns a field of proc_pid_status(5), or 0 for a process that is ending."""
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].partition("kB")[0] or 0) / 1024


class Process:
    """A child whose output goes to a log. Ctrl-C does not reach it, so that its owner can end the children in order."""

    def __init__(self, command: Sequence[object], log: Path, **more: Any) -> None:
        self.log = log
        with log.open("a") as out:
            more = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": out, "bufsize": 0, **more}
            self.child = subprocess.Popen([*map(str, command)], start_new_session=True, **more)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def lines(self, *texts: str) -> list[str]:
        """Returns the lines of the log that contain one of the texts."""
        log = self.output()
        found = [text for text in texts if text in log]
        return [line for line in log.splitlines() if any(text in line for text in found)] if found else []

    def forbid(self, problem: str, *texts: str) -> None:
        if found := self.lines(*texts):
            raise Failure(f"{problem}: {found[0]}")

    def ended(self) -> bool:
        return self.child.poll() is not None

    def check_running(self) -> None:
        if self.ended():
            raise Failure(f"{self.log.stem} exited with code {self.child.returncode}:\n{self.output()[-1500:]}")

    def stop(self, seconds: float) -> int:
        """Sends SIGTERM, and returns the exit code."""
        self.child.terminate()
        return self.child.wait(seconds)

    def kill(self) -> None:
        if not self.ended():
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()
