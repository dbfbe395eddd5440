"""An abort is blamed on a fault that came alone, and on nothing else."""

import pathlib
import tempfile
import unittest

from aborts import SECOND, Logged, Outcomes, Span, Watch

LINE = 'WARN katomic: the broker aborted a transaction transactional_id="p" cause="leader_lost" remedy="run it again"\n'
# The producer `p` commits from 10 s to 11 s, and its next transaction fails at 30 s.
HISTORY = (10, "begin", "0"), (11, "committed", "0"), (20, "begin", "1")
ALONE = ((21, 40, "kill-leader"),)


def blamed(rounds=ALONE, lines=((29, "p", "leader_lost"),), why="TransactionAbortableException"):
    """A round has its begin, the time when the cluster was whole again, and its faults."""
    watch, outcomes = Watch(), Outcomes()
    for began, whole, *names in rounds:
        for name in names:
            watch.fault_begins(began * SECOND, name)
        watch.cluster_is_whole(whole * SECOND)
    watch.logged = [Logged(Span(at * SECOND, at * SECOND), name, cause) for at, name, cause in lines]
    for at, kind, *words in (*HISTORY, (30, "aborted", "1", why)):
        outcomes.event(at * SECOND, kind, ["p", *words])
    return len(list(watch.needless(outcomes)))


class AbortsTest(unittest.TestCase):
    def test_a_fault_of_one_node_is_blamed(self):
        for name in "kill-leader", "pause-leader", "cut-leader-in", "stop-leader", "kill-follower", "replace":
            self.assertEqual(blamed([(21, 40, name)]), 1, name)
        self.assertEqual(blamed(lines=[(29, "p", "restartable_id_fenced")]), 1)

    def test_wider_and_overlapping_faults_may_abort(self):
        for name in "kill-all", "kill-majority", "power-loss-leader", "kill-leader-slow-disks":
            self.assertEqual(blamed([(21, 40, name)]), 0, name)
        self.assertEqual(blamed([(21, 40, "kill-leader", "pause-follower")]), 0)

    def test_a_wide_fault_excuses_until_the_producer_has_committed_again(self):
        self.assertEqual(blamed([(12, 15, "kill-all"), *ALONE]), 0)
        self.assertEqual(blamed([(5, 9, "kill-all"), *ALONE]), 1)
        self.assertEqual(blamed([*ALONE, (41, 50, "kill-all")]), 1)

    def test_other_causes_are_not_blamed(self):
        for cause in "timeout", "member_expelled", "offsets_read_by_next_owner":
            self.assertEqual(blamed(lines=[(29, "p", cause)]), 0, cause)
        for why in "wanted", "left", "TimeoutException", "_MSG_TIMED_OUT":
            self.assertEqual(blamed(why=why), 0, why)
        self.assertEqual(blamed(lines=[(29, "q", "leader_lost"), (15, "p", "leader_lost")]), 0)

    def test_an_inherited_abort_is_blamed_unless_a_leader_gave_another_cause(self):
        inherited = 29, "p", "aborted_under_earlier_leader"
        self.assertEqual(blamed(lines=[inherited]), 1)
        self.assertEqual(blamed(lines=[(21, "p", "member_expelled"), inherited]), 0)

    def test_a_deposed_leaders_line_is_not_blamed_for_a_client_that_gave_up(self):
        self.assertEqual(blamed(lines=[(29, "p", "entry_lost")]), 1)
        self.assertEqual(blamed(lines=[(29, "p", "entry_lost")], why="NOT_COORDINATOR"), 0)

    def test_whole_lines_are_read_from_the_logs(self):
        with tempfile.TemporaryDirectory() as folder:
            log = pathlib.Path(folder, "out.log")
            log.write_text(f"another line\n{LINE}{LINE[:-1]}")
            watch = Watch([log])
            watch.start()
            watch.stop()
        self.assertEqual([(line.name, line.cause) for line in watch.logged], [("p", "leader_lost")])
