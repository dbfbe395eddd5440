"""Tests which turns count."""

import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

from clients import EMPTY, Run
from pytest import mark
from rounds import Results, Side
from servers import Kafka

pytestmark = [mark.stage("checkers"), mark.gate]


def measure(run, is_quick=False):
    with tempfile.TemporaryDirectory() as out, mock.patch("os.sync"), mock.patch.object(Results, "say"):
        results = Results(Path(out), is_quick)
        results.measure("row", {"server": Side(mock.Mock(counters=dict), run)}, 1, 0, 0.5)
        return results.get("row")


class TurnTest(unittest.TestCase):
    def test_an_empty_turn_is_repeated_for_twice_as_long(self):
        row = measure(lambda _, seconds: Run({"seconds": seconds}, [EMPTY] if seconds < 1.5 else []))
        self.assertEqual((row.values("server", "seconds"), row.problems), ([2], []))

    def test_a_server_that_never_answers_fails(self):
        run = mock.Mock(side_effect=lambda *_: Run({}, [EMPTY]))
        self.assertEqual(measure(run).problems, [f"server: {EMPTY}"])
        self.assertEqual([call.args[1] for call in run.call_args_list], [0.5, 1, 2, 4, 8, 16])

    def test_a_turn_with_an_error_is_not_repeated(self):
        run = mock.Mock(return_value=Run({}, ["a record is missing"]))
        self.assertEqual(measure(run, is_quick=True).problems, ["server: a record is missing"])
        run.assert_called_once()

    def test_only_a_quick_run_keeps_turns_with_stolen_time(self):
        def run(*_):
            return Run({"tps": 1}, stolen=0.5)

        self.assertEqual(measure(run, is_quick=True).values("server", "tps"), [1])
        self.assertEqual(measure(run).problems, ["dropped 25 turns for stolen time, 0 for the EndTxn race"])

    def test_a_turn_of_kafka_ends_when_its_deleted_topics_are_gone(self):
        with tempfile.TemporaryDirectory() as out, mock.patch("os.sync"), mock.patch.object(Results, "say"):
            deleted = Path(out, "node-1/log/bulk-0.0123abcd-delete")

            def run(*_):
                deleted.mkdir(parents=True)
                threading.Timer(0.5, deleted.rmdir).start()
                return Run({"tps": 1})

            Results(Path(out)).measure("row", {"kafka": Side(Kafka("", [], Path(out)), run)}, 1, 0, 0.5)
            self.assertFalse(deleted.exists())
