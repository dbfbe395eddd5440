"""Holds what the shard topics contain against the source, for one language and mode.

Every dispatch names the batch in which a worker sent it, and every worker says which of its batches it committed. So each
copy of a dispatch has an explanation or has none: a record may be there once more for every batch that was not confirmed,
and no more often. Which of the explained copies a mode allows is the mode's promise:

    ordered         all of them: at least once, at most the batch at hand again after each crash or failure
    transactions    none
    restartable     none
    http            none
    deduplicated    none
    fused           batches that the cluster counted as written without their commit (flushed, or served as any client's): account.py
"""

import collections
import dataclasses


@dataclasses.dataclass
class Batch:
    """What a worker told of one batch; its fate is open if it was killed meanwhile."""

    size: int
    confirmed: bool = False
    # It told of a failed produce: librdkafka takes a new producer id then, and may send again what was in flight.
    produce_failed: bool = False
    # Records that the producer gave up, by their ids.
    failed: set = dataclasses.field(default_factory=set)
    # When it was told of first, and when it was confirmed, given up or its worker ended.
    began: float = 0.0
    ended: float | None = None

    @property
    def seconds(self):
        return (self.ended or self.began) - self.began


@dataclasses.dataclass
class Dispatch:
    """One record of a shard topic."""

    at: tuple  # (topic, partition)
    offset: int
    id: str
    batch: str
    entity: str
    intact: bool  # the payload has the digest that the header names


@dataclasses.dataclass
class Source:
    """One record of the source topic."""

    partition: int
    offset: int
    id: str
    entity: str
    digest: str


@dataclasses.dataclass
class Verdict:
    """Counts for the table, and up to a few examples of each fault."""

    processed: int = 0
    lost: int = 0
    duplicates: int = 0
    explained: int = 0
    replayed: dict = dataclasses.field(default_factory=dict)  # batches written without their commit -> copies that came of it
    corrupt: int = 0
    reordered: int = 0
    overtaken: int = 0
    ahead: int = 0
    back: int = 0
    alien: int = 0
    examples: list = dataclasses.field(default_factory=list)

    def add(self, kind, example):
        setattr(self, kind, getattr(self, kind) + 1)
        if sum(one.startswith(kind) for one in self.examples) < 5:
            self.examples.append(f"{kind}: {example}")

    def faults(self, mode):
        """What the mode does not allow. What fused allows is judged over all languages: the cluster's counts are."""
        told = [
            f"{kind} {count}"
            for kind in ("lost", "corrupt", "reordered", "ahead", "back", "alien")
            if (count := getattr(self, kind))
        ]
        allowed = 0 if mode in ("transactions", "restartable", "http", "deduplicated") else self.explained
        if self.duplicates > allowed:
            told.append(f"duplicates {self.duplicates} of {allowed} allowed")
        return told


def check(source, dispatches, batches, samples, digests_of=None):
    """`source` in any order, `dispatches` by (topic, partition, offset), `samples` in the order they were taken."""
    verdict = Verdict(processed=0)
    expected = {one.id: one for one in source}
    copies = collections.defaultdict(list)
    for one in dispatches:
        if one.id not in expected or one.entity != expected[one.id].entity:
            verdict.add("alien", f"{one.id} at {one.at} {one.offset}")
            continue
        if not one.intact or (digests_of and digests_of[one.at, one.offset] != expected[one.id].digest):
            verdict.add("corrupt", f"{one.id} at {one.at} {one.offset}")
        copies[one.id].append(one)
    for one in source:
        if one.id in copies:
            verdict.processed += 1
        else:
            verdict.add("lost", one.id)
    duplicated(verdict, copies, batches)
    reordered(verdict, source, copies, batches)
    ran_ahead(verdict, source, copies, samples)
    return verdict


def duplicated(verdict, copies, batches):
    # What a worker did not tell of it did not commit.
    batches = collections.defaultdict(lambda: Batch(0), batches)
    for name, found in copies.items():
        if len(found) == 1:
            continue
        by_batch = collections.Counter(one.batch for one in found)
        open_ones = [batch for batch in by_batch if not batches[batch].confirmed]
        # One copy is the dispatch itself: of a confirmed batch, if there is one.
        spare = len(open_ones) - (1 if len(open_ones) == len(by_batch) else 0)
        spare += sum(batches[batch].produce_failed for batch in open_ones)
        extra = len(found) - 1
        verdict.duplicates += extra
        verdict.explained += min(extra, spare)
        if len(open_ones) == len(by_batch):
            # Nobody was told of the commit of one of them: of the last, for after that the record is not produced again.
            open_ones.remove(max(found, key=lambda one: one.offset).batch)
        for batch in open_ones:
            verdict.replayed[batch] = verdict.replayed.get(batch, 0) + by_batch[batch]
        if extra > spare:
            where = ", ".join(f"{one.at} {one.offset} by {one.batch}" for one in found)
            verdict.examples.append(f"duplicate without a reason: {name}: {where}")
    del verdict.examples[40:]


def fate(batches, name):
    batch = batches.get(name)
    if batch and batch.confirmed:
        return "committed"
    return "a produce failed" if batch and batch.produce_failed else "not committed"


def reordered(verdict, source, copies, batches):
    """Of each entity the first appearances are in the order of the source, and in one partition.

    A producer may give a record up and still send those behind it (Java: delivery.timeout.ms). The worker is told, and produces all of
    them again; so the record comes behind the others, whatever the broker does.
    """

    def told(one):
        return f"{one.id} at {one.at} {one.offset} by {one.batch} ({fate(batches, one.batch)})"

    by_entity = collections.defaultdict(list)
    for one in sorted(source, key=lambda one: (one.partition, one.offset)):
        if one.id in copies:
            by_entity[one.entity].append(one)
    for entity, ones in by_entity.items():
        last = None
        for one in ones:
            first = min(copies[one.id], key=lambda copy: copy.offset)
            given_up = last and first.batch in batches and last.id in batches[first.batch].failed
            if given_up and first.at == last.at and first.offset < last.offset:
                verdict.overtaken += 1
            elif last and (first.at != last.at or first.offset < last.offset):
                verdict.add("reordered", f"{entity}: {told(first)}, {told(last)}")
            last = first


def ran_ahead(verdict, source, copies, samples):
    """Whatever was below a committed offset was in the log when the ends of the shards were asked for, right after it."""
    by_partition = collections.defaultdict(list)
    for one in sorted(source, key=lambda one: one.offset):
        by_partition[one.partition].append(one)
    done = collections.Counter()
    highest = collections.Counter()
    for committed, ends in samples:
        for partition, offset in committed.items():
            if offset < highest[partition]:
                verdict.add("back", f"partition {partition}: committed {offset} after {highest[partition]}")
            highest[partition] = max(highest[partition], offset)
            ones = by_partition[partition]
            while done[partition] < len(ones) and ones[done[partition]].offset < offset:
                one = ones[done[partition]]
                done[partition] += 1
                # A lost one is counted as such.
                if one.id in copies and not any(copy.offset < ends[copy.at] for copy in copies[one.id]):
                    verdict.add("ahead", f"{one.id}: committed {offset} before it was there")
