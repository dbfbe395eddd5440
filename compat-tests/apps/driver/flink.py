"""Flink with an EXACTLY_ONCE sink: no task may fail."""

import re
import socket

from application import Application, Plan, java
from harness import HOST, Case, Failure, Process

END_TXN = 26


class Flink(Application):
    def start(self) -> Process:
        options = ["--add-opens=java.base/java.util=ALL-UNNAMED", "-Dorg.slf4j.simpleLogger.log.org.apache.kafka=warn"]
        command = [*java(self.case, "flink"), *options, "Job", self.cluster.bootstrap, *self.case.ports(2)]
        return self.case.spawn("flink", command)

    def check(self) -> None:
        if cause := re.search(r"to FAILED with failure cause:\s+(\S.*)", self.process.output()):
            raise Failure(f"a task failed: {cause[1]}")
        self.process.forbid("a task failed", " to FAILED", " to RESTARTING")

    def finish(self) -> str:
        # The log must show state changes, or `check` has seen nothing.
        starts = len(self.process.lines("switched from state CREATED to RUNNING"))
        if starts != 1:
            raise Failure(f"the log shows {starts} starts of the job")
        return f"{len(self.process.lines('Completed checkpoint'))} checkpoints"


class FlinkCommit(Flink):
    """The broker ends between a checkpoint and its commit. Flink cannot write those records again.

    Flink sends EndTxn only after a checkpoint is complete, so a relay holds one back until the broker is gone.
    """

    relayed = True

    def __init__(self, case: Case, plan: Plan) -> None:
        super().__init__(case, plan)
        self.control_port = case.relay(self.cluster.bootstrap, self.cluster.upstream)

    def relay(self, command: str) -> str:
        with socket.create_connection((HOST, self.control_port)) as connection, connection.makefile() as answers:
            connection.sendall(f"{command}\n".encode())
            answer = answers.readline().strip()
        if not answer.startswith(("ok", "timeout")):
            raise Failure(f"the relay answered `{command}` with `{answer}`")
        return answer

    def restart_broker(self, number: int) -> None:
        rule = self.relay(f"arm hold request {END_TXN} 1").split()[1]
        self.case.wait("Flink to send EndTxn", lambda: self.relay(f"wait {rule} 1") == "ok")
        self.cluster.stop_leader(self.plan.planned)
        self.relay(f"cut {rule}")
        self.start_broker()
