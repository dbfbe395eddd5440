//! The replicated part of compaction: which offsets are compacted, and at what time.
//!
//! The leader decides when to compact (`leader/cleanup/compaction.rs`). Each replica then rewrites its own segment
//! files. The state does not change: offsets, log starts, producers and deduplication keys stay as they are.

use super::Machine;
pub use super::command::Compact;
use super::command::{Effects, FeatureLevel};
use super::topics::Topic;

impl Machine {
    /// Returns whether a topic's segments may be merged. Where the log start moves regularly, the files of a replica
    /// would often depend on which of the two it did first.
    pub(crate) fn may_merge(&self, topic: &Topic) -> bool {
        self.feature_level >= FeatureLevel::AGEING
            && topic.settings.compact
            && !(topic.settings.delete || self.is_mirror(topic.id) || self.archive.was_tiered(topic.id))
    }

    /// Skips topics that were deleted, are no longer compacted, or whose files some node may have evicted. Skips
    /// a range with an open transaction too, because its records may still be aborted.
    pub(super) fn apply_compact(&self, list: &[Compact], effects: &mut Effects) {
        let is_valid = |compact: &&Compact| {
            let is_compacted =
                self.topics.get(compact.of.topic).is_some_and(|topic| {
                    if compact.is_merge() { self.may_merge(topic) } else { topic.settings.compact }
                }) && !self.archive.was_tiered(compact.of.topic);
            let partition = self.topics.partition(compact.of).filter(|_| is_compacted);
            partition.is_some_and(|partition| {
                compact.upto <= self.open().first_offset(compact.of).unwrap_or(partition.next_offset)
            })
        };
        effects.compacted.extend(list.iter().filter(is_valid));
    }
}
