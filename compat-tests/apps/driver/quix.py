"""Quix Streams with exactly-once processing: the process may not exit."""

import sys

from application import Application
from case import APPS, Process


class Quix(Application):
    counted = True

    def start(self) -> Process:
        return self.case.spawn("quix", [sys.executable, APPS / "quix/app.py", self.cluster.bootstrap])

    def check(self) -> None:
        self.process.check_running()
