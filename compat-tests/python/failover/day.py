"""An operator's day: every alert that can be brought about, a rolling restart, another node. See scripts/operators_day.sh."""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading
import time
import traceback
import urllib.request

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from measure import TOPIC, at_work, cluster
from prometheus import Prometheus
from upgrade import compared, one_by_one

EVENTS, GROUP = "events", "billing"
# A fault may take a while to be seen on a busy machine, and its end longer: rules look back 15 s.
FIRES_WITHIN, ENDS_WITHIN, WELL_WITHIN = 90, 120, 90
# This day has no outbox workers, relay, deduplicated topics, security, object store, link, atomic writes, queues or send order, and no
# reads from followers, stuck producer, lost transaction, full sequencer, overload or damage that lasts. promtool's tests alone show these.
NOT_TODAY = {"KatomicDedupeKeysForgottenEarly", "KatomicOutboxCommitsLate", "KatomicOutboxWorkersEvicted", "KatomicProducerStuck",
             "KatomicLoginsFail", "KatomicAclDenials", "KatomicCertificateExpiresSoon", "KatomicCertificateExpired",
             "KatomicCertificateReloadFailed", "KatomicBackupBehind", "KatomicBackupGap", "KatomicBackupOnSomeNodesOnly",
             "KatomicArchiveBehind", "KatomicArchiveBlocked", "KatomicStoreErrors", "KatomicRetentionPaused",
             "KatomicStoreMissingRecords", "KatomicLinkFallingBehind", "KatomicLinkOffsetsOld", "KatomicLinkStopped",
             "KatomicAtomicReceiptsEvicted", "KatomicManyAbortedTransactions", "KatomicReplicasDiffer", "KatomicSegmentDamaged",
             "KatomicDeadLettersWait", "KatomicQueueMemoryHigh", "KatomicQueueRecordsDropped", "KatomicQueueRecordsLost", "KatomicQueueStuck",
             "KatomicStateBudgetHigh", "KatomicTransactionalIdsRefused", "KatomicTransactionsLost", "KatomicFollowerStale",
             "KatomicClientsCannotReachFollowers", "KatomicNetworkFullOnAllNodes", "KatomicNetworkFullOnLeader",
             "KatomicClusterOverloaded", "KatomicLeaderNearCeiling", "KatomicRelayBehind", "KatomicRelayStopped",
             "KatomicRelayRowsSetAside"}

began = time.monotonic()


def say(text):
    print(f"{time.monotonic() - began:6.1f} s  {text}", flush=True)


class NotHere(Exception):
    """What this machine cannot do."""


def leader():
    """Who leads; on a busy machine an election may be under way."""
    end = time.monotonic() + WELL_WITHIN
    while True:
        try:
            return cluster("leader")
        except subprocess.CalledProcessError:
            if time.monotonic() > end:
                raise
            time.sleep(0.5)


def follower():
    leads = leader()
    return next(node for node in "123" if node != leads)


def disturb(*command):
    """A command to the cluster that may not be possible here."""
    try:
        cluster(*command)
    except subprocess.CalledProcessError as error:
        raise NotHere(error.stderr.strip()) if error.returncode == 3 else error


# ---- clients ---------------------------------------------------------------------------------------------------------


class Events(threading.Thread):
    """Writes some hundred records a second to a topic that keeps them for 20 s."""

    def __init__(self, bootstrap):
        super().__init__(name="events", daemon=True)
        self.producer, self.over = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5}), threading.Event()

    def run(self):
        while not self.over.wait(0.05):
            for _ in range(20):
                with contextlib.suppress(BufferError):
                    self.producer.produce(EVENTS, b"x" * 200)
            self.producer.poll(0)
        self.producer.flush(60)


