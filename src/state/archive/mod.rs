//! The catalogue of the object store: which segments it has, which bundles may be deleted, and how far the backup is.
//!
//! The leader uploads a *bundle* of sealed segments, and then proposes an entry with a *row* for each. Apply accepts it
//! only in the current *tenure*, so a deposed leader can leave objects that nothing names, but cannot change what the
//! cluster believes. A bundle whose rows are all gone is *retired*, and stays listed until it is deleted.

mod change;
mod obsolete;
#[cfg(test)]
mod tests;
mod tiered;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::command::{Effects, FeatureLevel};
use super::configs::RETENTION_PAUSED;
use super::ordered::ordered;
use super::topics::Topic;
use super::{At, Machine};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Offset, TopicId, TopicPartition};
pub use change::{ArchiveChange, ArchiveEffect, BackupProgress, BundleId, Row, Tenure};

/// A bundle in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    pub topic: TopicId,
    pub len: u64,
    /// The index of the entry that added it, or the oldest bundle that it replaces.
    pub created: LogIndex,
    /// How many rows name it.
    rows: u32,
    /// The index and time of the entry that removed its last row.
    pub retired: Option<(LogIndex, i64)>,
}

/// What the cluster knows of its object store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Archive {
    /// When each tenure began. The last is the current one. The others stay until their orphans are deleted.
    #[serde(deserialize_with = "ordered")]
    tenures: OrdMap<Tenure, i64>,
    /// The bundle of each archived segment, by partition and the offset after the segment.
    #[serde(deserialize_with = "ordered")]
    rows: OrdMap<(TopicPartition, Offset), BundleId>,
    #[serde(deserialize_with = "ordered")]
    bundles: OrdMap<BundleId, Bundle>,
    /// The topics that a leader has tiered. Some node may lack their files, so they are never compacted.
    #[serde(deserialize_with = "ordered")]
    tiered_topics: OrdMap<TopicId, ()>,
    /// The size of all bundles, retired ones included.
    bytes: u64,
    backup: Option<BackupProgress>,
    #[serde(skip)]
    pub(super) extension: Extension,
    /// State format 14 stores them.
    #[serde(skip)]
    pub(super) obsolete: obsolete::ObsoleteRows,
}

/// What state format 9 adds. It stays empty below feature level 2.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Extension {
    /// The tiered offset of each partition that has one above its log start.
    #[serde(deserialize_with = "ordered")]
    tiered_offsets: OrdMap<TopicPartition, Offset>,
    /// Whether `tenures` still has the first one.
    has_all_tenures: bool,
}

impl Archive {
    /// Returns whether the cluster has never used a store.
    pub(crate) fn is_unused(&self) -> bool {
        self.tenures.is_empty() && self.bundles.is_empty() && self.tiered_topics.is_empty()
    }

    /// Returns the current tenure.
    pub(crate) fn tenure(&self) -> Option<Tenure> {
        self.tenures.get_max().map(|(tenure, _)| *tenure)
    }

    /// Returns whether this cluster began the tenure, and has not forgotten it.
    pub(crate) fn knows(&self, tenure: Tenure) -> bool {
        self.tenures.contains_key(&tenure)
    }

    /// Returns whether another history began the tenure. One that is older than all known ones may just be forgotten.
    pub(crate) fn is_foreign(&self, tenure: Tenure) -> bool {
        let is_recent = self.tenures.get_min().is_some_and(|(oldest, _)| oldest.index <= tenure.index);
        !self.knows(tenure) && (is_recent || self.extension.has_all_tenures)
    }

    /// Returns the index of the entry that ended a known tenure.
    pub(crate) fn end_of(&self, tenure: Tenure) -> Option<u64> {
        self.tenures.range(tenure..).nth(1).filter(|_| self.knows(tenure)).map(|(next, _)| next.index.0)
    }

    /// Returns the ended tenures, each with the time of its end.
    pub(crate) fn ended_tenures(&self) -> impl Iterator<Item = (Tenure, i64)> {
        self.tenures.keys().copied().zip(self.tenures.values().copied().skip(1))
    }

    /// Returns how far the backup is, as last reported. Returns None while there is no backup.
    pub(crate) fn backup(&self) -> Option<BackupProgress> {
        self.backup
    }

    /// Returns whether a leader has ever tiered this topic.
    pub(crate) fn was_tiered(&self, topic: TopicId) -> bool {
        self.tiered_topics.contains_key(&topic)
    }

    /// Returns whether a topic's segments may have rows. Compaction rewrites segments, so compacted topics have none.
    pub(crate) fn accepts(&self, topic: &Topic) -> bool {
        !topic.settings.compact || self.was_tiered(topic.id)
    }

