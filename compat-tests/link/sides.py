"""Katomic with a link to Apache Kafka."""

import time
from collections.abc import Sequence
from typing import Any

from harness import REGISTRY, Case, Cluster, Failure, run
from harness.processes import memory_mib

PROMOTE_SECONDS_MAX = 10


class Katomic(Cluster):
    """Three nodes with a registry each, whose link copies from `source`."""

    def __init__(self, case: Case, source: str | None, settings: Sequence[str] = ()) -> None:
        linked = [f"katomic.link.bootstrap.servers={source}"] if source else []
        super().__init__(case, 3, [REGISTRY, *settings, *linked])
        self.source, self.registry = source, ",".join(f"http://{node.registry}" for node in self.nodes)
        self.start()

    def anonymous_mib(self) -> list[float]:
        """Returns each node's resident memory without mapped files."""
        return [memory_mib(node.pid, "RssAnon") for node in self.nodes]

    def link(self, *words: str) -> str:
        return run(self.case.binary, "link", "--admin-addr", self.leader().admin, *words).strip()

    def status(self) -> Any:
        return self.leader().json("/v1/link")

    def await_round(self) -> None:
        """Waits until all has been copied that the source has now."""
        began = time.monotonic()

        def has_ended() -> bool:
            waited_ms = (time.monotonic() - began) * 1000
            age_ms = self.status().get("round_age_ms")
            return age_ms is not None and age_ms + 50 < waited_ms

        self.case.wait("a round of the link", has_ended)

    def promote(self) -> float:
        """Returns the seconds that it took."""
        began = time.monotonic()
        self.link("promote")
        took = time.monotonic() - began
        if took > PROMOTE_SECONDS_MAX:
            raise Failure(f"promote took {took:.1f} s")
        return took

    def verify(self) -> str:
        return self.link("verify", "--source", str(self.source), "--bootstrap", self.bootstrap).splitlines()[-1]
