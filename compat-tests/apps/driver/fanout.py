"""The fan-out worker, a busy plain producer: only the crash of a single node may abort a transaction."""

from application import APPS, Application
from harness import Process, tools


class Fanout(Application):
    outputs = ("shard-0", "shard-1", "shard-2", "shard-3")
    rate = 400

    def start(self) -> Process:
        command = [tools.python(APPS), APPS / "fanout/worker.py", self.cluster.bootstrap, ",".join(self.outputs)]
        command += self.librdkafka_settings()
        return self.case.spawn("fanout", command)

    def check(self) -> None:
        self.limit_aborts(self.process.lines("APP aborts"))

    def finish(self) -> str:
        return f"{len(self.process.lines('APP aborts'))} aborted transactions"
