"""Flink with an EXACTLY_ONCE sink: no task may fail."""

import re
import socket
import sys

from application import Application
from case import COMPAT, HOST, Case, Failure, Process, addresses

END_TXN = 26


class Flink(Application):
    def start(self) -> Process:
        options = ["--add-opens=java.base/java.util=ALL-UNNAMED", "-Dorg.slf4j.simpleLogger.log.org.apache.kafka=warn"]
        command = [*self.case.java("flink"), *options, "Job", self.cluster.bootstrap, *self.case.ports(2)]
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

    def __init__(self, case: Case) -> None:
        super().__init__(case)
        [self.control_port] = case.ports()
        command = [sys.executable, COMPAT / "relay.py", "--control", addresses([self.control_port])]
        command += ["--listen", self.cluster.bootstrap, "--upstream", addresses(self.cluster.ports)]
        relay = case.spawn("relay", command)
        case.checks.append(relay.check_running)
        case.wait("the relay to listen", lambda: relay.lines("relay: ready"))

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
        self.cluster.stop_leader()
        self.relay(f"cut {rule}")
        self.cluster.start()
