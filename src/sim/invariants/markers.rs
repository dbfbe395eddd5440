//! A transaction in send order is ended by one entry, which appends the same marker to each of its partitions and to no
//! other.

use std::collections::{BTreeMap, BTreeSet};

use katomic::log::simulation::Applied;
use katomic::state::command::Command;
use katomic::types::TopicPartition;

use super::super::oracle::Oracle;
use super::super::records::{BatchNumber, Record};

/// The transactions in send order, by the log.
#[derive(Debug, Default)]
pub struct SendOrder {
    /// The batches of each producer's open transaction.
    open: BTreeMap<i64, BTreeMap<TopicPartition, Vec<Record>>>,
    /// The first offset and the marker's offset of each ended transaction.
    ended: BTreeMap<TopicPartition, Vec<(i64, i64)>>,
    /// The base offsets of aborted batches.
    aborted: BTreeSet<(TopicPartition, i64)>,
}

impl SendOrder {
    pub fn is_aborted(&self, at: TopicPartition, base: i64) -> bool {
        self.aborted.contains(&(at, base))
    }

    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the first offsets of the transactions whose abort marker is below `end`.
    pub fn aborted_below(&self, at: TopicPartition, end: i64) -> impl Iterator<Item = i64> {
        let ended = self.ended.get(&at).into_iter().flatten().take_while(move |(_, marker)| *marker < end);
        ended.map(|(first, _)| *first).filter(move |first| self.is_aborted(at, *first))
    }

    /// Returns the first offsets of the transactions that were open when a partition ended at `end`.
    pub fn open_at(&self, at: TopicPartition, end: i64) -> impl Iterator<Item = i64> {
        let ended_later = self.ended.get(&at).into_iter().flatten().rev().take_while(move |(_, marker)| *marker >= end);
        let still_open = self.open.values().filter_map(move |partitions| Some(partitions.get(&at)?[0].base));
        ended_later.map(|(first, _)| *first).chain(still_open).filter(move |first| *first < end)
    }
}

/// Follows an entry's batches, and returns those that it commits.
pub fn applied(oracle: &mut Oracle, applied: &Applied, records: &[(TopicPartition, Record)]) -> Vec<BatchNumber> {
    let (history, index) = (&mut oracle.send_order, applied.index.0);
    history.open.retain(|_, partitions| {
        partitions.retain(|at, _| !applied.effects.deleted.contains(&at.topic));
        !partitions.is_empty()
    });
    let is_send = applied.entry.as_ref().is_some_and(|entry| matches!(entry.command, Command::AppendStep(_)));
    let (mut committed, mut decided) = (Vec::new(), BTreeMap::new());
    for &(at, record) in records {
        let producer = || record.producer_id.expect("it is transactional");
        if record.number.is_marker() {
            let first = *decided.entry(producer()).or_insert(record.number);
            assert_eq!(first, record.number, "partial transaction: entry {index} has markers of both kinds");
            let batches = history.open.get_mut(&producer()).and_then(|partitions| partitions.remove(&at));
            let batches = batches.unwrap_or_else(|| panic!("a marker without a transaction: {record:?} of {at:?}"));
            history.ended.entry(at).or_default().push((batches[0].base, record.base));
            if record.number == BatchNumber::COMMIT {
                oracle.counts.commit_markers += 1;
                committed.extend(batches.iter().map(|batch| batch.number));
            } else {
                oracle.counts.abort_markers += 1;
                history.aborted.extend(batches.iter().map(|batch| (at, batch.base)));
            }
        } else if is_send {
            history.open.entry(producer()).or_default().entry(at).or_default().push(record);
        } else {
            committed.push(record.number);
        }
    }
    for producer in decided.keys() {
        let left = history.open.remove(producer).unwrap_or_default();
        assert!(left.is_empty(), "hanging transaction: entry {index} appends no marker for {left:?}");
    }
    committed
}
