//! One logged transaction, as every replica stores it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::At;
use crate::state::command::{Batch, Chunks, GroupOffsets, OffsetWrite, StagedOffsets, TxnStep, chunks_crc};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, ProducerIdAndEpoch, TopicPartition};

/// An open transaction that is stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedStage {
    /// Index of its first step.
    pub stage_id: LogIndex,
    /// The producer id and epoch of the transaction.
    pub producer: ProducerIdAndEpoch,
    /// When it began, by the wall clock.
    pub started_ms: i64,
    /// The transaction is abort-only, and its data has been dropped.
    pub doomed: bool,
    /// Steps applied so far.
    pub count: u32,
    /// CRC-32C over their batches so far.
    pub crc: u32,
    /// Partitions added by AddPartitionsToTxn.
    pub partitions: BTreeSet<TopicPartition>,
    /// Groups added by AddOffsetsToTxn.
    pub groups: BTreeSet<String>,
    /// The latest offset for each group and partition, with its stamp. A [`TxnStep`] uses its own index as the stamp.
    pub offsets: Vec<StagedOffsets>,
    /// Batches, in the order in which they came. A small stage has their records here and in the checkpoint. A large
    /// one has only their headers, and the records are on disk.
    pub batches: Vec<Batch>,
}

impl ReplicatedStage {
    pub(super) fn begin(at: At, producer: ProducerIdAndEpoch) -> Self {
        Self {
            stage_id: at.index,
            producer,
            started_ms: at.now_ms,
            doomed: false,
            count: 0,
            crc: 0,
            partitions: BTreeSet::new(),
            groups: BTreeSet::new(),
            offsets: Vec::new(),
            batches: Vec::new(),
        }
    }

    /// Returns the stage id, step count and CRC that the stage's commit must name.
    pub fn named(&self) -> Chunks {
        Chunks { stage_id: self.stage_id, count: self.count, crc: self.crc }
    }

    pub(super) fn take(&mut self, at: At, step: &TxnStep, staged: &[Batch]) {
        self.count += 1;
        self.crc = chunks_crc(self.crc, &step.batches);
        if step.doomed {
            return self.abort();
        }
        self.partitions.extend(&step.partitions);
        self.groups.extend(step.groups.iter().cloned());
        for GroupOffsets { group, offsets } in &step.offsets {
            self.replace_offsets(group, at.index, offsets);
        }
        self.batches.extend_from_slice(staged);
    }

    pub(super) fn abort(&mut self) {
        self.doomed = true;
        self.partitions.clear();
        self.groups.clear();
        (self.offsets, self.batches) = (Vec::new(), Vec::new());
    }

    pub(super) fn replace_offsets(&mut self, group: &str, staged_at: LogIndex, offsets: &[OffsetWrite]) {
        let newest: BTreeMap<TopicPartition, &OffsetWrite> =
            offsets.iter().map(|write| (write.of, write)).collect_tree();
        for older in self.offsets.iter_mut().filter(|older| older.group == *group) {
            older.offsets.retain(|write| !newest.contains_key(&write.of));
        }
        self.offsets.retain(|older| !older.offsets.is_empty());
        let offsets = newest.into_values().cloned().collect();
        self.offsets.push(StagedOffsets { group: group.to_owned(), staged_at, offsets });
    }
}
