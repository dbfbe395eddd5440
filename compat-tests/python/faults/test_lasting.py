"""Tests the rules, the schedule and the tools of the lasting faults, without a cluster."""

import contextlib
import pathlib
import random
import socket
import struct
import tempfile
import threading
import types
import unittest

import damage
import history
import nodes
import probe
import progress
from drive_lasting import step_seconds
from harness.wire import string
from kafka.record.default_records import DefaultRecordBatch
from lasting import LastingNemesis, Violation
from nemesis import Nemesis
from progress import Ack
from schedule import Choice, Schedule

ALL_FAULTS = [name[6:].replace("_", "-") for name in dir(LastingNemesis) if name.startswith("fault_")]


def acks_at(*times):
    return [Ack(time - 0.1, time) for time in times]


class ProgressRule(unittest.TestCase):
    def test_writes_that_resume_within_the_bound_pass(self):
        self.assertIsNone(progress.violation(acks_at(114, 115, 119), 100, 120, 15))

    def test_a_gap_of_exactly_the_bound_passes(self):
        self.assertIsNone(progress.violation(acks_at(115), 100, 120, 15))

    def test_a_gap_fails_at_the_head_in_the_middle_and_at_the_tail(self):
        for times in ((116, 117), (101, 117), (101, 104)):
            self.assertIn("for 16.0 s", progress.violation(acks_at(*times), 100, 120, 15))

    def test_no_write_at_all_fails(self):
        self.assertIn("(0 acknowledged in 20.0 s)", progress.violation([], 100, 120, 15))

    def test_a_write_sent_before_the_fault_does_not_count(self):
        self.assertEqual(progress.longest_gap([Ack(99, 110)], 100, 120), 20)

    def test_a_write_acknowledged_after_the_healing_does_not_count(self):
        self.assertEqual(progress.longest_gap([Ack(110, 121)], 100, 120), 20)

    def test_acknowledgements_may_be_collected_out_of_order(self):
        self.assertEqual(progress.longest_gap(acks_at(115, 105, 110), 100, 120), 5)

    def test_an_exempt_fault_needs_no_write(self):
        self.assertIsNone(progress.violation([], 100, 200, progress.bound_seconds("kill-majority", 15)))

    def test_every_exempt_fault_exists(self):
        self.assertLessEqual(progress.EXEMPT.keys(), set(ALL_FAULTS))

    def test_a_cluster_that_stops_fails_under_every_other_fault(self):
        for name in set(ALL_FAULTS) - progress.EXEMPT.keys():
            bound = progress.bound_seconds(name, 15, step_seconds(Choice(name, 2000)))
            self.assertTrue(progress.violation(acks_at(1), 0, progress.hold_seconds(bound), bound), name)

    def test_only_slow_elections_extend_the_bound(self):
        for name, bound in (("slow-syncs-kill-leader", 45), ("latency-kill-leader", 45), ("latency", 15)):
            self.assertEqual(progress.bound_seconds(name, 15, step_seconds(Choice(name, 2000))), bound)


class Scheduling(unittest.TestCase):
    def first_pass(self, wanted=(), size=3, seed=1):
        schedule, dealt = Schedule(list(wanted), ALL_FAULTS, size, random.Random(seed)), []
        while not schedule.completed_a_pass:
            dealt.append(schedule.deal())
        return dealt

    def test_a_pass_has_every_fault_and_both_ends_of_each_range(self):
        dealt = self.first_pass(size=5)
        self.assertEqual({choice.name for choice in dealt}, set(ALL_FAULTS))
        ends = {"latency:90", "latency:300", "slow-syncs-kill-leader:450", "slow-syncs-kill-leader:2000"}
        self.assertLessEqual(ends, set(map(str, dealt)))

    def test_three_nodes_get_no_partial_partition(self):
        self.assertNotIn(Choice("partial-partition"), self.first_pass())

    def test_the_seed_decides_the_order(self):
        self.assertEqual(self.first_pass(), self.first_pass())
        self.assertNotEqual(self.first_pass(), self.first_pass(seed=2))

    def test_milliseconds_are_taken_or_drawn(self):
        self.assertEqual(self.first_pass(["latency:500"]), [Choice("latency", 500)])
        self.assertIn(self.first_pass(["latency"])[0].milliseconds, range(90, 301))

    def test_bad_choices_are_refused(self):
        for word in ("latncy", "latency:", "latency:0", "latency:1s", "kill-leader:5", "partial-partition"):
            with self.assertRaises(ValueError, msg=word):
                self.first_pass([word])

    def test_the_default_run_draws_from_none_of_the_lasting_faults(self):
        lasting = {name for name in vars(LastingNemesis) if name.startswith("fault_")}
        self.assertEqual(lasting & set(dir(Nemesis)), set())