class Reader(threading.Thread):
    """A consumer of the group, until it is told to go."""

    def __init__(self, bootstrap):
        super().__init__(name="reader", daemon=True)
        names = {"bootstrap.servers": bootstrap, "group.id": GROUP, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(names | {"auto.commit.interval.ms": 300, "session.timeout.ms": 10000})
        self.consumer.subscribe([EVENTS])
        self.count, self.over = 0, threading.Event()

    def run(self):
        while not self.over.is_set():
            self.count += sum(1 for message in self.consumer.consume(1000, 0.1) if not message.error())
        self.consumer.close()

    def leave(self):
        self.over.set()
        self.join()


# ---- faults: what is done, and undone at the end of each -----------------------------------------------------------------


class Day:
    def __init__(self):
        self.prometheus, self.bootstrap = Prometheus(sys.argv[3]), cluster("bootstrap")
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap})
        config = {"retention.ms": "20000", "segment.ms": "3000", "retention.bytes": str(64 << 20)}
        self.admin.create_topics([NewTopic(EVENTS, 1, 3, config=config)])[EVENTS].result(30)
        self.writers, self.events, self.reader = at_work(self.bootstrap), Events(self.bootstrap), Reader(self.bootstrap)
        self.events.start()
        self.reader.start()
        self.bad, self.dead, self.seen, self.not_here, self.expected = [], set(), set(), [], []

    def fail(self, text):
        say(f"FAIL {text}")
        self.bad.append(text)

    def expect(self, where=None, *here, everywhere=()):
        """The alerts of the fault that follows: of one instance, and of none. None of them may fire yet."""
        self.expected = [(name, "instance", where) for name in here] + [(name, "instance", None) for name in everywhere]
        if still := self.prometheus.wait_for_quiet(self.expected, ENDS_WITHIN):
            self.fail(f"{named(still)} fires before its fault")

    @contextlib.contextmanager
    def one_node_killed(self):
        node = follower()
        self.expect(address(node), "KatomicNodeDown", everywhere=["KatomicUnderReplicated"])
        cluster("kill", node)
        yield
        cluster("start", node)

    @contextlib.contextmanager
    def two_nodes_killed(self):
        left = follower()
        nodes = [node for node in "123" if node != left]
        self.expect(everywhere=["KatomicNoLeader", "KatomicPartitionsUnavailable"])
        cluster("kill", *nodes)
        yield
        cluster("start", *nodes)

    @contextlib.contextmanager
    def leadership_moved(self):
        self.expect(everywhere=["KatomicLeaderChanges"])
        # More often than an upgrade of three nodes takes, within the 15 s that the test makes of half an hour.
        for _ in range(8):
            cluster("transfer")
            time.sleep(1)
        yield

    @contextlib.contextmanager
    def a_node_without_fsync(self):
        node = follower()
        self.expect(address(node), "KatomicFsyncDisabled")
        os.environ["KATOMIC_UNSAFE_BYPASS_FSYNC"] = "true"
        try:
            cluster("restart", node)
        finally:
            del os.environ["KATOMIC_UNSAFE_BYPASS_FSYNC"]
        yield
        cluster("restart", node)

    @contextlib.contextmanager
    def a_disk_filled(self):
        node = follower()
        disk = disk_of(node)
        self.expect(address(node), "KatomicDiskFull", "KatomicDiskLow", "KatomicDiskFullSoon")
        filler, room = disk / "filler", os.statvfs(disk)
        with open(filler, "wb") as out:
            os.posix_fallocate(out.fileno(), 0, room.f_bavail * room.f_frsize - (512 << 20))
        yield
        filler.unlink()

    @contextlib.contextmanager
    def a_disk_that_hangs(self):
        """The node follows for a while from memory, and takes no checkpoint. Its last one is dated back: nobody waits for a day."""
        node = follower()
        manifest = disk_of(node) / "katomic" / "topics" / "manifest"
        self.expect(address(node), "KatomicCheckpointOld", "KatomicNodeUnfit")
        cluster("stop", node)
        old = time.time() - 2 * 86400
        os.utime(manifest, (old, old))
        cluster("start", node)
        # A node whose disk hangs during the start serves no metrics.
        self.well()
        cluster("freeze-disk", node)
        yield
        cluster("thaw-disk", node)

    @contextlib.contextmanager
    def an_old_copy_restored(self):
        node = follower()
        data = disk_of(node) / "katomic"
        copy = data.with_name("copy")
        self.expect(address(node), "KatomicReplicaLostEntries")
        cluster("stop", node)
        shutil.copytree(data, copy)
        cluster("start", node)
        self.well()
        # The node acknowledges entries that the copy lacks, and its peers learn of them.
        time.sleep(3)
        cluster("stop", node)
        shutil.rmtree(data)
        copy.rename(data)
        cluster("start", node)
        yield

    @contextlib.contextmanager
    def a_segment_damaged(self):
        """No client reads the segment. The scrub finds the damage after the start."""
        node = follower()
        topics = disk_of(node) / "katomic" / "topics"
        self.expect(address(node), "KatomicSegmentDamageFound")
        cluster("stop", node)
        with open(min(topics.glob(f"{TOPIC}-0/*.log")), "r+b") as segment:
            segment.seek(1000)
            segment.write(b"damage" * 20)
        cluster("start", node)
        yield

    @contextlib.contextmanager
    def a_wrong_clock(self):
        node = follower()
        self.expect(address(node), "KatomicClockSkew")
        disturb("clock", node, "3600")
        yield
        cluster("clock", node, "0")

    @contextlib.contextmanager
    def a_starved_node(self):
        """Others have its CPU nearly all the time, while clients write some thousand entries a second."""
        node = follower()
        self.expect(address(node), "KatomicApplyBehind")
        pid, over = int(pathlib.Path(sys.argv[2], f"node-{node}", "pid").read_text()), threading.Event()

        def starve():
            while not over.wait(0.01):
                os.kill(pid, signal.SIGSTOP)
                time.sleep(0.19)
                os.kill(pid, signal.SIGCONT)

        starving = threading.Thread(target=starve, daemon=True)
        load = [sys.argv[4], "bench", "--bootstrap", self.bootstrap, "--clients", "200", "--size", "100", "--seconds", str(FIRES_WITHIN)]
        with subprocess.Popen(load, stdout=subprocess.DEVNULL) as load:
            starving.start()
            yield
            over.set()
            starving.join()
            load.terminate()
        if "katomic-bench" in self.admin.list_topics(timeout=30).topics:
            self.fail("the interrupted benchmark left its topic behind")

    @contextlib.contextmanager
    def slow_disks(self):
        self.expect(address(leader()), "KatomicFsyncSlow", everywhere=["KatomicRequestsSlow", "KatomicCommitsSlow"])
        # Slower ones let so few commits through that the quick ones before them hide these from the alert, and writes time out.
        for node in "123":
            disturb("slow-disk", node, "10")
        yield
        for node in "123":
            cluster("fast-disk", node)

    @contextlib.contextmanager
    def a_client_that_errs(self):
        self.expect(everywhere=["KatomicRequestErrors"])
        over = threading.Event()

        def err():
            while not over.wait(0.005):
                with contextlib.suppress(KafkaException):
                    self.admin.create_topics([NewTopic("no such name!", 1, 3)])["no such name!"].result(30)

        client = threading.Thread(target=err, daemon=True)
        client.start()
        yield
        over.set()
        client.join()

    @contextlib.contextmanager
    def a_transaction_left_open(self):
        self.expect(everywhere=["KatomicTransactionOpenLong"])
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": "forgetful"})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(EVENTS, b"never committed")
        producer.flush(60)
        yield
        producer.abort_transaction(60)

    @contextlib.contextmanager
    def a_group_away(self):
        gone = ["KatomicRetentionWindowHalfGone", "KatomicRetentionWindowClosing", "KatomicRecordsExpiredUnread"]
        self.expect(everywhere=["KatomicConsumerFallsBehind", "KatomicRetentionBySizeWithinTheHour", *gone])
        self.reader.leave()
        yield
        self.reader = Reader(self.bootstrap)
        self.reader.start()

    # ---- steps -------------------------------------------------------------------------------------------------------

    def alerts(self, what, fault):
        """The fault's alerts fire while it lasts, and neither before nor after it."""
        try:
            with fault:
                start = time.monotonic()
                wrong = self.prometheus.wait_for_alerts(self.expected, FIRES_WITHIN)
                fired = time.monotonic() - start
        except NotHere as why:
            self.not_here.append(what)
            return say(f"{what}: NOT ON THIS MACHINE: {why}")
        start = time.monotonic()
        for one, problem in wrong.items():
            self.fail(f"{what}: {one[0]}: {problem}")
        if still := self.prometheus.wait_for_quiet(self.expected, ENDS_WITHIN):
            self.fail(f"{what}: {named(still)} still fires {ENDS_WITHIN} s after its end")
        elif not wrong:
            say(f"{what}: {named(self.expected)} fired after {fired:.0f} s, and ended {time.monotonic() - start:.0f} s after the fault")
        self.seen |= {name for name, *_ in self.expected}
        self.well()

    def well(self):
        """The health endpoints of every node say so, and the clients are at work."""
        end, problem = time.monotonic() + WELL_WITHIN, "unknown"
        while problem and time.monotonic() < end:
            problem = next(filter(None, map(unwell, "123")), None)
            time.sleep(0.2 if problem else 0)
        if problem:
            self.fail(f"{WELL_WITHIN} s later {problem}")
        for client in {*self.writers, self.events, self.reader} - self.dead:
            if not client.is_alive():
                self.dead.add(client)
                self.fail(f"{client.name}, a client, has died")

    def restart(self):
        """Every node, under transactions: none may fail."""
        before = self.transactions()
        for wrong, line in one_by_one(self.admin, self.writers):
            self.fail(wrong) if wrong else say(f"rolling restart: {line}")
            self.well()
        written, failed, aborted = (now - then for now, then in zip(self.transactions(), before))
        say(f"rolling restart: {written} transactions committed, {failed} failed, {aborted} aborted and run again by the client")
        if failed or aborted or not written:
            self.fail("transactions failed over a rolling restart" if written else "nothing was committed over a rolling restart")

    def transactions(self):
        writer = next(writer for writer in self.writers if writer.transactional)
        return len(writer.times), len(writer.failed), len(writer.aborted)

    def replace(self):
        node = follower()
        cluster("replace", node)
        self.well()
        say(f"node {node} lost everything, left the cluster, joined it with an empty disk, and is in step")

    def evening(self):
        """Everything that was acknowledged is there, and every alert is accounted for."""
        read = self.reader.count
        self.reader.leave()
        self.events.over.set()
        if wrong := compared(self.bootstrap, self.writers):
            self.fail(wrong)
        if not read:
            self.fail(f"the group {GROUP} has read nothing since it came back")
        failed = [text for writer in self.writers for text in writer.failed]
        if failed:
            self.fail(f"{len(failed)} writes failed: {failed[0]}")
        rules = {rule["name"] for group in self.prometheus.api("rules")["groups"] for rule in group["rules"] if rule["type"] == "alerting"}
        unseen = rules - self.seen - NOT_TODAY
        if unseen and not self.not_here:
            self.fail(f"no fault here brings about {', '.join(sorted(unseen))}")
        elif unseen:
            say(f"{', '.join(sorted(unseen))}: shown by promtool's tests alone: this machine cannot bring them about")
        committed, _, aborted = self.transactions()
        return f"alerts={len(self.seen)} of {len(rules)} transactions={committed} failed={len(failed)} aborted-and-run-again={aborted}"


