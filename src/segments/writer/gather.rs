//! Gathers each partition's batches, so that the writer's cost follows the bytes and not the number of partitions.
//!
//! The Raft log has made a batch durable and the tail serves it, so it may be written late. A round writes the
//! partitions that have gathered much, and a few of those that have waited longest. A job that needs a partition's
//! files writes that partition first.
//!
//! Every 50 ms, a round writes the partitions that have 128 KiB, and the eight that have waited longest. A batch waits
//! at most until 64 MiB have followed it, or until a checkpoint.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::atomic::Ordering;

use super::{Stop, Writer};
use crate::os::Instant;
use crate::segments::index_tails::Key;
use crate::segments::partition::TailBatch;
use crate::types::TopicPartition;

/// A partition with this much is written in the same round.
const ENOUGH_BYTES: usize = 128 << 10;
/// How many others a round writes, and how many if no batch has arrived for it.
const PARTITIONS_PER_ROUND: usize = if cfg!(any(test, feature = "simulation")) { 2 } else { 8 };
const PARTITIONS_PER_IDLE_ROUND: usize = 16 * PARTITIONS_PER_ROUND;
/// The most bytes that may arrive while a batch waits. This also bounds the Raft messages that it keeps in memory.
const WAIT_BYTES_MAX: usize = 64 << 20;

struct Run {
    batches: Vec<TailBatch>,
    bytes: usize,
    /// [`Gathered::arrived_bytes`] before its first batch.
    since: u64,
}

#[derive(Default)]
pub(super) struct Gathered {
    runs: BTreeMap<TopicPartition, Run>,
    /// The partitions of `runs`, by [`Run::since`].
    by_age: BTreeMap<u64, TopicPartition>,
    /// Those that have reached [`ENOUGH_BYTES`] in this round.
    large: Vec<TopicPartition>,
    /// The size of all batches so far, now and at the end of the last round.
    arrived_bytes: u64,
    round_bytes: u64,
}

impl Gathered {
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn push(&mut self, to: TopicPartition, batch: TailBatch) {
        let (since, bytes) = (self.arrived_bytes, batch.memory_bytes());
        let run = self.runs.entry(to).or_insert_with(|| {
            self.by_age.insert(since, to);
            Run { batches: Vec::new(), bytes: 0, since }
        });
        self.large.extend((run.bytes < ENOUGH_BYTES && run.bytes + bytes >= ENOUGH_BYTES).then_some(to));
        run.batches.push(batch);
        run.bytes += bytes;
        self.arrived_bytes += bytes as u64;
    }
}

impl Writer {
    /// Writes the entries of an index that are still in memory, unless its topic is deleted.
    pub(super) fn write_index_tail(&self, key @ (id, name, kind): Key) -> Result<(), Stop> {
        let files = self.files();
        if let Some((partition, tail)) = self.partitions.get(&id).zip(files.index_tails.get(key)) {
            let write = || files.write(partition, name, kind, &[&tail.entries], tail.position);
            self.retry_no_space(&files.path(partition, name, kind), write)?;
            files.index_tails.remove(key);
        }
        Ok(())
    }

    pub(super) fn write_index_tails(&self) -> Result<(), Stop> {
        self.files().index_tails.keys().into_iter().try_for_each(|key| self.write_index_tail(key))
    }

    /// Writes what is due at the end of a round.
    pub(super) fn write_due(&mut self) -> Result<(), Stop> {
        std::mem::take(&mut self.gathered.large).into_iter().try_for_each(|id| self.write_gathered(id..=id))?;
        let now = self.gathered.arrived_bytes;
        let is_idle = std::mem::replace(&mut self.gathered.round_bytes, now) == now;
        let mut turns = 0..if is_idle { PARTITIONS_PER_IDLE_ROUND } else { PARTITIONS_PER_ROUND };
        let wait_bytes = WAIT_BYTES_MAX.min(self.shared.queue.unwritten_max.load(Ordering::Relaxed) / 4) as u64;
        while let Some((&since, &id)) = self.gathered.by_age.first_key_value()
            && (turns.next().is_some() || now - since > wait_bytes)
        {
            self.write_gathered(id..=id)?;
        }
        Ok(())
    }

    /// Writes all that has gathered, without holding up the Raft log.
    pub(super) fn write_for_checkpoint(&mut self) -> Result<(), Stop> {
        let began = Instant::now();
        for (done, id) in self.gathered.runs.keys().copied().enumerate().collect::<Vec<_>>() {
            let started = Instant::now();
            self.write_gathered(id..=id)?;
            self.give_way(began, done, started);
        }
        Ok(())
    }

    /// Writes all that these partitions have gathered.
    pub(super) fn write_gathered(&mut self, of: impl RangeBounds<TopicPartition>) -> Result<(), Stop> {
        for (id, run) in self.gathered.runs.extract_if(of, |_, _| true).collect::<Vec<_>>() {
            self.gathered.by_age.remove(&run.since);
            self.write(id, &run.batches)?;
        }
        Ok(())
    }
}
