"""Quix Streams with exactly-once processing: the process may not exit."""

from application import APPS, Application
from harness import Process, tools


class Quix(Application):
    counted = True

    def start(self) -> Process:
        command = [tools.python(APPS), APPS / "quix/app.py", self.cluster.bootstrap, *self.librdkafka_settings()]
        return self.case.spawn("quix", command)

    def check(self) -> None:
        self.process.check_running()
