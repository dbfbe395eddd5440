//! Applies the effects of a Raft entry: updates the partition table and the tails, and queues jobs for the writer
//! thread. Does no I/O.

use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;

use super::Segments;
use super::linked::BATCH_BYTES_MIN;
use super::partition::pending::Pending;
use super::partition::staged_run::StagedRun;
use super::partition::{Partition, TailBatch, TailItem};
use super::reader::staged::{HIDDEN_ROLL, hidden_name};
use super::writer::queue::{ArchiveJob, Job};
use crate::state::command::{Appended, Effects};
use crate::state::stage_storage::stage_of;
use crate::types::{LogIndex, RecordBatch, Term, TopicId, TopicPartition};

impl Segments {
    /// Applies an entry's effects: creates and deletes partitions, and pushes batches to the tails. Does no I/O. The
    /// changes stay invisible until [`Segments::publish`]. `stored` is the entry as the Raft log has it. Large batches
    /// that are slices of it need not be written again.
    pub(crate) fn apply(&self, index: LogIndex, term: Term, effects: &Effects, stored: &[Bytes]) {
        self.shared.damage.note_term(term);
        self.shared.space.note_metadata(stored.first().map_or(0, Bytes::len));
        let (stages, epoch) = (&effects.stages, term.leader_epoch());
        let mut jobs = Vec::with_capacity(effects.appended.len() + stages.spilled.len());
        for (topic, name, partitions) in &effects.created {
            self.create(index, *topic, name, *partitions, &mut jobs);
        }
        for first in stages.spilled.iter().filter(|spilled| spilled.base_offset.0 == 0) {
            let stage_id = stage_of(first.to.topic).expect("state spills only to hidden partitions");
            self.create(index, first.to.topic, &hidden_name(stage_id), 1, &mut jobs);
            jobs.push(Job::Configure(first.to.topic, HIDDEN_ROLL));
        }
        self.follow_transactions(stages);
        for committed in &stages.committed {
            let run = Arc::new(StagedRun::new(self.known(committed.from), committed, index, epoch, effects.now_ms));
            let partition = self.known(committed.to);
            partition.tail.lock().push(TailItem::Staged(run.clone()));
            jobs.push(Job::Copy(partition, run));
        }
        for spilled in &stages.spilled {
            jobs.push(self.push_batch(spilled, (index, &[]), epoch, effects.now_ms));
        }
        for appended in &effects.appended {
            jobs.push(self.push_batch(appended, (index, stored), epoch, effects.now_ms));
        }
        for (of, start) in &effects.trimmed {
            let partition = self.known(*of);
            partition.tail.lock().start_at(index, start.0, self.shared.pins.least());
            jobs.push(Job::Trim(partition, index, start.0));
        }
        for compact in &effects.compacted {
            let (upto, delete_retention_ms) = (compact.upto.0, compact.delete_retention_ms);
            let pending = Pending { index, upto, now_ms: effects.now_ms, delete_retention_ms };
            jobs.push(Job::Compact(self.known(compact.of), pending));
        }
        if !effects.archive.is_empty() {
            jobs.push(Job::Archive(Box::new(ArchiveJob::Follow(effects.archive.clone()))));
        }
        for topic in effects.deleted.iter().chain(&stages.released) {
            let table = self.shared.table.read();
            let numbers = (0..).map_while(|partition| table.get(&TopicPartition { topic: *topic, partition }));
            numbers.for_each(|partition| partition.delete(index));
            jobs.push(Job::Delete(*topic, index));
        }
        if !jobs.is_empty() {
            self.shared.queue.push(jobs);
        }
    }

    pub(super) fn known(&self, id: TopicPartition) -> Arc<Partition> {
        self.shared.table.read().get(&id).cloned().expect("state names only partitions that it created")
    }

    /// Pushes a batch to its partition's tail, and returns the job that writes it.
    fn push_batch(&self, appended: &Appended, (index, stored): (LogIndex, &[Bytes]), epoch: i32, entry_ms: i64) -> Job {
        let partition = self.known(appended.to);
        let mut tail = partition.tail.lock();
        let records = if tail.has_staged_run() {
            // The batch stays in memory until the staged run is copied. A slice would keep its whole Raft message
            // alive, which no memory limit counts.
            RecordBatch::stored(Bytes::copy_from_slice(appended.records.bytes()))
        } else {
            appended.records.clone()
        };
        let (base, next) = (appended.base_offset.0, appended.next_offset.0);
        let offset_in_entry = offset_of_large(appended.records.bytes(), stored);
        let batch = TailBatch { index, base, next, epoch, entry_ms, records, offset_in_entry };
        tail.push(TailItem::Batch(batch.clone()));
        drop(tail);
        Job::Batch(partition, batch)
    }

    fn create(&self, index: LogIndex, topic: TopicId, name: &str, partitions: i32, jobs: &mut Vec<Job>) {
        let name: Arc<str> = name.into();
        let mut table = self.shared.table.write();
        for partition in 0..partitions {
            let id = TopicPartition { topic, partition };
            table.entry(id).or_insert_with(|| {
                let partition = Arc::new(Partition::new(id, name.clone(), index, (0, 0), Vec::new()));
                jobs.push(Job::Create(partition.clone()));
                partition
            });
        }
    }
}

/// Returns where a large batch starts in the concatenation of `stored`. It compares addresses, so a batch that apply
/// has changed, or that an earlier entry carried, is not found.
fn offset_of_large(batch: &[u8], stored: &[Bytes]) -> Option<NonZeroU32> {
    if batch.len() < BATCH_BYTES_MIN {
        return None;
    }
    let (wanted, mut before) = (batch.as_ptr_range(), 0);
    for piece in stored {
        let range = piece.as_ptr_range();
        if range.start <= wanted.start && wanted.end <= range.end {
            return u32::try_from(before + (wanted.start.addr() - range.start.addr())).ok().and_then(NonZeroU32::new);
        }
        before += piece.len();
    }
    None
}
