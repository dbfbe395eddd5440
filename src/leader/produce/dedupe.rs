//! Removes duplicate records of deduplicated topics before they are proposed (`docs/deduplication.md`).
//!
//! Keys are checked against both the applied state and the entries in flight. Keys in flight count regardless of the
//! topic's deduplication window.
//!
//! A batch without duplicates is proposed unchanged, and one with some is [rewritten](super::cuts). A batch of only
//! duplicates is acknowledged at once if its originals are applied and its producer is not idempotent. Otherwise its
//! header alone is proposed. That entry follows the originals in the log, and is refused if they were not applied.

use std::collections::BTreeMap;

use super::cuts::{awaits_cut, cut_work};
use crate::leader::{EventContext, LeaderStats, Ticket};
use crate::state::Machine;
use crate::state::command::{Batch, ProduceOutcome};
use crate::state::dedupe::{FETCHED, Window};
use crate::state::topics::Topic;
use crate::types::keys::{CutBatch, KeySet};
use crate::types::{BatchKeys, Key, Offset, RecordBatch, SentKeys, TopicPartition};

/// The most [work](cut_work) for which a commit makes all later entries wait: about 25 ms.
const COMMIT_CUT_WORK_MAX: usize = 2 << 20;

/// Keys of one partition in flight.
#[derive(Debug, Default)]
struct InFlight {
    keys: KeySet,
    /// How many further proposals have a key. Only the commit of a logged transaction can repeat one.
    repeated: BTreeMap<Key, usize>,
    /// The number of proposals with keys for this partition.
    proposals: usize,
}

/// Keys that an entry stores, by partition.
pub(in crate::leader) type KeysAt = Vec<(TopicPartition, Vec<Key>)>;

/// All keys in flight. Bounded by the bytes in flight.
#[derive(Debug, Default)]
pub(in crate::leader) struct Dedupe {
    in_flight: BTreeMap<TopicPartition, InFlight>,
    by_ticket: BTreeMap<Ticket, KeysAt>,
}

/// The result of deduplicating a non-transactional batch.
#[derive(Debug)]
pub(in crate::leader) enum Deduplicated {
    /// Propose this batch, from which the duplicates have been removed.
    Propose(Batch),
    /// Every record is already stored. Acknowledge with this result.
    Stored(ProduceOutcome),
}

/// The applied and in-flight keys of one partition.
struct Known<'a> {
    window: Window<'a>,
    in_flight: Option<&'a KeySet>,
}

impl Known<'_> {
    fn contains(&self, key: &Key) -> bool {
        self.is_in_flight(key) || self.window.find(key).is_some()
    }

    /// Returns the offset deltas of the records whose key is known or occurs earlier in the batch.
    fn duplicates(&self, sent: &SentKeys) -> Vec<u32> {
        let mut repeats = sent.repeats.iter().peekable();
        let mut ahead = sent.keys.iter().flatten();
        let is_duplicate = |(delta, key): (u32, Option<Key>)| {
            if (delta as usize).is_multiple_of(FETCHED) {
                self.window.warm(ahead.by_ref().take(FETCHED));
            }
            let repeats = repeats.next_if_eq(&&delta).is_some();
            key.is_some_and(|key| repeats || self.contains(&key)).then_some(delta)
        };
        (0u32..).zip(sent.keys.iter()).filter_map(is_duplicate).collect()
    }

    fn is_in_flight(&self, key: &Key) -> bool {
        self.in_flight.is_some_and(|keys| keys.contains(key))
    }
}

/// Returns the topic if it is still deduplicated. The setting may have changed since the batch arrived.
fn deduplicated_topic(machine: &Machine, at: TopicPartition) -> Option<&Topic> {
    let topic = machine.topics().get(at.topic)?;
    topic.settings.dedupe_header.is_some().then_some(&**topic)
}