def named(alerts):
    return ", ".join(name.removeprefix("Katomic") for name, *_ in alerts)


def address(node):
    ports = dict(line.split("=") for line in pathlib.Path(sys.argv[2], f"node-{node}", "ports").read_text().split())
    return f"{ports['HOST']}:{ports['ADMIN']}"


def disk_of(node):
    disk = pathlib.Path(sys.argv[2], f"node-{node}", "data")
    if not disk.is_mount():
        raise NotHere("the nodes have no disks of their own")
    return disk


def unwell(node):
    """What the node's health endpoints say is wrong, or nothing."""
    for path in ("status/live", "status/ready", "cluster/health_overview"):
        try:
            with urllib.request.urlopen(f"http://{address(node)}/v1/{path}", timeout=10) as answer:
                said = json.load(answer)
        except OSError as error:
            return f"node {node}, /v1/{path}: {error}"
        if not said.get("is_healthy", True):
            return f"node {node} is not healthy: {said['unhealthy_reasons']}"
    return None


def steps(day):
    day.well()
    say("three nodes serve clients, and Prometheus looks at them")
    day.alerts("one node is killed", day.one_node_killed())
    day.alerts("two nodes are killed", day.two_nodes_killed())
    day.alerts("leadership moves again and again", day.leadership_moved())
    day.alerts("a node runs without fsync", day.a_node_without_fsync())
    day.alerts("a disk is filled", day.a_disk_filled())
    day.alerts("a disk hangs", day.a_disk_that_hangs())
    day.alerts("an old copy of a data directory is restored", day.an_old_copy_restored())
    day.alerts("a segment is damaged", day.a_segment_damaged())
    day.alerts("a clock is an hour ahead", day.a_wrong_clock())
    day.alerts("a node gets no CPU", day.a_starved_node())
    day.alerts("all disks are slow", day.slow_disks())
    day.alerts("a client asks for nonsense", day.a_client_that_errs())
    day.alerts("a transaction is left open", day.a_transaction_left_open())
    day.alerts("a consumer group is away", day.a_group_away())
    day.restart()
    day.replace()
    return day.evening()


def main():
    day, figures = Day(), ""
    try:
        figures = steps(day)
    except (subprocess.CalledProcessError, KafkaException, OSError) as error:
        traceback.print_exc()
        day.fail(f"{error} {getattr(error, 'stderr', '')}".strip())
    print(f"operator's day: {'FAIL ' + '; '.join(day.bad) if day.bad else 'PASS'} {figures}")
    sys.exit(bool(day.bad))


main()
