//! The *tiered offset* of a partition: only below it may a node lack segment files.
//!
//! It rises only while the topic is tiered, and never beyond the archived segments. So what a node has on its disk
//! decides nothing: turning tiering off with `remote.log.delete.on.disable` deletes up to this offset, once.

use std::sync::Arc;

use super::Archive;
use crate::state::Machine;
use crate::state::command::{Effects, Trim};
use crate::types::{Offset, TopicId, TopicPartition};

impl Archive {
    /// Returns the tiered offset of a partition.
    pub(crate) fn tiered_offset(&self, of: TopicPartition) -> Offset {
        self.extension.tiered_offsets.get(&of).copied().unwrap_or_default()
    }

    /// Lowers the offsets to the segments that are still archived after a restore.
    pub(super) fn limit_tiered_offsets(&mut self) {
        let limited = |(of, offset): (&TopicPartition, &Offset)| Some((*of, self.archived_until(*of)?.min(*offset)));
        self.extension.tiered_offsets = self.extension.tiered_offsets.iter().filter_map(limited).collect();
    }
}

impl Machine {
    /// Keeps a restore from compacting topics whose segments it has left in the store.
    pub(crate) fn exclude_from_compaction(&mut self, topics: &[TopicId]) {
        Arc::make_mut(&mut self.archive).tiered_topics.extend(topics.iter().map(|id| (*id, ())));
    }

    pub(in crate::state) fn apply_tiered_offsets(&mut self, offsets: &[(TopicPartition, Offset)]) {
        let archive = Arc::make_mut(&mut self.archive);
        for (of, offset) in offsets {
            let is_tiered = self.topics.get(of.topic).is_some_and(|topic| topic.tiering().evicts());
            let is_archived = archive.was_tiered(of.topic)
                && archive.rows.contains_key(&(*of, *offset))
                && !archive.obsolete.contains((*of, *offset));
            if is_tiered && is_archived && archive.tiered_offset(*of) < *offset {
                archive.extension.tiered_offsets.insert(*of, *offset);
            }
        }
    }

    /// Deletes what `remote.log.delete.on.disable` asks for, after a change of settings.
    pub(in crate::state) fn delete_on_disable(&mut self, effects: &mut Effects) {
        if self.configs.is_retention_paused() {
            return;
        }
        let tiered = self.archive.tiered_topics.keys().filter_map(|id| self.topics.get(*id));
        let disabled = tiered.filter(|topic| topic.tiering().deletes_on_disable && topic.settings.delete);
        let offsets = disabled.flat_map(|topic| {
            let of = |partition| TopicPartition { topic: topic.id, partition };
            self.archive.extension.tiered_offsets.range(of(0)..=of(i32::MAX))
        });
        let trims: Vec<Trim> = offsets.map(|(of, to)| Trim { of: *of, to: *to }).collect();
        self.apply_delete_records(&trims, effects);
    }
}
