"""Quix Streams with exactly-once processing: the process may not exit."""

import sys

from application import Application
from case import APPS, Process


class Quix(Application):
    counted = True

    def start(self) -> Process:
        command = [sys.executable, APPS / "quix/app.py", self.cluster.bootstrap, *self.librdkafka_settings()]
        return self.case.spawn("quix", command)

    def check(self) -> None:
        self.process.check_running()
