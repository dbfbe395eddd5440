//! Committed offsets per group. The leader checks members and generations before it proposes; apply never does.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ages::after;
use super::command::{DeletedOffsets, GroupOffsets, OffsetWrite, StagedOffsets};
use super::numbering::Numbering;
use super::ordered::{ordered, packed};
use super::topics::Topics;
use super::{At, Machine};
use crate::types::{LogIndex, Offset, Refusal, TopicId, TopicPartition, relay};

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
    #[serde(deserialize_with = "packed")]
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

impl GroupOffsetsState {
    /// Fills the nodes of the tree. Keys that are inserted in order leave each node half empty.
    fn pack(&mut self) {
        self.offsets = BTreeMap::from_iter(std::mem::take(&mut self.offsets));
    }

    fn partitions_of(&self, topic: TopicId) -> impl Iterator<Item = TopicPartition> {
        let of = |partition| TopicPartition { topic, partition };
        self.offsets.range(of(i32::MIN)..=of(i32::MAX)).map(|(of, _)| *of)
    }
}

/// The offsets that the deletion of topics visits from feature level 4 on. Each group counts as [`GROUP_WORK`] more.
/// Expiry removes the rest. Replicas with other limits would diverge.
pub(super) const DELETION_WORK_MAX: usize = if cfg!(test) { 1_000 } else { 20_000 };
const GROUP_WORK: usize = 40;

/// Estimated memory overhead of an offset (without its metadata) and of a group (without its name and offsets).
/// Record offsets in `__consumer_offsets` depend on them, so replicas with other values would diverge.
const OFFSET_BYTES: usize = 160;
const GROUP_BYTES: usize = 256;

impl CommittedOffset {
    fn bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }

    /// Returns whether the leader protects it from expiry and from plain commits. Apply does not ask.
    pub(crate) fn is_kept(&self) -> bool {
        relay::is_kept(&self.metadata)
    }
}

impl Machine {
    /// Returns whether deleting a topic would lose a kept offset. A mirror and an unfinished restore have only copies.
    pub(crate) fn has_kept_offsets_in(&self, topic: TopicId) -> bool {
        let table = &self.group_offsets;
        let groups =
            table.by_topic.range::<_, (TopicId, String)>((topic, String::new())..).take_while(|it| it.0 == topic);
        let has_kept = |state: &GroupOffsetsState| state.partitions_of(topic).any(|of| state.offsets[&of].is_kept());
        self.topics.get(topic).is_some_and(|it| !it.is_being_restored())
            && !self.is_mirror(topic)
            && groups.filter_map(|it| table.group(&it.1)).any(has_kept)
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
    /// The groups with offsets of each topic. It is derived in the same way.
    #[serde(skip)]
    by_topic: imbl::OrdSet<(TopicId, String)>,
    /// The record offsets in `__consumer_offsets`. State format 14 stores them.
    #[serde(skip)]
    pub(super) numbering: Numbering,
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

    /// Derives what a checkpoint leaves out.
    pub(super) fn index(&mut self) {
        let of_group = |(name, state): (&str, &GroupOffsetsState)| {
            GROUP_BYTES + name.len() + state.offsets.values().map(CommittedOffset::bytes).sum::<usize>()
        };
        self.bytes = self.iter().map(of_group).sum();
        self.numbering.index();
        for (group, state) in &self.groups {
            let mut last = None;
            let topics = state.offsets.keys().map(|of| of.topic).filter(|topic| last.replace(*topic) != Some(*topic));
            self.by_topic.extend(topics.map(|topic| (topic, group.clone())));
        }
    }

    /// Returns an upper bound for the number of offsets and groups together, which is the same on every replica.
    pub(super) fn count_at_most(&self) -> usize {
        self.bytes / OFFSET_BYTES
    }

    pub(super) fn has_topic(&self, topic: TopicId) -> bool {
        self.by_topic.get_next(&(topic, String::new())).is_some_and(|it| it.0 == topic)
    }

    pub(crate) fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns a table of these groups that is only good for reading their offsets.
    pub(crate) fn only<'a>(&self, groups: impl Iterator<Item = &'a str>) -> Self {
        let groups = groups.filter_map(|id| Some((id.to_owned(), self.groups.get(id)?.clone()))).collect();
        Self { groups, ..Self::default() }
    }

    /// Returns the groups that follow `cursor`.
    pub(crate) fn after(&self, cursor: Option<String>) -> impl Iterator<Item = (&str, &GroupOffsetsState)> {
        self.groups.range::<_, String>(after(cursor)).map(|(group, state)| (group.as_str(), &**state))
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
        let bytes_before = self.bytes;
        let mut write_one = |write: &OffsetWrite| {
            if !topics.is_readable(write.of) {
                return Err(Refusal::UnknownTopicOrPartition);
            }
            self.put(at.now_ms, stamp, &commit.group, write);
            Ok(())
        };
        let results = commit.offsets.iter().map(&mut write_one).collect();
        self.pack_if_grown(&commit.group, bytes_before);
        results
    }

