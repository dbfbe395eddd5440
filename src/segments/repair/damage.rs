//! Reports the damage that a reader or the scrub finds, unless the segment has been replaced meanwhile.

use std::io;
use std::sync::Arc;

use metrics::describe_counter;

use crate::disk::File;
use crate::segments::format::offset_index::read_exact;
use crate::segments::format::segment::{Kind, Segment};
use crate::segments::format::walk::Fault;
use crate::segments::partition::Partition;
use crate::segments::shared::Shared;
use crate::segments::shared::damage::{Finding, Key};
use crate::segments::{SegmentError, Segments};
use crate::types::LogIndex;
use crate::types::checksum::crc32c;

impl Shared {
    /// Returns a segment as it is now. Returns None if retention, compaction, eviction or a deletion took its files.
    pub(in crate::segments) fn live_segment(&self, (of, name): Key) -> Option<(Arc<Partition>, Segment)> {
        // Apply marks a deletion before the writer renames the folder.
        let partition = self.table.read().get(&of).filter(|found| found.exists_at(LogIndex(u64::MAX - 1))).cloned()?;
        let segment = {
            let list = partition.files.lock();
            let live = if list.deleted || !list.is_local(name.base) { &[] } else { list.live() };
            live[live.binary_search_by_key(&name.base, |segment| segment.base).ok()?]
        };
        (segment.name() == name).then_some((partition, segment))
    }

    /// Returns whether the files of `segment` are still in use for this very partition.
    pub(super) fn is_live(&self, partition: &Partition, segment: &Segment) -> bool {
        self.live_segment((partition.id, segment.name())).is_some_and(|(now, _)| std::ptr::eq(&*now, partition))
    }

    /// Returns whether the segment's path certainly refers to its own file. Installing a received checkpoint renames
    /// folders, and may bring a compacted file with the same name but other content.
    pub(super) fn is_stable(&self, partition: &Partition, segment: &Segment, is_missing: bool) -> bool {
        let may_change = (is_missing || segment.compacted.written_by > 0) && *self.compactor.held.lock() > 0;
        !may_change && self.is_live(partition, segment)
    }

    /// Lists a finding for repair. Returns whether it must be logged.
    fn list_damage(&self, partition: &Partition, segment: &Segment, finding: Finding, error: &io::Error) -> bool {
        self.is_stable(partition, segment, error.kind() == io::ErrorKind::NotFound)
            && self.damage.add((partition.id, segment.name()), finding)
    }

    /// Lists a damaged log file for repair, and returns the error for the reader.
    pub(in crate::segments) fn report(&self, partition: &Partition, segment: &Segment, fault: Fault) -> SegmentError {
        let path = self.files.path(partition, segment.name(), Kind::Log);
        if self.list_damage(partition, segment, Finding::of(&fault), &fault.error) {
            let at = fault.at.unwrap_or(fault.resume);
            tracing::error!(
                topic = %partition.topic,
                partition = partition.id.partition,
                offset = at.offset,
                segment_end = segment.next,
                file = %path.display(),
                position = at.position,
                error = %fault.error,
                "a segment is damaged; the damaged batches are not served until they are repaired from another replica"
            );
        }
        fault.into_error(path)
    }

    /// Compares an index with its CRC, and lists it for repair if they differ.
    pub(in crate::segments) fn check_index(
        &self,
        partition: &Partition,
        segment: &Segment,
        kind: Kind,
    ) -> Result<(), SegmentError> {
        let path = self.files.path(partition, segment.name(), kind);
        let open = || self.files.open_complete(partition, segment.name(), kind);
        let Err(error) = index_matches(open, segment, kind) else { return Ok(()) };
        if !is_damage(&error) {
            return Err(SegmentError::Io { path, source: error });
        }
        if self.list_damage(partition, segment, Finding::Index, &error) {
            tracing::error!(
                topic = %partition.topic,
                partition = partition.id.partition,
                offset = segment.base,
                file = %path.display(),
                %error,
                "an index is damaged; it will be rebuilt from its segment"
            );
        }
        Err(SegmentError::Damaged { path, position: 0, what: error.to_string() })
    }

    /// Forgets the damage of segments that no longer exist. Returns how many damaged segments remain.
    pub(super) fn prune_damage(&self) -> usize {
        self.damage.prune(|key| self.live_segment(key).is_none())
    }
}

/// Returns whether an open or read error indicates a damaged file, and not a lack of descriptors or memory.
pub(in crate::segments) fn is_damage(error: &io::Error) -> bool {
    !matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// Compares an index file with the CRC in its segment's metadata. An index without entries has no file.
pub(super) fn index_matches(
    open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    segment: &Segment,
    kind: Kind,
) -> io::Result<()> {
    let (len, crc) = match kind {
        Kind::TimeIndex => (segment.time_index_len(), segment.time_index.crc),
        Kind::Index | Kind::Log => (segment.index_len(), segment.index.crc),
    };
    if len == 0 {
        return Ok(());
    }
    let mut content = vec![0; usize::try_from(len).expect("an index is smaller than its segment")];
    read_exact(&*open()?, &mut content, 0)?;
    if crc32c(&content) == crc {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "the checksum of the index does not match"))
}

impl Segments {
    /// Returns the number of segments with damage that is not repaired yet.
    pub(crate) fn damaged_segments(&self) -> usize {
        self.shared.prune_damage()
    }

    /// Returns how many segments were found damaged, and how many were repaired, since the start.
    pub(crate) fn damage_counts(&self) -> (u64, u64) {
        self.shared.damage.counts()
    }

    /// Publishes the counters of damage and repair, and the progress of the scrub.
    pub(crate) fn publish_damage_metrics(&self) {
        let (found, repaired) = self.damage_counts();
        metrics::counter!("katomic_segments_damage_found_total").absolute(found);
        metrics::counter!("katomic_segments_repaired_total").absolute(repaired);
        self.shared.scrub.publish_metrics();
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_segments_damage_found_total", "Segments that were found damaged");
    describe_counter!("katomic_segments_repaired_total", "Damaged segments that are intact again");
}
