"""Draws the requests of two members from a seed, and sends each to Katomic and to Apache Kafka."""

import random
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from harness import Failure, expect, until
from raw_members import ACCEPT, CLOSES, GAP, REJECT, RELEASE, RENEW, SETTLE_SECONDS, Acks, Group, Member

# Offsets with their delivery counts.
Deliveries = list[tuple[int, int]]
VERDICTS = [GAP, ACCEPT, ACCEPT, REJECT, *[RELEASE] * 5]


class Play:
    def __init__(self, addresses: list[str], seed: int, counts: Counter[str]) -> None:
        self.random, self.counts = random.Random(seed), counts
        self.limit = self.random.choice([2, 3, 5, 5, 10])
        settings = {"share.delivery.count.limit": self.limit, "share.record.lock.duration.ms": 60_000}
        copies = {"errors.deadletterqueue.copy.record.enable": self.random.choice(["true", "false"])}
        self.groups = self.ours, self.kafka = [Group(it, f"seed-{seed}", settings | copies) for it in addresses]
        # For each of the two members, the delivery counts of the offsets that it has locked.
        self.held: list[dict[int, int]] = [{}, {}]
        # The offsets that a member held when it closed.
        self.abandoned: set[int] = set()
        self.end = 0
        self.history: list[str] = []

    def run(self, steps: int) -> None:
        self.both("open", Group.open)
        weights = {
            self.produce: 5,
            self.fetch: 9,
            self.acknowledge: 9,
            self.trespass: 1,
            self.close: 1,
            self.inspect: 1,
        }
        for step in self.random.choices(list(weights), list(weights.values()), k=steps):
            step(self.random.randrange(2))
        self.finish()
        start = self.random.randint(0, self.end)
        self.both(f"reset to {start}", lambda it: [it.leave(), it.reset(start), it.c.join()])
        self.finish()
        self.both("delete", lambda it: [it.leave(), it.delete()])

    def both(self, what: str, call: Callable[[Group], Any]) -> Any:
        ours, kafkas = map(call, self.groups)
        self.history.append(f"{what}: {ours}")
        expect(what, ours, kafkas)
        self.counts["equal"] += 1
        return ours

    def produce(self, _: int) -> None:
        offsets = range(self.end, self.end + self.random.randint(1, 6))
        self.both(f"produce {offsets}", lambda it: it.produce(offsets, key=b"key"))
        self.end = offsets.stop

    def fetch(self, who: int) -> None:
        count, mode = self.random.choice([1, 1, 2, 3, 5, 20]), self.random.randrange(2)
        acks = self.draw_acks(who, [ACCEPT, GAP]) if self.random.random() < 0.3 else []
        results = [it.members[who].fetch(count, acks, ShareAcquireMode=mode) for it in self.groups]
        self.history.append(f"{who} fetches {count} in mode {mode} with {acks}: {results}")
        ours, kafkas = (it.pop("acquired") for it in results)
        expect("the errors of a fetch", results, [{}, {}])
        if ours == kafkas:
            self.held[who].update(ours)
            self.counts["equal fetches"] += 1
        else:
            # A record's first delivery in the sweep is the attempt that it was waiting for.
            highest = max(dict(reversed(self.sweep(who, ours, kafkas))).values())
            self.counts[self.rule_for(who, ours, kafkas, None if mode else count, highest)] += 1

    def rule_for(self, who: int, ours: Deliveries, kafkas: Deliveries, soft_limit: int | None, highest: int) -> str:
        """Names the rule of the manual by which one fetch may end earlier than the other."""
        shorter, longer = sorted([ours, kafkas], key=len)
        expect("the first records of a fetch", longer[: len(shorter)], shorter)
        counts = [count for _, count in longer]
        if shorter is ours and self.limit in (counts[: len(ours) + 1] if ours else self.held[who].values()):
            return "Last attempts"
        deciding = dict(longer[: len(ours) + 1]) if ours else self.held[who]
        if shorter is ours and any(count > 1 and at in self.abandoned for at, count in deciding.items()):
            return "Retries"
        # Kafka also stops before the neighbours of such a record, which itself need not be in either fetch.
        if shorter is kafkas and highest > (self.limit + 1) // 2:
            return "Last attempts"
        if soft_limit and len(shorter) >= soft_limit and max(counts) > 1:
            return "Batches"
        raise Failure(f"no rule explains {ours} instead of {kafkas}")

    def sweep(self, who: int, ours: Deliveries, kafkas: Deliveries) -> Deliveries:
        """Brings both brokers to one state: settles what a fetch got, and then all that is available. However the
        records are spread over fetches, each must have the same deliveries."""
        salt = self.random.random()

        def work(member: Member, got: Deliveries, wanted: int) -> Deliveries:
            seen: Deliveries = []
            while True:
                if acks := [(at, at, [random.Random(f"{salt} {at} {count}").choice(VERDICTS)]) for at, count in got]:
                    expect("an acknowledgement", member.acknowledge(acks), {"acquired": []})
                seen, member = seen + got, member.group.c
                if not (got := member.fetch(100, MinBytes=1, MaxWaitMs=5000 * (len(seen) < wanted))["acquired"]):
                    return sorted(seen)

        ours = work(self.ours.members[who], ours, 0)
        self.history.append(f"sweep: {ours}")
        expect("the deliveries", ours, work(self.kafka.members[who], kafkas, len(ours)))
        return ours

    def draw_acks(self, who: int, verdicts: list[int]) -> Acks:
        batches: list[tuple[int, int, list[int]]] = []
        for at in [at for at in sorted(self.held[who]) if self.random.random() < 0.7]:
            if (verdict := self.random.choice(verdicts)) != RENEW:
                del self.held[who][at]
            first, _, types = batches.pop() if batches and batches[-1][1] == at - 1 else (at, at, [])
            batches.append((first, at, [*types, verdict]))
        return [(first, last, types[:1] if len(set(types)) == 1 else types) for first, last, types in batches]

    def acknowledge(self, who: int) -> None:
        if acks := self.draw_acks(who, [*VERDICTS, RENEW]):
            self.both(f"{who} acknowledges {acks}", lambda it: it.members[who].acknowledge(acks))

    def trespass(self, who: int) -> None:
        """Acknowledges the records of both members, which must change none."""
        if self.held[1 - who]:
            acks = [(at, at, [self.random.choice(VERDICTS)]) for at in sorted(self.held[0] | self.held[1])]
            self.both(f"{who} trespasses {acks}", lambda it: it.members[who].acknowledge(acks))

    def close(self, who: int) -> None:
        # By the rule "Last attempts", only Kafka would count these as failed, so the member releases them first.
        if last := [(at, at, [RELEASE]) for at, count in sorted(self.held[who].items()) if count == self.limit]:
            self.both(f"{who} releases {last}", lambda it: it.members[who].acknowledge(last))
            self.held[who] = {at: count for at, count in self.held[who].items() if count < self.limit}
        self.abandoned.update(self.held[who])
        acks = self.draw_acks(who, VERDICTS)
        self.both(f"{who} closes {acks}", lambda it: it.members[who].acknowledge(acks, ShareSessionEpoch=CLOSES))
        time.sleep(SETTLE_SECONDS * bool(self.held[who]))
        self.held[who].clear()

    def inspect(self, _: int) -> None:
        self.both("assignments", lambda it: [member.join() for member in it.members])
        self.both("describe", Group.describe)
        until("equal offsets", self.compare_offsets, 10, ignore=(Failure,))

    def compare_offsets(self) -> bool:
        [ours], [kafkas] = (it.offsets() for it in self.groups)
        is_behind = kafkas["StartOffset"] < ours["StartOffset"]
        excused = ["StartOffset"] * is_behind + ["Lag"] * (kafkas["StartOffset"] == -1)
        expect("the offsets", ours | {name: kafkas[name] for name in excused}, kafkas)
        self.counts["Offsets" if is_behind else "equal"] += 1
        return True

    def finish(self) -> None:
        """Settles every record, and compares the lag and the dead letters."""
        self.close(0)
        self.close(1)
        self.sweep(0, [], [])
        self.inspect(0)
        expect("the start offset", self.ours.offsets()[0]["StartOffset"], self.end)
        until("equal letters", self.compare_letters, 30, ignore=(Failure,))

    def compare_letters(self) -> bool:
        self.counts["equal letters"] += len(self.both("letters", lambda it: sorted(it.letters(), key=str)))
        return True
