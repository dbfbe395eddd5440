"""What happens to the workers themselves, and to their connections: one trouble after another for each cell, from its seed."""

import collections
import contextlib
import signal
import socket
import threading
import time

from account import TOLD_LATE
from cells import LANGUAGES, MODES

# A member is put out after this (session.timeout.ms of all workers), and by default a stage is flushed after that.
SESSION = 6.0
FLUSH = 1.0
# A producer gives a record up after this (delivery.timeout.ms and message.timeout.ms of all workers).
DELIVERY = 8.0
PRODUCE, OFFSET_COMMIT, END_TXN, TXN_OFFSET_COMMIT = 0, 8, 26, 28

# Of the cluster, unless the run is told others (python/faults/nemesis.py).
FAULTS = "kill-leader,stop-leader,transfer,pause-leader,cut-leader,cut-clients-from-leader,kill-follower,kill-all"
# In so many seconds chance brings about every fault, and every trouble in every mode.
LONG = 300
# Without these, and the leader killed, a long run proves nothing.
REQUIRED = {
    "killed-after-produce": "a worker killed between produce and commit",
    "produce-timeout": "a produce timeout",
    "rebalance-in-batch": "a rebalance in the middle of a batch",
    "lost-commit-answer": "a lost answer to a commit",
    "zombie": "a zombie worker",
}
RELAYED = {"lost-commit", "lost-commit-answer", "lost-acknowledgement", "swallowed-answer", "produce-timeout", "late-produce"}


class Relay:
    """The control port of relay.py; one connection for each question, for cells ask at the same time."""

    def __init__(self, host, port):
        self.address = (host, port)

    def ask(self, words, timeout=10):
        with socket.create_connection(self.address, timeout) as connection:
            connection.settimeout(timeout)
            connection.sendall(f"{words}\n".encode())
            return connection.makefile().readline().split()

    def arm(self, action, side, key, client):
        """Disturbs the next such frame of that client; returns the rule."""
        _, rule = self.ask(f"arm {action} {side} {key} 1 {client}")
        return rule

    def met(self, rule, seconds):
        """Whether its frame has come by then."""
        return self.ask(f"wait {rule} {seconds}", timeout=seconds + 8)[0] == "ok"

    def disturb(self, action, side, key, client):
        return self.met(self.arm(action, side, key, client), 12)


