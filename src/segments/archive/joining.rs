//! Decides which archived segments a node fetches with a checkpoint. It leaves those of tiered topics in the store.
//!
//! The backup goes on archiving a topic after its tiering was turned off. Those segments belong on every disk.

use std::collections::BTreeMap;
use std::io;

use crate::segments::format::segment::Segment;
use crate::segments::manifest::Manifest;
use crate::segments::{Checkpoint, Segments};
use crate::state::Machine;
use crate::types::TopicPartition;

impl Segments {
    /// Returns the segments of a partition whose files this node has, by base offset.
    pub(in crate::segments) fn local_segments(&self, of: TopicPartition) -> BTreeMap<i64, Segment> {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return BTreeMap::new() };
        let list = partition.files.lock();
        let local = list.segments.iter().filter(|segment| list.is_local(segment.base));
        local.map(|segment| (segment.base, *segment)).collect()
    }

    /// Rewrites another node's manifest, so that it says which archived segments this node will have files of.
    ///
    /// # Errors
    /// If the other node has evicted a segment, and this node cannot read the store.
    pub(in crate::segments) fn choose_local(&self, manifest: &mut Manifest, checkpoint: &Checkpoint) -> io::Result<()> {
        let rows = manifest.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|entry| entry.archived.values());
        let Some(newest) = rows.max_by_key(|archived| archived.bundle).copied() else { return Ok(()) };
        let machine = Machine::from_bytes(&checkpoint.state).map_err(io::Error::other)?;
        let is_new = self.shared.table.read().is_empty();
        let key = newest.bundle.key();
        let access = match self.shared.cache.get() {
            None => Err("it has no object store: set katomic.store.url as on the other nodes".to_owned()),
            // A member may be needed for a majority, so its catch-up must not depend on the store.
            Some(_) if !is_new => Ok(()),
            Some(cache) => match cache.has_bundle(&key, newest.bundle_len) {
                Ok(true) => Ok(()),
                Ok(false) => Err(format!("its object store lacks {key}: all nodes must use the same store")),
                Err(error) => Err(format!("its object store fails: {error}")),
            },
        };
        for topic in &mut manifest.topics {
            let may_skip = access.is_ok() && machine.archive().is_evictable(topic.id);
            let tiering = machine.topics().get(topic.id).map(|found| found.tiering());
            let is_tiered = tiering.is_some_and(|tiering| tiering.is_on && !tiering.is_copy_disabled);
            for entry in &mut topic.partitions {
                let of = TopicPartition { topic: topic.id, partition: entry.partition };
                let (own, partition) = (self.local_segments(of), self.shared.table.read().get(&of).cloned());
                let is_evicted = |base| partition.as_ref().is_some_and(|partition| partition.evicted(base).is_some());
                for segment in &entry.segments {
                    let Some(archived) = entry.archived.get_mut(&segment.base) else { continue };
                    if own.get(&segment.base) == Some(segment) {
                        archived.is_local = true;
                    } else if may_skip && (is_tiered || is_evicted(segment.base)) {
                        archived.is_local = false;
                    } else if let (false, Err(why)) = (archived.is_local, &access) {
                        let topic = &topic.name;
                        return Err(io::Error::other(format!("this node cannot read the tiered topic {topic}; {why}")));
                    }
                }
            }
        }
        Ok(())
    }
}
