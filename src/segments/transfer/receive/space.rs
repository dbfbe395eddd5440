//! Makes a checkpoint fit on a disk that cannot hold it beside this node's own files.
//!
//! - A segment that has only grown is extended in place, through a second name in `incoming/`. That changes nothing
//!   that the current manifest lists, and a restart truncates the file to its old length.
//! - Segments that the checkpoint no longer has are dropped (`writer/obsolete.rs`). Their space returns with this
//!   node's next checkpoint, so the transfer fails until then.
//!
//! The node also evicts the segments that the leader has evicted, if it finds them in the store. From feature level 5
//! on, it can remove a partition's active segment too. An empty segment then marks where the other replicas begin their
//! next one, and the follower skips the batches before it.
//!
//! This is safe because the checkpoint is committed. The follower keeps its vote, its log, its state and all other
//! records.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::{Incoming, Plan, Seed};
use crate::config::limits::FREE_BYTES_MIN;
use crate::os::{Instant, mpsc};
use crate::segments::SegmentError;
use crate::segments::error::io_error;
use crate::segments::format::segment::Segment;
use crate::segments::manifest::{self, Manifest};
use crate::segments::partition::staged_run::is_hidden;
use crate::segments::partition::{Archived, Partition};
use crate::segments::writer::queue::{Job, Obsolete, ObsoleteJob};
use crate::types::TopicPartition;
use crate::types::trees::CollectTree;

/// The segments whose files the other node has evicted.
pub(super) type Evicted = BTreeMap<TopicPartition, Vec<(Segment, Archived)>>;

/// Lists the evicted segments of another node's manifest.
pub(super) fn evicted_in(manifest: &Manifest) -> Evicted {
    let evicted = |entry: &manifest::Partition| {
        let rows = entry.segments.iter().filter_map(|segment| Some((*segment, *entry.archived.get(&segment.base)?)));
        rows.filter(|(_, archived)| !archived.is_local).collect()
    };
    partitions_of(manifest).map(|(of, entry)| (of, evicted(entry))).collect_tree()
}

fn partitions_of(manifest: &Manifest) -> impl Iterator<Item = (TopicPartition, &manifest::Partition)> {
    manifest.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|entry| (TopicPartition { topic: topic.id, partition: entry.partition }, entry))
    })
}

impl Incoming {
    /// Checks that the planned files fit, and makes space if they do not.
    pub(super) fn make_space(
        &self,
        plans: &mut [Plan],
        manifest: &Manifest,
        evicted: &Evicted,
    ) -> Result<(), SegmentError> {
        let (shared, dir) = (&self.segments.shared, self.path());
        let free = shared.files.disk().free_bytes(&dir).map_err(io_error(&dir))?;
        if free < self.needed_bytes(plans) {
            plans.iter_mut().for_each(|plan| self.extend_in_place(plan));
        }
        let needed = Some(self.needed_bytes(plans)).filter(|needed| free < *needed);
        if needed.is_some() {
            self.drop_obsolete(manifest, evicted);
        }
        shared.space.note_shortage(self.offer, needed, Instant::now());
        let Some(needed) = needed else { return Ok(()) };
        let source = io::Error::new(io::ErrorKind::StorageFull, format!("{needed} bytes are needed, {free} free"));
        Err(SegmentError::Io { path: dir, source })
    }

    /// Returns the free space that the transfer needs. It stops at the same levels as the appends that it replaces.
    fn needed_bytes(&self, plans: &[Plan]) -> u64 {
        let missing = |plan: &Plan| plan.len - if let Seed::Itself(present) = plan.seed { present } else { 0 };
        let missing: u64 = plans.iter().map(missing).sum();
        let levels = self.segments.shared.space.levels();
        let kept = if missing > 0 { levels.records.max(FREE_BYTES_MIN) } else { levels.entries };
        missing.saturating_add(self.offer.manifest_bytes).saturating_add(kept)
    }

    /// Makes a planned file a second name of this node's own, if it continues that. Without hard links it stays a copy.
    fn extend_in_place(&self, plan: &mut Plan) {
        let Seed::Own(own, len) = &plan.seed else { return };
        // Two nodes may have compacted a segment differently.
        if plan.segment.name().written_by > 0 || own.segment_at(plan.segment.base).is_none_or(|it| it.len > plan.len) {
            return;
        }
        let files = &self.segments.shared.files;
        // An earlier attempt may have copied a part.
        let _ = files.disk().remove_file(&plan.path);
        if files.disk().hard_link(&files.path(own, plan.segment.name(), plan.kind), &plan.path).is_ok() {
            (plan.seed, plan.is_shared) = (Seed::Itself(*len), true);
        }
    }

    /// Has the writer drop the segments that the checkpoint no longer has, and waits for that.
    fn drop_obsolete(&self, manifest: &Manifest, evicted: &Evicted) {
        let shared = &self.segments.shared;
        let offered: BTreeMap<_, _> = partitions_of(manifest).collect_tree();
        let mut own: Vec<Arc<Partition>> = shared.table.read().values().cloned().collect();
        // A hidden partition is missing after a commit too, and that entry would copy its records.
        own.retain(|own| own.exists_at(self.offer.index) && !is_hidden(own.id.topic));
        own.sort_unstable_by_key(|own| own.id);
        let first_kept = |entry: &&manifest::Partition| entry.segments.first().map_or(entry.end.0, |first| first.base);
        let mut in_store = BTreeMap::new();
        let mut obsolete = |own: &Arc<Partition>| {
            let mut evicted = evicted.get(&own.id).cloned().unwrap_or_default();
            evicted.retain(|(segment, Archived { bundle, bundle_len, .. })| {
                let has_bundle = || shared.cache.get().is_some_and(|cache| cache.has_bundle(bundle.key(), *bundle_len));
                own.segment_at(segment.base) == Some(*segment)
                    && own.evicted(segment.base).is_none()
                    && *in_store.entry(*bundle).or_insert_with(has_bundle)
            });
            Obsolete { of: own.id, first_kept: offered.get(&own.id).map(first_kept), may_skip: self.may_skip, evicted }
        };
        let partitions = own.iter().map(&mut obsolete).collect();
        let (done, dropped) = mpsc::channel();
        shared.queue.push(vec![Job::Obsolete(Box::new(ObsoleteJob {
            checkpoint: self.offer.index,
            partitions,
            done,
        }))]);
        // A writer that waits for space runs the job later.
        let _ = dropped.recv_timeout(super::DROPPED_WITHIN);
    }
}