class Trouble(threading.Thread):
    """The troubles of one cell, until the run says that it is enough."""

    def __init__(self, cell, relay, stop):
        super().__init__(daemon=True)
        self.cell, self.relay, self.stop, self.dice = cell, relay, stop, cell.dice
        self.done = {}
        self.commit = END_TXN if cell.mode in ("transactions", "restartable") else OFFSET_COMMIT

    def run(self):
        kinds = [getattr(self, name) for name in sorted(dir(self)) if name.startswith("trouble_")]
        # The relay does not see HTTP. That worker abandons requests by itself.
        kinds = [kind for kind in kinds if self.cell.mode != "http" or kind.__name__[8:].replace("_", "-") not in RELAYED]
        # Each kind once in a random order before any comes again: a short run meets as many as it can.
        order = []
        while not self.stop.wait(self.dice.uniform(0.5, 3.0)):
            order = order or self.dice.sample(kinds, len(kinds))
            kind = order.pop()
            name = kind.__name__[8:].replace("_", "-")
            busy = self.cell.busy()
            if not busy:
                continue
            victim = self.dice.choice(busy)
            self.cell.run.note(self.cell.name, f"trouble\t{name}\t{victim.name}")
            try:
                if kind(victim):
                    self.done[name] = self.done.get(name, 0) + 1
            except (OSError, IndexError, ValueError) as error:
                self.cell.run.note(self.cell.name, f"trouble failed\t{name}\t{error!r}")

    def kill(self, victim):
        victim.kill()
        self.cell.crashes += 1
        return True

    def trouble_killed_after_produce(self, victim):
        """Everything is acknowledged, nothing committed."""
        return victim.hold("produced") and self.kill(victim)

    def trouble_killed_anywhere(self, victim):
        self.stop.wait(self.dice.uniform(0, 0.5))
        return self.kill(victim)

    def trouble_slow_batch(self, victim):
        """Longer between acknowledgements and commit than a stage is kept by default; half of them never commit."""
        if not victim.hold("produced"):
            return False
        time.sleep(self.dice.uniform(1.2, 2.5) * FLUSH)
        if self.dice.random() < 0.5:
            return self.kill(victim)
        victim.go()
        return True

    def trouble_rebalance_in_batch(self, victim):
        """Somebody joins or leaves while the victim stands between its acknowledgements and its commit."""
        spare = self.cell.workers.get(2)
        joins = spare is None or not spare.alive()
        if joins:
            spare = self.cell.start(2)
            if not spare.until(lambda: spare.is_ready, 30):
                return False
        elif spare is victim:
            return False
        if not victim.hold(self.dice.choice(("read", "produced"))):
            # It stands still for another reason; the newcomer must not wait for ever.
            spare.go()
            return False
        if joins:
            spare.go()
        else:
            with self.cell.lock:
                del self.cell.workers[2]
            spare.quit()
        time.sleep(self.dice.uniform(0.2, 0.7) * FLUSH)
        victim.go()
        return True

    def trouble_zombie(self, victim):
        """It is put out while it stands between its acknowledgements and its commit, and then goes on."""
        if not victim.hold("produced"):
            return False
        victim.signal(signal.SIGSTOP)
        time.sleep(SESSION + self.dice.uniform(0.5, 3.0))
        victim.go()
        victim.signal(signal.SIGCONT)
        return True

    def trouble_lost_commit(self, victim):
        """The commit is lost with the connection; or, of a transaction, its offsets or the answer to them."""
        ways = [("request", self.commit)]
        if self.commit == END_TXN:
            ways += [("request", TXN_OFFSET_COMMIT), ("response", TXN_OFFSET_COMMIT)]
        return self.relay.disturb("cut", *self.dice.choice(ways), victim.client)

    def trouble_lost_commit_answer(self, victim):
        return self.relay.disturb("cut", "response", self.commit, victim.client)

    def trouble_lost_acknowledgement(self, victim):
        return self.relay.disturb("cut", "response", PRODUCE, victim.client)

    def trouble_swallowed_answer(self, victim):
        """The connection stays, but an answer never comes, nor any behind it (a client is right not to expect those): until it leaves."""
        key = PRODUCE if self.dice.random() < 0.5 else self.commit
        return self.relay.disturb("hold", "response", key, victim.client)

    def trouble_produce_timeout(self, victim):
        """No Produce is answered, however often it is sent again, until the producer gives the records up."""
        return self.expire_batch(victim, "response")

    def trouble_late_produce(self, victim):
        """The requests of an expired batch reach the broker after the worker has committed another batch."""
        return self.cell.mode == "fused" and self.expire_batch(victim, "request")

    def expire_batch(self, victim, side):
        # franz-go gives up nothing that the broker may have: it would wait as long as this lasts.
        if self.cell.language == "go":
            return False
        before = expired(victim)
        rules = [self.relay.arm("hold", side, PRODUCE, victim.client)]
        end = time.monotonic() + 4 * DELIVERY
        while time.monotonic() < end and victim.alive() and expired(victim) == before:
            if self.relay.met(rules[-1], 1):
                rules.append(self.relay.arm("hold", side, PRODUCE, victim.client))
        if side == "request":
            # The last rule would hold the next batch.
            self.relay.ask(f"release {rules.pop()}")
            committed = confirmed(victim)
            victim.until(lambda: confirmed(victim) > committed, DELIVERY)
        for rule in rules:
            self.relay.ask(f"release {rule}")
        return expired(victim) > before


def confirmed(victim):
    """Counts its committed batches."""
    return sum(bool(one.confirmed) for one in list(victim.batches.values()))


def expired(victim):
    """How many batches it gave up because nobody answered; other failures of a produce come sooner."""
    return sum(one.produce_failed and one.seconds > DELIVERY - TOLD_LATE for one in list(victim.batches.values()))


def made(troubles):
    """What was done to the workers of each mode."""
    found = {}
    for one in troubles:
        found.setdefault(one.cell.mode, collections.Counter()).update(one.done)
    return found


def complete(options):
    """Whether the run is long, and nothing was left out."""
    given = {*options.modes} & {*MODES}, {*options.languages}, {*options.faults.split(",")}
    return options.seconds >= LONG and given == ({*MODES}, {*LANGUAGES}, {*FAULTS.split(",")})


def never_made(troubles, faults):
    """Which of the required troubles and faults there never were, in words."""
    told = [
        f"{mode}: there never was {words}"
        for mode, done in made(troubles).items()
        for name, words in REQUIRED.items()
        if not done[name] and not (mode == "http" and name in RELAYED)
    ]
    return told + ["the broker that leads was never killed"] * (not faults["kill-leader"])


@contextlib.contextmanager
def troubled(cells, relay):
    """Trouble for all cells as long as this lasts."""
    stop = threading.Event()
    threads = [Trouble(cell, relay, stop) for cell in cells]
    for thread in threads:
        thread.start()
    try:
        yield threads
    finally:
        stop.set()
        for thread in threads:
            thread.join(60)
