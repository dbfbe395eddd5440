"""Tests when the warm-up of Kafka ends."""

import unittest

from pytest import mark
from warmup import is_warm

pytestmark = [mark.stage("checkers"), mark.gate]


class WarmUpTest(unittest.TestCase):
    def test_it_takes_at_least_five_windows(self):
        self.assertFalse(is_warm([100] * 4))
        self.assertTrue(is_warm([100] * 5))

    def test_it_goes_on_until_two_windows_are_near_the_best_before_them(self):
        readings = [63, 131, 140, 150, 160, 163]
        self.assertFalse(is_warm(readings[:5]))
        self.assertTrue(is_warm(readings))

    def test_failed_windows_do_not_end_it(self):
        self.assertFalse(is_warm([0] * 5))
        self.assertFalse(is_warm([100, 100, 100, 100, 0]))
