//! Committed offsets per group. The leader checks members and generations before it proposes; apply never does.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::At;
use super::command::{DeletedOffsets, GroupOffsets, OffsetWrite, StagedOffsets};
use super::ordered::ordered;
use super::topics::Topics;
use crate::types::{LogIndex, Offset, Refusal, TopicPartition};

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: Offset,
    /// Leader epoch of the last record read, −1 if unknown.
    pub leader_epoch: i32,
    /// The client's metadata string.
    pub metadata: String,
    /// The time of the commit, for expiry.
    pub committed_ms: i64,
    /// The offset's stamp, which orders it against other commits. A transaction does not overwrite an offset that has a
    /// greater stamp than its own (Kafka's `CommitRecordMetadataAndOffset.olderThan`). The leader stamps offsets in the
    /// order in which they are staged or committed outside a transaction. At feature level 0 the stamp is the index of
    /// the entry that carried the offset.
    pub index: LogIndex,
}

/// One group's offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsetsState {
    /// By partition.
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

/// Estimated memory overhead of an offset (without its metadata) and of a group (without its name and offsets).
const OFFSET_BYTES: usize = 160;
const GROUP_BYTES: usize = 256;

impl CommittedOffset {
    fn bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }
}

/// The committed offsets of all groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupOffsetsTable {
    #[serde(deserialize_with = "ordered")]
    pub(super) groups: imbl::OrdMap<String, Arc<GroupOffsetsState>>,
    /// Estimated memory use. It is recomputed when a checkpoint is loaded.
    #[serde(skip)]
    bytes: usize,
}

impl GroupOffsetsTable {
    /// Returns a group's offsets.
    pub fn group(&self, group: &str) -> Option<&GroupOffsetsState> {
        self.groups.get(group).map(|state| &**state)
    }

    /// Returns one committed offset.
    pub fn get(&self, group: &str, partition: TopicPartition) -> Option<&CommittedOffset> {
        self.groups.get(group)?.offsets.get(&partition)
    }

    /// Returns the estimated memory use of all groups.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Recomputes the memory use after the table was loaded.
    pub(super) fn count_bytes(&mut self) {
        let of_group = |(name, state): (&str, &GroupOffsetsState)| {
            GROUP_BYTES + name.len() + state.offsets.values().map(CommittedOffset::bytes).sum::<usize>()
        };
        self.bytes = self.iter().map(of_group).sum();
    }

    /// Returns all groups, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &GroupOffsetsState)> {
        self.groups.iter().map(|(group, state)| (group.as_str(), &**state))
    }

    pub(super) fn apply_commit(
        &mut self,
        at: At,
        stamp: LogIndex,
        commit: &GroupOffsets,
        topics: &Topics,
    ) -> Vec<Result<(), Refusal>> {
        let mut write_one = |write: &OffsetWrite| {
            topics.partition(write.of).ok_or(Refusal::UnknownTopicOrPartition)?;
            self.put(at.now_ms, stamp, &commit.group, write);
            Ok(())
        };
        commit.offsets.iter().map(&mut write_one).collect()
    }

    /// Commits a transaction's offsets, except those that a later commit has superseded.
    pub(super) fn apply_staged(&mut self, at: At, staged: &StagedOffsets) {
        for write in &staged.offsets {
            let overtaken = self.get(&staged.group, write.of).is_some_and(|found| found.index > staged.staged_at);
            if !overtaken {
                self.put(at.now_ms, staged.staged_at, &staged.group, write);
            }
        }
    }

    /// Applies DeleteGroups and OffsetDelete. A transaction that commits later still writes the offsets that it staged.
    pub(super) fn apply_delete(&mut self, deleted: &[DeletedOffsets]) {
        for DeletedOffsets { group, partitions } in deleted {
            match partitions {
                Some(partitions) => self.remove(group, partitions),
                None => {
                    let all = self.group(group).map(|state| state.offsets.keys().copied().collect::<Vec<_>>());
                    self.remove(group, &all.unwrap_or_default());
                }
            }
        }
    }

    pub(super) fn put(&mut self, now_ms: i64, index: LogIndex, group: &str, write: &OffsetWrite) {
        let committed = CommittedOffset {
            offset: write.offset,
            leader_epoch: write.leader_epoch,
            metadata: write.metadata.clone(),
            committed_ms: now_ms,
            index,
        };
        self.bytes += committed.bytes();
        if let Some(state) = self.groups.get_mut(group) {
            let before = Arc::make_mut(state).offsets.insert(write.of, committed);
            self.bytes -= before.map_or(0, |before| before.bytes());
        } else {
            let state = GroupOffsetsState { offsets: BTreeMap::from([(write.of, committed)]) };
            self.groups.insert(group.to_owned(), Arc::new(state));
            self.bytes += GROUP_BYTES + group.len();
        }
    }

    /// Sets the commit time of all offsets of the selected groups.
    pub(super) fn renew(&mut self, now_ms: i64, is_selected: impl Fn(&str) -> bool) {
        for group in self.groups.keys().filter(|group| is_selected(group)).cloned().collect::<Vec<_>>() {
            let state = Arc::make_mut(self.groups.get_mut(&group).expect("it was just listed"));
            state.offsets.values_mut().for_each(|offset| offset.committed_ms = now_ms);
        }
    }

    /// Removes offsets of a group, and the group itself if none are left.
    fn remove(&mut self, group: &str, partitions: &[TopicPartition]) {
        let Some(state) = self.groups.get_mut(group) else { return };
        let state = Arc::make_mut(state);
        let removed = partitions.iter().filter_map(|partition| state.offsets.remove(partition));
        self.bytes -= removed.map(|offset| offset.bytes()).sum::<usize>();
        if state.offsets.is_empty() {
            self.groups.remove(group);
            self.bytes -= GROUP_BYTES + group.len();
        }
    }

    /// Removes one offset, unless it was committed at or after that time.
    pub(super) fn forget_idle(&mut self, group: &str, partition: TopicPartition, idle_since_ms: i64) {
        if self.get(group, partition).is_none_or(|found| found.committed_ms >= idle_since_ms) {
            return;
        }
        self.remove(group, &[partition]);
    }

    /// Removes the offsets that `gone` selects, and the groups that are left empty.
    pub(super) fn forget(&mut self, gone: impl Fn(&str, &TopicPartition, &CommittedOffset) -> bool) {
        let gone_of = |(group, state): (&str, &GroupOffsetsState)| {
            let gone = state.offsets.iter().filter(|(partition, offset)| gone(group, partition, offset));
            let gone: Vec<TopicPartition> = gone.map(|(partition, _)| *partition).collect();
            (!gone.is_empty()).then(|| (group.to_owned(), gone))
        };
        let touched: Vec<_> = self.iter().filter_map(gone_of).collect();
        for (group, gone) in touched {
            self.remove(&group, &gone);
        }
    }
}
