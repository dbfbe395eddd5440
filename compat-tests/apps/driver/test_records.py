"""The comparison must report every way in which an output can be wrong."""

import unittest

from pytest import mark
from records import compare

pytestmark = [mark.stage("checkers"), mark.gate]


class CompareTest(unittest.TestCase):
    def test_each_record_once_in_any_order_passes(self):
        self.assertEqual(compare(["2", "0", "1"], 3, counted=False), [])

    def test_a_lost_record_is_reported(self):
        self.assertEqual(compare(["0", "2"], 3, counted=False), ["1 missing (first: '1')"])

    def test_a_duplicate_is_reported(self):
        self.assertEqual(compare(["0", "1", "1"], 2, counted=False), ["1 duplicated (first: '1')"])

    def test_a_record_that_was_never_written_is_reported(self):
        self.assertEqual(compare(["0", "7"], 1, counted=False), ["1 unexpected (first: '7')"])

    def test_a_wrong_count_is_reported(self):
        first_round = [f"{n} 1" for n in range(10)]
        self.assertEqual(compare([*first_round, "10 2"], 11, counted=True), [])
        self.assertEqual(
            compare([*first_round, "10 3"], 11, counted=True),
            ["1 missing (first: '10 2')", "1 unexpected (first: '10 3')"],
        )
