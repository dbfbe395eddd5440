//! Decides which archived segments a node fetches with a checkpoint: all that the other node has on its disk, except
//! those that it has evicted itself. So a join never leaves a segment to the store that another disk still had.

use std::collections::BTreeMap;
use std::io;

use crate::segments::Segments;
use crate::segments::format::segment::Segment;
use crate::segments::manifest::Manifest;
use crate::state::archive::Tenure;
use crate::types::TopicPartition;
use crate::types::trees::CollectTree;

impl Segments {
    /// Returns the segments of a partition whose files this node has, by base offset.
    pub(in crate::segments) fn local_segments(&self, of: TopicPartition) -> BTreeMap<i64, Segment> {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return BTreeMap::new() };
        let list = partition.files.lock();
        let local = list.segments.iter().filter(|segment| list.is_local(segment.base));
        local.map(|segment| (segment.base, *segment)).collect_tree()
    }

    /// Rewrites another node's manifest, so that it says which archived segments this node will have files of.
    ///
    /// # Errors
    /// If the other node has evicted a segment, and this node cannot read the store.
    pub(in crate::segments) fn choose_local(&self, manifest: &mut Manifest) -> io::Result<()> {
        let mut in_store = None;
        for topic in &mut manifest.topics {
            for entry in topic.partitions.iter_mut().filter(|entry| !entry.archived.is_empty()) {
                let of = TopicPartition { topic: topic.id, partition: entry.partition };
                let (own, partition) = (self.local_segments(of), self.shared.table.read().get(&of).cloned());
                for segment in &entry.segments {
                    let Some(archived) = entry.archived.get_mut(&segment.base) else { continue };
                    let is_evicted = partition.as_ref().is_some_and(|found| found.evicted(segment.base).is_some());
                    archived.is_local = own.get(&segment.base) == Some(segment) || (archived.is_local && !is_evicted);
                    if !archived.is_local {
                        in_store = Some(&topic.name);
                    }
                }
            }
        }
        let Some(topic) = in_store else { return Ok(()) };
        self.check_store()
            .map_err(|why| io::Error::other(format!("this node cannot read the tiered topic {topic}; {why}")))
    }

    fn check_store(&self) -> Result<(), String> {
        let cache =
            self.shared.cache.get().ok_or("it has no object store: set katomic.store.url as on the other nodes")?;
        // A member may be needed for a majority, so its catch-up must not depend on the store.
        if !self.shared.table.read().is_empty() {
            return Ok(());
        }
        match cache.has_objects(Tenure::MARKERS) {
            Ok(true) => Ok(()),
            Ok(false) => Err("no leader has written to its object store: all nodes must use the same store".to_owned()),
            Err(error) => Err(format!("its object store fails: {error}")),
        }
    }
}
