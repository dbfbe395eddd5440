"""The checker accepts every state that the cluster was in, and names each kind of wrong one."""

import unittest

from history import PARTS, Content, History
from pytest import mark

pytestmark = [mark.stage("checkers"), mark.gate]

HISTORY = History("""\
a 1 unknown 1000 0
a 1 committed 1000 1010
a 2 aborted 2000 2010
b 1 unknown 3000 0
b 1 committed 3000 3010
a 3 unknown 4000 0
""")
A1, A2, A3, B1 = ("a", 1), ("a", 2), ("a", 3), ("b", 1)


def whole(*names):
    return Content([list(names) for _ in range(PARTS)], dict(sorted(names)))


class Checker(unittest.TestCase):
    def finds(self, words, problems):
        self.assertTrue(any(words in problem for problem in problems), problems)

    def test_every_prefix_is_accepted(self):
        latest = whole(A1, B1, A3)
        for moment, content in (500, whole()), (2500, whole(A1)), (4500, whole(A1, B1)), (4500, latest):
            self.assertEqual(HISTORY.problems_at(moment, content, latest), [])

    def test_a_dump_is_parsed(self):
        dump = "offset a 1\n" + "".join(f"record a 1 {part}\n" for part in range(PARTS))
        self.assertEqual(Content.parse(dump), whole(A1))

    def test_a_partial_or_repeated_transaction_is_found(self):
        content = whole(A1)
        content.partitions[2].clear()
        self.finds("partial", HISTORY.problems(content))
        self.finds("twice", HISTORY.problems(whole(A1, A1)))

    def test_an_aborted_or_never_ended_transaction_is_found(self):
        self.finds("aborted", HISTORY.problems(whole(A1, A2)))
        self.finds("aborted", HISTORY.problems(whole(A1, ("a", 9))))

    def test_an_offset_ahead_or_behind_is_found(self):
        for offsets in {"a": 3}, {}, {"a": 1, "b": 1}:
            self.finds("offsets", HISTORY.problems(Content(whole(A1).partitions, offsets)))

    def test_a_hole_is_found(self):
        self.finds("a later transaction", HISTORY.problems(whole(B1)))

    def test_the_state_of_another_moment_is_found(self):
        latest = whole(A1, B1)
        self.finds("before the moment", HISTORY.problems_at(3500, whole(A1), latest))
        self.finds("after the moment", HISTORY.problems_at(2500, latest, latest))
        self.finds("other records", HISTORY.problems_at(3500, whole(B1, A1), latest))

    def test_the_oldest_lost_transaction_comes_first(self):
        self.assertEqual(HISTORY.missing(whole()), [(1010, A1), (3010, B1)])