class WithSegment(unittest.TestCase):
    def setUp(self):
        self.data = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.segment = self.data / "topics" / "faults-plain-3" / f"{0:020}.log"
        self.segment.parent.mkdir(parents=True)
        values = ["probe1.1|0", "java-plain2.1|0", "probe1.1|1"]
        self.original = b"".join(struct.pack(">q", 7 + i) + probe.record_batch(v)[8:] for i, v in enumerate(values))
        self.segment.write_bytes(self.original)


class BitFlips(WithSegment):
    def test_one_bit_of_a_value_changes_and_breaks_the_crc(self):
        batch = damage.flip_bit(self.data, random.Random(1))
        damaged = self.segment.read_bytes()
        self.assertEqual((int.from_bytes(damaged) ^ int.from_bytes(self.original)).bit_count(), 1)
        self.assertEqual((batch.partition, list(batch.offsets)), (3, [8]))
        valid = [DefaultRecordBatch(one.content).validate_crc() for one in damage.batches(self.segment)]
        self.assertEqual(valid, [True, False, True])

    def test_only_the_original_bytes_count_as_a_repair(self):
        batch = damage.flip_bit(self.data, random.Random(1))
        self.assertFalse(batch.is_intact())
        self.segment.write_bytes(self.original[: batch.position])
        self.assertFalse(batch.is_intact())
        self.segment.unlink()
        self.assertFalse(batch.is_intact())
        self.segment.write_bytes(self.original)
        self.assertTrue(batch.is_intact())

    def read(self, value):
        """Reads the damaged batch from a consumer that returns this value, or only errors if it is None."""
        message = types.SimpleNamespace(offset=lambda: 8, value=lambda: value, error=lambda: value is None)
        consumer = types.SimpleNamespace(assign=lambda _: None, consume=lambda *_: [message])
        reader = types.SimpleNamespace(consumer=lambda **_: contextlib.nullcontext(consumer))
        nemesis = types.SimpleNamespace(reader=reader, patience=0)
        try:
            LastingNemesis.read_batch(nemesis, damage.flip_bit(self.data, random.Random(1)))
        except Violation as violation:
            return violation.kind
        return None

    def test_reading_the_original_value_passes(self):
        self.assertIsNone(self.read(b"java-plain2.1|0"))

    def test_reading_the_changed_value_fails(self):
        self.assertEqual(self.read(b"java-qlain2.1|0"), "changed value")

    def test_a_batch_that_stays_unreadable_fails(self):
        self.assertEqual(self.read(None), "not repaired")


class CatchingUp(unittest.TestCase):
    def lagging(self, applied=90, ready="ready", healthy=True):
        first = types.SimpleNamespace(number=1, applied_index=lambda: 90, request=lambda _: "ready")
        second = types.SimpleNamespace(number=2, applied_index=lambda: applied, request=lambda _: ready)
        cluster = types.SimpleNamespace(
            check_alive=lambda: None, page=lambda node, _: [{"is_healthy": healthy or node == 1}]
        )
        return nodes.lagging_nodes(cluster, [first, second], 0)

    def test_equal_healthy_nodes_pass(self):
        self.assertEqual(self.lagging(), [])

    def test_a_node_that_is_behind_fails_though_it_reports_health(self):
        self.assertEqual(self.lagging(applied=18), ["node 2 applied 18 of 90, ready=True, is_healthy=True"])

    def test_a_node_that_is_not_ready_or_not_healthy_fails(self):
        self.assertEqual([len(self.lagging(ready=None)), len(self.lagging(healthy=False))], [1, 1])


class Probing(unittest.TestCase):
    def broker(self, error):
        """Starts a server that answers each Produce request with this error code, or never if it is None."""
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))

        def serve():
            with contextlib.suppress(OSError):
                while True:
                    with listener.accept()[0] as connection, connection.makefile("rb") as stream:
                        while size := stream.read(4):
                            stream.read(int.from_bytes(size))
                            if error is not None:
                                body = struct.pack(">ii", 1, 1) + string(probe.TOPIC)
                                body += struct.pack(">iihqqqi", 1, 0, error, 42, -1, 0, 0)
                                connection.sendall(struct.pack(">i", len(body)) + body)

        threading.Thread(target=serve, daemon=True).start()
        return listener.getsockname()

    def test_only_the_node_that_acknowledges_counts(self):
        path = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "history.tsv"
        not_leader_or_follower = 6
        prober = probe.Probe({1: self.broker(None), 2: self.broker(not_leader_or_follower), 3: self.broker(0)}, path)
        prober.timeout = 1
        prober.start()
        errors = set()
        nodes.wait_until(lambda: errors.update(prober.take_errors()) or (len(errors) >= 2 and prober.acks), 60)
        prober.stop()
        self.assertLessEqual({"node 1: TimeoutError", "node 2: NotLeaderForPartitionError"}, errors)
        acked = [words for _, kind, words in map(history.parse, path.read_text().splitlines()) if kind == "acked"]
        self.assertEqual({(words[0], words[4]) for words in acked}, {("probe3", "42")})
        self.assertEqual(len(acked), len(prober.acks))


if __name__ == "__main__":
    unittest.main()
