"""Flink with an EXACTLY_ONCE sink: no task may fail."""

import re
import socket

from application import Application, Plan, java
from brokers import Katomic
from harness import HOST, Case, Failure, Process, tools

END_TXN = 26


class Flink(Application):
    # System properties for the job.
    properties: tuple[str, ...] = ()
    starts = 0

    def start(self) -> Process:
        options = ["--add-opens=java.base/java.util=ALL-UNNAMED", "-Dorg.slf4j.simpleLogger.log.org.apache.kafka=warn"]
        options += self.properties
        self.starts += 1
        command = [*java(self.case, "flink"), *options, "Job", self.cluster.bootstrap, *self.case.ports(2)]
        return self.case.spawn("flink", command)

    def check(self) -> None:
        if cause := re.search(r"to FAILED with failure cause:\s+(\S.*)", self.process.output()):
            raise Failure(f"a task failed: {cause[1]}")
        self.process.forbid("a task failed", " to FAILED", " to RESTARTING")

    def finish(self) -> str:
        # The log must show state changes, or `check` has seen nothing.
        starts = len(self.process.lines("switched from state CREATED to RUNNING"))
        if starts != self.starts:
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

    def hold_commit(self) -> str:
        """Returns the relay's rule, once it holds an EndTxn back."""
        rule = self.relay(f"arm hold request {END_TXN} 1").split()[1]
        self.case.wait("Flink to send EndTxn", lambda: self.relay(f"wait {rule} 1") == "ok")
        return rule

    def restart_broker(self, number: int) -> None:
        rule = self.hold_commit()
        self.cluster.stop_leader(self.plan.planned)
        self.relay(f"cut {rule}")
        self.start_broker()


class FlinkDown(FlinkCommit):
    """The job dies between a checkpoint and its commit, and returns an hour later by the broker's clock.

    The producers' budget is full meanwhile. As on Kafka, the transaction's timeout must outlast that hour.
    """

    TIMEOUT_MS, BUDGET = 7_200_000, 65_536
    SETTINGS = f"transaction.max.timeout.ms={TIMEOUT_MS} katomic.producer.state.bytes.max={BUDGET}"
    properties: tuple[str, ...] = (f"-Dtimeout={TIMEOUT_MS}",)

    def restart_broker(self, number: int) -> None:
        if not isinstance(self.cluster, Katomic):
            raise Failure("only Katomic has this budget")
        cluster, used = self.cluster.cluster, 'katomic_state_budget_used{budget="producer_bytes"}'

        def is_budget_full() -> bool:
            # The input goes on only while the output is read.
            self.wait_for_progress()
            return cluster.leader().metric(used) > self.BUDGET

        self.case.wait("finished ids to fill the budget", is_budget_full)
        rule = self.hold_commit()
        self.case.checks.remove(self.process.check_running)
        self.process.kill()
        cluster.kill()
        self.relay(f"cut {rule}")
        for node in cluster.nodes:
            node.variables = tools.shifted_clock(number)
        leader = cluster.start().leader()
        self.case.wait("an eviction", lambda: leader.metric('katomic_state_evictions_total{kind="producer"}'), 2)
        newest = max(self.case.home.glob("checkpoints/*/chk-*/_metadata"), key=lambda file: file.stat().st_mtime)
        self.properties = (*FlinkDown.properties, f"-Dcheckpoint={newest.parent}")
        self.process = self.start()
        self.case.checks.append(self.process.check_running)