    /// Packs a group that has just grown by a quarter. The cost is thus in proportion to the commit.
    fn pack_if_grown(&mut self, group: &str, bytes_before: usize) {
        let added = self.bytes.saturating_sub(bytes_before) / OFFSET_BYTES;
        if added > 0
            && let Some(state) = self.groups.get_mut(group).filter(|state| 4 * added >= state.offsets.len())
        {
            Arc::make_mut(state).pack();
        }
    }

    /// Commits a transaction's offsets, except those that a later commit has superseded.
    pub(super) fn apply_staged(&mut self, at: At, staged: &StagedOffsets) {
        let bytes_before = self.bytes;
        for write in &staged.offsets {
            let overtaken = self.get(&staged.group, write.of).is_some_and(|found| found.index > staged.staged_at);
            if !overtaken {
                self.put(at.now_ms, staged.staged_at, &staged.group, write);
            }
        }
        self.pack_if_grown(&staged.group, bytes_before);
    }

    /// Applies DeleteGroups and OffsetDelete. A transaction that commits later still writes the offsets that it staged.
    pub(super) fn apply_delete(&mut self, deleted: &[DeletedOffsets]) {
        for DeletedOffsets { group, partitions } in deleted {
            match partitions {
                Some(partitions) => self.remove(group, partitions),
                None => self.remove_group(group),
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
        self.numbering.note_commit(group, write.of);
        if let Some(state) = self.groups.get_mut(group) {
            if let Some(before) = Arc::make_mut(state).offsets.insert(write.of, committed) {
                self.bytes -= before.bytes();
                return;
            }
        } else {
            let state = GroupOffsetsState { offsets: BTreeMap::from([(write.of, committed)]) };
            self.groups.insert(group.to_owned(), Arc::new(state));
            self.bytes += GROUP_BYTES + group.len();
        }
        self.by_topic.insert((write.of.topic, group.to_owned()));
    }

    /// Sets the commit time of all offsets of the selected groups.
    pub(super) fn renew(&mut self, now_ms: i64, is_selected: impl Fn(&str) -> bool) {
        for group in self.groups.keys().filter(|group| is_selected(group)).cloned().collect::<Vec<_>>() {
            let state = Arc::make_mut(self.groups.get_mut(&group).expect("it was just listed"));
            state.offsets.values_mut().for_each(|offset| offset.committed_ms = now_ms);
        }
    }

    /// Lets the retention time of a group's offsets begin no earlier than this.
    pub(super) fn keep_from(&mut self, group: &str, from_ms: i64) {
        for offset in self.groups.get_mut(group).into_iter().flat_map(|it| Arc::make_mut(it).offsets.values_mut()) {
            offset.committed_ms = offset.committed_ms.max(from_ms);
        }
    }

    fn remove_group(&mut self, group: &str) {
        let all = self.group(group).map(|state| state.offsets.keys().copied().collect::<Vec<_>>());
        self.remove(group, &all.unwrap_or_default());
    }

    /// Removes offsets of a group, and the group itself if none are left.
    fn remove(&mut self, group: &str, partitions: &[TopicPartition]) {
        let Some(state) = self.groups.get_mut(group) else { return };
        let state = Arc::make_mut(state);
        let mut removed = Vec::new();
        for (of, offset) in partitions.iter().filter_map(|partition| state.offsets.remove_entry(partition)) {
            self.bytes -= offset.bytes();
            removed.push(of);
        }
        self.numbering.note_removal(group, removed);
        for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
            if state.partitions_of(of_topic[0].topic).next().is_none() {
                self.by_topic.remove(&(of_topic[0].topic, group.to_owned()));
            }
        }
        if state.offsets.is_empty() {
            self.groups.remove(group);
            self.bytes -= GROUP_BYTES + group.len();
        }
    }

    /// Removes the listed offsets, except those of existing topics that were committed at or after that time.
    pub(super) fn apply_expire(&mut self, listed: &[(String, TopicPartition)], idle_since_ms: i64, topics: &Topics) {
        for of_group in listed.chunk_by(|one, next| one.0 == next.0) {
            let Some(state) = self.group(&of_group[0].0) else { continue };
            let is_idle = |of: &TopicPartition| state.offsets.get(of).is_some_and(|it| it.committed_ms < idle_since_ms);
            let gone =
                of_group.iter().map(|(_, of)| *of).filter(|of| is_idle(of) || topics.readable(of.topic).is_none());
            self.remove(&of_group[0].0, &gone.collect::<Vec<_>>());
        }
    }

    /// Removes all offsets of the selected groups.
    pub(super) fn forget_groups(&mut self, is_selected: impl Fn(&str) -> bool) {
        let selected: Vec<String> = self.groups.keys().filter(|group| is_selected(group)).cloned().collect();
        selected.iter().for_each(|group| self.remove_group(group));
    }

    /// Removes the offsets of deleted topics, group by group, until this much work is done.
    pub(super) fn forget_topics(&mut self, topics: &[TopicId], mut work: usize) {
        for topic in topics {
            while work > 0
                && let Some((_, group)) = self.by_topic.get_next(&(*topic, String::new())).filter(|it| it.0 == *topic)
                && let Some(state) = self.group(group)
            {
                work = work.saturating_sub(GROUP_WORK + state.offsets.len());
                let (group, gone) = (group.clone(), state.partitions_of(*topic).collect::<Vec<_>>());
                self.remove(&group, &gone);
            }
        }
    }
}
