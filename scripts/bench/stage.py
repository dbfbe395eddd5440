"""The effort of a run, and the servers and measurements of one stage."""

import contextlib
import functools
from collections.abc import Sequence
from dataclasses import dataclass

import clients
import servers
import warmup
from links import Links
from rounds import Results, Row, Side
from servers import Katomic, Server, Setup


@dataclass
class Form:
    """The effort of a run. The times are in seconds."""

    rounds: int = 5
    warmup: float = 0.7
    duration: float = 2.0
    jvm_warmup: float = 40
    consume_mb: int = 200
    stored_mb: int = 20_000
    replayed_mb: int = 2_000
    partitions: int = 10_000
    groups: int = 1_000
    baseline: str = ""
    keep: bool = False
    # The windows of Kafka's warm-up: for its first transactions on three nodes, and for each further workload.
    first_window: float = 120
    window: float = 5
    # Kafka's turns with transactions on three nodes are this many times as long. Short ones understate its rate.
    stretch: float = 7
    # Turns under a steady load are this many times as long, and so span three checkpoints.
    steady_stretch: float = 90
    deleted_mb: int = 5369
    links: Links = Links()


QUICK = Form(1, 0.3, 0.5, 2, consume_mb=10, stored_mb=300, replayed_mb=100, partitions=500, groups=50, window=0)
QUICK.stretch, QUICK.steady_stretch, QUICK.deleted_mb = 1, 10, 50
QUICK.links = Links(settle=0.5)


class Stage:
    """The servers of one stage, which stop when it ends."""

    def __init__(self, nodes: int, form: Form, results: Results, java: clients.Java) -> None:
        self.nodes, self.form, self.results, self.java = nodes, form, results, java
        self.stack = contextlib.ExitStack()

    def katomic(self, setup: Setup) -> Katomic:
        return self.stack.enter_context(servers.katomic(setup, self.results.out, self.form.keep))

    def side(self, server: Server, workload: str) -> Side:
        return Side(server, functools.partial(self.java.run, server, workload))

    def measure(self, name: str, sides: dict[str, Side], more_warmup: float = 0) -> None:
        form = self.form
        if "kafka" in sides:
            self.warm_kafka(name, sides["kafka"], form.window)
        self.results.measure(f"{self.nodes}-{name}", sides, form.rounds, form.warmup + more_warmup, form.duration)

    def compare(self, name: str, workload: str, among: dict[str, Server], more_warmup: float = 0) -> None:
        self.measure(name, {label: self.side(server, workload) for label, server in among.items()}, more_warmup)

    def note(self, name: str, sides: dict[str, dict[str, float]]) -> None:
        """Stores a single reading."""
        self.results.put(f"{self.nodes}-{name}", Row([sides]))

    def warm_kafka(self, name: str, side: Side, window: float) -> None:
        if self.form.window:
            warmup.warm(self.results, name, side, window)

    def warm_up(self, label: str, server: Server, workloads: Sequence[str], seconds: float) -> None:
        self.results.say(f"warming up {label} for {seconds:.0f} s")
        for workload in workloads:
            self.java.run(server, workload, 0, seconds / len(workloads))
