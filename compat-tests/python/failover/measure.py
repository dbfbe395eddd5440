"""What clients that are at work feel of a leader that is killed, and of one that hands over. See scripts/failover.sh."""

import subprocess
import sys
import threading
import time

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

TOPIC = "failover"


class Writer(threading.Thread):
    """One client: a record, or a transaction of one, as soon as the last is acknowledged."""

    def __init__(self, name, bootstrap, transactional):
        super().__init__(name=name, daemon=True)
        config = {"bootstrap.servers": bootstrap, "linger.ms": 0, "message.timeout.ms": 60000, "enable.idempotence": True}
        # Its default waits up to a second before a leader is asked again: the figure would be the client's own.
        config |= {"retry.backoff.max.ms": 100, "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.fast.interval.ms": 50}
        # Off: after restarts librdkafka 2.16 may stand still for ever with it (compat-tests/python/confluent-kafka/findings.md).
        config |= {"metadata.recovery.strategy": "none"}
        if transactional:
            config |= {"transactional.id": name, "transaction.timeout.ms": 60000}
        self.producer, self.transactional = Producer(config), transactional
        self.times, self.failed, self.aborted, self.over = [], [], [], threading.Event()

    def run(self):
        if self.transactional:
            self.producer.init_transactions(60)
        n = 0
        while not self.over.is_set():
            began = time.monotonic()
            try:
                self.one(n)
            except KafkaException as error:
                # What the client is told to abort and run again, it does: nothing is lost, but it is time.
                (self.aborted if error.args[0].txn_requires_abort() else self.failed).append(str(error))
                self.producer.abort_transaction(60)
                continue
            self.times.append((began, time.monotonic()))
            n += 1
            time.sleep(0.002)

    def one(self, n):
        told = []
        if self.transactional:
            self.producer.begin_transaction()
        self.producer.produce(TOPIC, b"%d" % n, on_delivery=lambda error, _: told.append(error))
        if self.transactional:
            return self.commit()
        while not told:
            self.producer.poll(0.1)
        if told[0]:
            self.failed.append(str(told[0]))

    def commit(self):
        """Asks again about a commit that has timed out: only its answer tells what became of it."""
        for again in range(5):
            try:
                return self.producer.commit_transaction(60)
            except KafkaException as error:
                if again == 4 or not error.args[0].retriable() or error.args[0].txn_requires_abort():
                    raise

    def gap_after(self, moment):
        """Seconds from then to the first write that began later and was acknowledged."""
        return min((done - moment for began, done in self.times if began >= moment), default=float("inf"))

    def pause_around(self, begin, end):
        """The longest time between two acknowledgements in that time."""
        times = [done for _, done in self.times if begin <= done <= end]
        return max((b - a for a, b in zip(times, times[1:])), default=float("inf"))


def cluster(*command):
    return subprocess.run([sys.argv[1], "--dir", sys.argv[2], *command], check=True, capture_output=True, text=True).stdout.strip()


def line(what, seconds):
    seconds = sorted(seconds)
    p99 = seconds[min(len(seconds) - 1, int(len(seconds) * 0.99))]
    print(f"{what:44} n={len(seconds)} p50={seconds[len(seconds) // 2]:.3f} p99={p99:.3f} max={seconds[-1]:.3f} s", flush=True)
    return p99


def settled():
    """A node that was started again needs about a second: a fault in the middle of another is not what is measured here."""
    time.sleep(2.5)


def at_work(bootstrap):
    """Both clients, which have written for a while."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 3)])[TOPIC].result(30)
    writers = [Writer("plain", bootstrap, False), Writer("transactions", bootstrap, True)]
    for writer in writers:
        writer.start()
    time.sleep(3)
    return writers


def main():
    kills, transfers = int(sys.argv[3]), int(sys.argv[4])
    writers = at_work(cluster("bootstrap"))
    handed, dead = {w.name: [] for w in writers}, {w.name: [] for w in writers}
    failed_by_transfer = 0
    for n in range(transfers):
        begin = time.monotonic()
        before = sum(len(w.failed + w.aborted) for w in writers)
        cluster("transfer")
        time.sleep(1.5)
        for w in writers:
            handed[w.name].append(w.pause_around(begin, time.monotonic()))
        failed_by_transfer += sum(len(w.failed + w.aborted) for w in writers) - before
        print(f"transfer {n + 1} of {transfers}", file=sys.stderr, flush=True)
    for n in range(kills):
        leader = cluster("leader")
        cluster("kill", leader)
        moment = time.monotonic()
        end = time.monotonic() + 60
        while time.monotonic() < end and any(w.gap_after(moment) == float("inf") for w in writers):
            time.sleep(0.05)
        for w in writers:
            dead[w.name].append(w.gap_after(moment))
        cluster("start", leader)
        print(f"kill {n + 1} of {kills}: {' '.join(f'{w.name} {dead[w.name][-1]:.2f} s' for w in writers)}", file=sys.stderr, flush=True)
        settled()
    for w in writers:
        w.over.set()
        w.join(90)
    bad = []
    for name, seconds in handed.items():
        # librdkafka looks for another transaction coordinator 500 ms after it was told of a change (`rd_kafka_txn_coord_timer_start`).
        bound = 1.5 if name == "transactions" else 0.3
        if seconds and line(f"{name}: pause over a planned transfer", seconds) >= bound:
            bad.append(f"{name} paused {bound} s or more")
    for name, seconds in dead.items():
        if seconds and line(f"{name}: first write after kill -9 of the leader", seconds) >= 3:
            bad.append(f"{name} stood still 3 s or more")
    if failed_by_transfer:
        bad.append(f"{failed_by_transfer} writes failed over planned transfers")
    if aborted := sum(len(w.aborted) for w in writers):
        bad.append(f"{aborted} transactions were aborted")
    failed = [text for w in writers for text in w.failed + w.aborted]
    for text in sorted(set(failed)):
        print(f"told {failed.count(text)} x {text}")
    print(f"failover: {'FAIL ' + ', '.join(bad) if bad else 'PASS'} kills={kills} transfers={transfers} failed={len(failed)}")
    sys.exit(bool(bad))


if __name__ == "__main__":
    main()
