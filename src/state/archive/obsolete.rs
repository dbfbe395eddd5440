//! Removes the rows of segments that a trim or a topic's deletion has dropped.
//!
//! From feature level 4 on, an entry removes a limited number of rows, so that it holds no write for long. The `Expire`
//! entries of the next minute remove the rest. Until then, the bundles of those rows stay in use.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Archive;
use crate::state::command::{Effects, FeatureLevel};
use crate::state::ordered::ordered;
use crate::state::{At, Machine};
use crate::types::{Offset, TopicId, TopicPartition};

/// Replicas with another limit would diverge.
const ROWS_PER_ENTRY: usize = if cfg!(any(test, feature = "simulation")) { 16 } else { 2_000 };

/// A partition, and the offset after one of its segments.
type Key = (TopicPartition, Offset);

/// The ranges of rows that are still to be removed: the last key of each, by its first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct ObsoleteRows(#[serde(deserialize_with = "ordered")] OrdMap<Key, Key>);

impl ObsoleteRows {
    pub(super) fn contains(&self, row: Key) -> bool {
        let firsts = [(row.0, Offset(0)), whole(row.0.topic).0];
        firsts.iter().filter_map(|first| self.0.get(first)).any(|last| row <= *last)
    }
}

/// Returns the range of all rows of a topic.
fn whole(topic: TopicId) -> (Key, Key) {
    let of = |partition| TopicPartition { topic, partition };
    ((of(0), Offset(0)), (of(i32::MAX), Offset(i64::MAX)))
}

impl Archive {
    pub(crate) fn has_obsolete_rows(&self) -> bool {
        !self.obsolete.0.is_empty()
    }

    /// Removes at most `room` rows of a range, and remembers the range if it has more. Returns the room that is left.
    fn remove_range(&mut self, at: At, (first, last): (Key, Key), room: usize) -> usize {
        let mut rows: Vec<Key> =
            self.rows.range(first..=last).map(|(key, _)| *key).take(room.saturating_add(1)).collect();
        if rows.len() > room {
            rows.pop();
            self.obsolete.0.insert(first, last);
        } else {
            self.obsolete.0.remove(&first);
        }
        self.remove_rows(at, &rows);
        if (first, last) == whole(first.0.topic) {
            for of_partition in rows.chunk_by(|one, next| one.0 == next.0) {
                self.extension.tiered_offsets.remove(&of_partition[0].0);
            }
        }
        room - rows.len()
    }

    pub(super) fn remove_obsolete_rows(&mut self, at: At, mut room: usize) {
        while room > 0
            && let Some(&range) = self.obsolete.0.get_min()
        {
            room = self.remove_range(at, range, room).saturating_sub(1);
        }
    }
}

impl Machine {
    /// Follows an entry's trims, deletions and changes of settings.
    pub(in crate::state) fn follow_in_archive(&mut self, at: At, effects: &mut Effects) {
        let mut room = if self.feature_level >= FeatureLevel::AGEING { ROWS_PER_ENTRY } else { usize::MAX };
        for (of, start) in &effects.trimmed {
            let archive = Arc::make_mut(&mut self.archive);
            room = archive.remove_range(at, ((*of, Offset(0)), (*of, *start)), room);
            if archive.tiered_offset(*of) <= *start {
                archive.extension.tiered_offsets.remove(of);
            }
        }
        for topic in &effects.deleted {
            let archive = Arc::make_mut(&mut self.archive);
            room = archive.remove_range(at, whole(*topic), room);
            archive.tiered_topics.remove(topic);
        }
        for topic in effects.reconfigured.clone() {
            if self.topics.get(topic).is_some_and(|found| !self.archive.accepts(found)) {
                let rows: Vec<_> =
                    self.archive.rows_of(topic).filter(|it| !self.archive.obsolete.contains(*it)).collect();
                Arc::make_mut(&mut self.archive).unarchive(at, &rows, effects);
            }
        }
    }

    /// Removes the next of the rows that earlier entries have left.
    pub(in crate::state) fn expire_in_archive(&mut self, at: At) {
        if self.archive.has_obsolete_rows() {
            Arc::make_mut(&mut self.archive).remove_obsolete_rows(at, ROWS_PER_ENTRY);
        }
    }
}
