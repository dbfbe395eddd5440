"""One test's folder, ports and processes."""

import contextlib
import fcntl
import os
import socket
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .processes import COMPAT, Process
from .waiting import Failure, until

HOST = "127.0.0.1"
# Below those of the wire tests and the shell scripts, and those that the kernel gives to outgoing connections.
PORTS = range(1024, 7000)
# Kafka's controllers listen this far above its brokers.
CONTROLLER_OFFSET = 1000


def addresses(ports: Sequence[int]) -> str:
    return ",".join(f"{HOST}:{port}" for port in ports)


def next_ports(count: int) -> list[int]:
    """A client that a test leaves open keeps reconnecting, and must not reach a later test's node.

    So all processes share one counter, and a port returns only after all others have had their turn.
    """
    counter = Path(tempfile.gettempdir(), f"katomic-test-next-port-{os.getuid()}")
    with counter.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        first = int(counter.read_text() or 0)
        first = first if first in PORTS else PORTS.start
        counter.write_text(str(first + count))
    return list(range(first, first + count))


class Case(contextlib.ExitStack):
    """Ends all that it has started when it is closed. `binary` is the Katomic under test."""

    def __init__(self, binary: str, home: Path) -> None:
        super().__init__()
        self.binary, self.home, self.patience = binary, home, 60.0
        # Every wait runs these, so that a fault ends the test at once and not at the timeout.
        self.checks: list[Callable[[], None]] = []

    def check(self) -> None:
        for check in self.checks:
            check()

    def wait[T](self, what: str, probe: Callable[[], T | None], every: float = 0.2) -> T:
        def checked() -> T | None:
            if not (result := probe()):
                self.check()
            return result

        return until(what, checked, self.patience, every)

    def ports(self, count: int = 1) -> list[int]:
        """Returns consecutive free ports. An abstract socket for each keeps other tests off it while it is unbound."""
        for _ in PORTS:
            ports = next_ports(count)
            with contextlib.suppress(OSError), contextlib.ExitStack() as claims:
                for port in *ports, *(port + CONTROLLER_OFFSET for port in ports):
                    claims.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0katomic-test-port-{port}")
                    with socket.socket() as probe:
                        probe.bind((HOST, port))
                self.enter_context(claims.pop_all())
                return ports
        raise Failure(f"no free port in {PORTS}")

    def spawn(self, name: str, command: Sequence[object], **more: Any) -> Process:
        process = Process(command, self.home / f"{name}.log", **{"cwd": self.home, **more})
        self.callback(process.kill)
        return process

    def relay(self, listen: str, upstream: str) -> int:
        """Starts compat-tests/relay.py, and returns its control port."""
        control = self.ports()
        route = ["--listen", listen, "--upstream", upstream, "--control", addresses(control)]
        relay = self.spawn("relay", [sys.executable, COMPAT / "relay.py", *route])
        self.checks.append(relay.check_running)
        self.wait("the relay to listen", lambda: relay.lines("relay: ready"))
        return control[0]
