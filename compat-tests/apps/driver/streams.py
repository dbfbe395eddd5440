"""Kafka Streams with exactly_once_v2: no task may be restarted, and no store rebuilt."""

from application import Application, java
from harness import Failure, Process
from records import PARTITIONS


class Streams(Application):
    counted = True

    def start(self) -> Process:
        settings = [f"bootstrap.servers={self.cluster.bootstrap}", "state.dir=state"]
        if self.plan.target == "kafka":
            # Kafka can take longer to restart than Streams' default of 10 s.
            settings.append("transaction.timeout.ms=60000")
        return self.case.spawn("streams", [*java(self.case, "streams"), "App", *settings])

    def check(self) -> None:
        self.process.forbid("a store was rebuilt", "APP restores")
        self.process.forbid("the application failed", "APP state PENDING_ERROR", "APP state ERROR")

    def finish(self) -> str:
        starts = len(self.process.lines("APP task started"))
        if starts != PARTITIONS:
            raise Failure(f"{PARTITIONS} tasks were started {starts} times")
        return f"{len(self.process.lines('APP state REBALANCING')) - 1} rebalances"