/// Marks the `dropped` records of a batch. It [awaits its cut](super::cuts), unless `prepared` is the batch without
/// them, or nothing remains of it.
fn dropping(
    to: TopicPartition,
    sent: &RecordBatch,
    keys: &BatchKeys,
    dropped: Vec<u32>,
    prepared: Option<RecordBatch>,
) -> Batch {
    let whole = BatchKeys::whole(keys.keys.clone());
    if dropped.is_empty() {
        return Batch::new(to, sent).with_keys(whole);
    }
    let header = || (dropped.len() == keys.keys.len()).then(|| sent.header_as_sent(sent.crc(), sent.max_timestamp()));
    let rest = prepared.or_else(header);
    let cut = CutBatch { dropped, sent_crc: sent.crc(), sent_max_timestamp: sent.max_timestamp() };
    Batch::new(to, rest.as_ref().unwrap_or(sent)).with_keys(BatchKeys { cut: Some(cut), ..whole })
}

/// Removes duplicates from the batches of one transaction and returns their number. `own` holds its keys so far.
fn deduplicate_batches(
    cx: &EventContext<'_>,
    in_flight: &BTreeMap<TopicPartition, InFlight>,
    batches: &mut [Batch],
    own: &mut BTreeMap<TopicPartition, KeySet>,
) -> u64 {
    let mut count = 0;
    for batch in batches {
        let Some(keys) = batch.keys.take() else { continue };
        let Some(topic) = deduplicated_topic(cx.machine, batch.to) else { continue };
        let window = cx.machine.dedupe().window(batch.to, cx.now.wall_ms, topic.settings.dedupe_window_ms);
        let known = Known { window, in_flight: in_flight.get(&batch.to).map(|of| &of.keys) };
        let own = own.entry(batch.to).or_default();
        let mut dropped = Vec::new();
        for (delta, key) in keys.kept() {
            if known.contains(&key) || !own.insert(key) {
                dropped.push(delta);
            }
        }
        count += dropped.len() as u64;
        *batch = dropping(batch.to, &batch.view(), &keys, dropped, None);
    }
    count
}

/// Removes duplicates from a step. Keys in flight are ignored: if their entry were lost, the commit would have to be
/// refused, and a logged transaction must not fail for that reason.
pub(in crate::leader) fn deduplicate_step(
    cx: &EventContext<'_>,
    batches: &mut [Batch],
    own: &mut BTreeMap<TopicPartition, KeySet>,
) -> u64 {
    deduplicate_batches(cx, &BTreeMap::new(), batches, own)
}

impl Dedupe {
    fn known<'a>(&'a self, machine: &'a Machine, now_ms: i64, at: TopicPartition, topic: &Topic) -> Known<'a> {
        let window = machine.dedupe().window(at, now_ms, topic.settings.dedupe_window_ms);
        Known { window, in_flight: self.in_flight.get(&at).map(|of| &of.keys) }
    }

    /// Removes duplicates from a non-transactional batch.
    pub fn deduplicate(
        &self,
        machine: &Machine,
        now_ms: i64,
        to: TopicPartition,
        sent: &RecordBatch,
        keys: SentKeys,
    ) -> Deduplicated {
        let Some(topic) = deduplicated_topic(machine, to) else { return Deduplicated::Propose(Batch::new(to, sent)) };
        let known = self.known(machine, now_ms, to, topic);
        let dropped = known.duplicates(&keys);
        let nothing_new = dropped.len() == keys.keys.len();
        if nothing_new && sent.producer().is_none() && !keys.keys.iter().flatten().any(|key| known.is_in_flight(&key)) {
            let original = keys.keys.get(0).and_then(|key| known.window.find(&key));
            let stamped = original.filter(|_| topic.settings.log_append_time);
            let partition = machine.topics().partition(to);
            return Deduplicated::Stored(ProduceOutcome {
                base_offset: original.unwrap_or(Offset(-1)),
                log_append_time_ms: stamped.and_then(|offset| known.window.time_of(offset)).unwrap_or(-1),
                log_start_offset: partition.map_or(Offset(-1), |partition| partition.log_start_offset),
            });
        }
        let prepared = keys.prepared.filter(|(without, _)| *without == dropped).map(|(_, rest)| rest);
        Deduplicated::Propose(dropping(to, sent, &BatchKeys::whole(keys.keys), dropped, prepared))
    }