    /// Returns the offset after a partition's last archived segment.
    pub(crate) fn archived_until(&self, of: TopicPartition) -> Option<Offset> {
        let ((found, next), _) = self.rows.get_prev(&(of, Offset(i64::MAX)))?;
        (*found == of).then_some(*next)
    }

    /// Returns the number of archived segments.
    pub(crate) fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Returns the partition and end offset of each segment in these bundles, in that order.
    pub(crate) fn rows_in(&self, bundles: &BTreeSet<BundleId>) -> Vec<(TopicPartition, Offset)> {
        let in_use = bundles.iter().filter_map(|id| self.bundles.get(id)).filter(|bundle| bundle.retired.is_none());
        let topics: BTreeSet<TopicId> = in_use.map(|bundle| bundle.topic).collect_tree();
        topics
            .into_iter()
            .flat_map(|topic| self.rows_of(topic))
            .filter(|row| bundles.contains(&self.rows[row]) && !self.obsolete.contains(*row))
            .collect()
    }

    /// Returns the indexes at which a checkpoint refers to a bundle.
    pub(crate) fn in_use(&self, bundle: BundleId) -> Range<u64> {
        self.bundles.get(&bundle).map_or(0..0, |it| it.created.0..it.retired.map_or(u64::MAX, |(index, _)| index.0))
    }

    /// Returns the size of all bundles.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns all bundles, oldest first.
    pub(crate) fn bundles(&self) -> impl DoubleEndedIterator<Item = (BundleId, &Bundle)> {
        self.bundles.iter().map(|(id, bundle)| (*id, bundle))
    }

    /// Returns whether the bundle is in use or retired.
    pub(crate) fn has(&self, bundle: BundleId) -> bool {
        self.bundles.contains_key(&bundle)
    }

    /// Returns the bundles that [`ArchiveChange::Restored`] would keep, with their lengths.
    pub(crate) fn kept_by_restore(&self, base: LogIndex, topics: &[TopicId]) -> Vec<(BundleId, u64)> {
        let topics: BTreeSet<_> = topics.iter().collect_tree();
        let is_kept = |of: &Bundle| of.retired.is_none() && of.created <= base && topics.contains(&of.topic);
        self.bundles().filter(|(_, bundle)| is_kept(bundle)).map(|(id, bundle)| (id, bundle.len)).collect()
    }

    fn rows_of(&self, topic: TopicId) -> impl Iterator<Item = (TopicPartition, Offset)> {
        let first = (TopicPartition { topic, partition: 0 }, Offset(0));
        self.rows.range(first..).map(|(key, _)| *key).take_while(move |(of, _)| of.topic == topic)
    }

    /// Removes rows, and retires the bundles that have none left.
    fn remove_rows(&mut self, at: At, rows: &[(TopicPartition, Offset)]) {
        for key in rows {
            let Some(bundle) = self.rows.remove(key).and_then(|id| self.bundles.get_mut(&id)) else { continue };
            bundle.rows = bundle.rows.saturating_sub(1);
            if bundle.rows == 0 {
                bundle.retired = Some((at.index, at.now_ms));
            }
        }
    }

    /// Removes the rows of segments that stay. Every node must have their files.
    fn unarchive(&mut self, at: At, rows: &[(TopicPartition, Offset)], effects: &mut Effects) {
        self.remove_rows(at, rows);
        effects.archive.extend(rows.iter().map(|(of, next)| ArchiveEffect::Unarchived(*of, *next)));
    }

    fn forget_bundle(&mut self, id: BundleId) {
        if self.bundles.get(&id).is_some_and(|bundle| bundle.retired.is_some()) {
            self.bytes = self.bytes.saturating_sub(self.bundles.remove(&id).map_or(0, |bundle| bundle.len));
        }
    }
}

impl Machine {
    /// Returns the catalogue of the object store.
    pub(crate) fn archive(&self) -> &Arc<Archive> {
        &self.archive
    }