    /// Records the keys of a proposed entry as in flight.
    pub fn proposed<'a>(&mut self, ticket: Ticket, batches: impl IntoIterator<Item = &'a Batch>) {
        for batch in batches {
            if let Some(keys) = &batch.keys {
                self.note(ticket, batch.to, keys.kept().map(|(_, key)| key).collect());
            }
        }
    }

    fn note(&mut self, ticket: Ticket, at: TopicPartition, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        let of = self.in_flight.entry(at).or_default();
        of.proposals += 1;
        of.keys.reserve(keys.len());
        for key in &keys {
            if !of.keys.insert(*key) {
                *of.repeated.entry(*key).or_default() += 1;
            }
        }
        self.by_ticket.entry(ticket).or_default().push((at, keys));
    }

    /// Forgets the keys of a proposal that was applied or discarded.
    pub fn settled(&mut self, ticket: Ticket) {
        for (at, keys) in self.by_ticket.remove(&ticket).unwrap_or_default() {
            let Some(of) = self.in_flight.get_mut(&at) else { continue };
            of.proposals -= 1;
            if of.proposals == 0 {
                self.in_flight.remove(&at);
                continue;
            }
            for key in &keys {
                match of.repeated.get_mut(key) {
                    None => _ = of.keys.remove(key),
                    Some(1) => _ = of.repeated.remove(key),
                    Some(others) => *others -= 1,
                }
            }
        }
    }

    /// Clears everything at the end of a term.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the keys that the commit of a logged transaction stores.
    ///
    /// Logged steps cannot be changed. If another producer has stored one of their keys since, the duplicate is stored
    /// and counted in `duplicates`.
    pub fn keys_of_steps(
        &self,
        cx: &EventContext<'_>,
        logged_keys: &BTreeMap<TopicPartition, KeySet>,
        duplicates: &mut u64,
    ) -> KeysAt {
        let mut stored = KeysAt::new();
        for (at, keys) in logged_keys {
            let Some(topic) = deduplicated_topic(cx.machine, *at) else { continue };
            let known = self.known(cx.machine, cx.now.wall_ms, *at, topic);
            *duplicates += keys.iter().filter(|key| known.contains(key)).count() as u64;
            // Include keys that another proposal has in flight, because that one may be discarded.
            stored.push((*at, keys.iter().copied().collect()));
        }
        stored
    }

    /// Returns whether it would take long to cut the duplicates from the batches of an in-memory transaction.
    pub fn takes_long<'a>(&self, cx: &EventContext<'_>, batches: impl Iterator<Item = &'a Batch>) -> bool {
        let mut keyed: Vec<Batch> = batches.filter(|batch| batch.keys.is_some()).cloned().collect();
        if keyed.iter().map(cut_work).sum::<usize>() <= COMMIT_CUT_WORK_MAX {
            return false;
        }
        deduplicate_batches(cx, &self.in_flight, &mut keyed, &mut BTreeMap::new());
        keyed.iter().filter(|batch| awaits_cut(batch)).map(cut_work).sum::<usize>() > COMMIT_CUT_WORK_MAX
    }

    /// Removes duplicates from batches that were acknowledged from memory, and returns the remaining keys.
    pub fn deduplicate_staged(&self, cx: &EventContext<'_>, batches: &mut [Batch], stats: &mut LeaderStats) -> KeysAt {
        let mut own = BTreeMap::new();
        stats.duplicates += deduplicate_batches(cx, &self.in_flight, batches, &mut own);
        own.into_iter().map(|(at, keys)| (at, keys.into_iter().collect())).collect()
    }

    /// Records the keys of a proposed entry as in flight.
    pub fn keys_proposed(&mut self, ticket: Ticket, keys: KeysAt) {
        keys.into_iter().for_each(|(at, keys)| self.note(ticket, at, keys));
    }
}