    pub(super) fn apply_archive(&mut self, at: At, change: &ArchiveChange, effects: &mut Effects) {
        let current = self.archive.tenure();
        let is_current = |tenure: &Tenure| current == Some(*tenure);
        match change {
            ArchiveChange::Begin { nonce } => {
                let archive = Arc::make_mut(&mut self.archive);
                archive.extension.has_all_tenures |=
                    current.is_none() && self.feature_level >= FeatureLevel::TIERED_OFFSETS;
                archive.tenures.insert(Tenure { index: at.index, nonce: *nonce }, at.now_ms);
            }
            ArchiveChange::Seal(segments) => {
                let known = segments.iter().filter(|(of, _)| self.topics.partition(*of).is_some());
                effects.archive.extend(known.map(|(of, base)| ArchiveEffect::Sealed(*of, *base)));
            }
            ArchiveChange::Archived { bundle, len, topic, rows } if is_current(&bundle.tenure) => {
                self.add_bundle(at, (*bundle, *len), *topic, rows, effects);
            }
            ArchiveChange::Purged { tenure, bundles, tenures } if is_current(tenure) => {
                let archive = Arc::make_mut(&mut self.archive);
                bundles.iter().for_each(|id| archive.forget_bundle(*id));
                for ended in tenures.iter().filter(|ended| *ended != tenure) {
                    archive.tenures.remove(ended);
                    archive.extension.has_all_tenures = false;
                }
            }
            ArchiveChange::BackedUp { tenure, progress } if is_current(tenure) => {
                Arc::make_mut(&mut self.archive).backup = *progress;
            }
            ArchiveChange::StoreChanged { tenure } if is_current(tenure) => {
                let archive = Arc::make_mut(&mut self.archive);
                let local: Vec<_> =
                    archive.rows.keys().filter(|(of, _)| !archive.was_tiered(of.topic)).copied().collect();
                archive.unarchive(at, &local, effects);
            }
            ArchiveChange::Tiered(topics) => {
                let is_tiered = |id: &&TopicId| self.topics.get(**id).is_some_and(|topic| topic.tiering().is_on);
                Arc::make_mut(&mut self.archive)
                    .tiered_topics
                    .extend(topics.iter().filter(is_tiered).map(|id| (*id, ())));
            }
            ArchiveChange::Restored { base, topics } => self.apply_restored(at, *base, topics, effects),
            ArchiveChange::Archived { .. }
            | ArchiveChange::Purged { .. }
            | ArchiveChange::BackedUp { .. }
            | ArchiveChange::StoreChanged { .. } => {}
        }
    }

    /// Adds a bundle with those of its rows that are still of use. Without any, it is retired at once. From feature
    /// level 2 on, a segment that is archived already moves to the new bundle.
    fn add_bundle(&mut self, at: At, (id, len): (BundleId, u64), topic: TopicId, rows: &[Row], effects: &mut Effects) {
        if self.archive.has(id) {
            return;
        }
        let is_wanted = self.topics.get(topic).is_some_and(|found| self.archive.accepts(found));
        let (archive, mut count, mut created) = (Arc::make_mut(&mut self.archive), 0, at.index);
        let may_move = self.feature_level >= FeatureLevel::TIERED_OFFSETS;
        for row in rows.iter().filter(|_| is_wanted) {
            let of = TopicPartition { topic, partition: row.partition };
            let Some(partition) = self.topics.partition(of) else { continue };
            let is_in_log = partition.log_start_offset < row.next && row.next <= partition.next_offset;
            let is_next = archive.archived_until(of).is_none_or(|until| until <= row.base);
            let replaced =
                archive.rows.get(&(of, row.next)).and_then(|id| archive.bundles.get(id)).filter(|_| may_move);
            if is_in_log && row.base < row.next && (is_next || replaced.is_some()) {
                // A restore from a base that has the old bundle needs the new one from here on.
                created = replaced.map_or(created, |replaced| created.min(replaced.created));
                archive.remove_rows(at, &[(of, row.next)]);
                archive.rows.insert((of, row.next), id);
                effects.archive.push(ArchiveEffect::Archived { of, bundle: id, bundle_len: len, row: *row });
                count += 1;
            }
        }
        let retired = (count == 0).then_some((at.index, at.now_ms));
        archive.bundles.insert(id, Bundle { topic, len, created, rows: count, retired });
        archive.bytes = archive.bytes.saturating_add(len);
    }

    fn apply_restored(&mut self, at: At, base: LogIndex, topics: &[TopicId], effects: &mut Effects) {
        let archive = Arc::make_mut(&mut self.archive);
        archive.remove_obsolete_rows(at, usize::MAX);
        let kept: std::collections::BTreeMap<_, _> = archive.kept_by_restore(base, topics).into_iter().collect_tree();
        let others: Vec<_> =
            archive.rows.iter().filter(|(_, id)| !kept.contains_key(id)).map(|(key, _)| *key).collect();
        archive.unarchive(at, &others, effects);
        let bundles: Vec<_> = archive.bundles.keys().copied().collect();
        bundles.into_iter().for_each(|id| archive.forget_bundle(id));
        let with_rows = topics.iter().filter(|topic| archive.rows_of(**topic).next().is_some());
        archive.tiered_topics = with_rows.map(|topic| (*topic, ())).collect();
        archive.limit_tiered_offsets();
        (archive.tenures, archive.backup) = (OrdMap::new(), None);
        self.configs.broker.insert(RETENTION_PAUSED.to_owned(), true.to_string());
        self.forget_old_clients(at, effects);
    }
}
