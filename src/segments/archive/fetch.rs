//! Brings the files of an evicted segment back to this node, from the store or from another replica.

use std::io;

use super::Sealed;
use crate::os::mpsc;
use crate::segments::format::segment::Kind;
use crate::segments::repair::RemoteLog;
use crate::segments::shared::compactor::Draft;
use crate::segments::writer::queue::{ArchiveJob, Fetched, Job};
use crate::segments::{Replicas, Segments};

impl Segments {
    /// Copies a segment to this node's disk, unless it is there. Blocks. Only one call may run at a time.
    pub(crate) fn fetch_back(&self, sealed: &Sealed, asks_store: bool, replicas: &dyn Replicas) -> io::Result<()> {
        let (shared, segment) = (&self.shared, sealed.segment);
        let Some(partition) = shared.table.read().get(&sealed.of).cloned() else { return Ok(()) };
        let Some(archived) = partition.evicted(segment.base) else { return Ok(()) };
        // This forgets the damage of the old files.
        self.damaged_segments();
        // No compaction has the index 0, and a repair has the number 0.
        let draft = Draft::new(shared.files.folder(&partition), 0, 1);
        let from_store = match asks_store {
            true => shared.open_archived(&segment, &archived, Kind::Log),
            false => Err(io::Error::other("the store lacks it")),
        };
        if let Err(error) = from_store.and_then(|log| shared.copy_into(&draft, log, &segment)) {
            let copy = |node| shared.copy_into(&draft, RemoteLog::new(replicas, node, sealed.of, &segment), &segment);
            if !replicas.nodes().into_iter().any(|node| copy(node).is_ok()) {
                return Err(io::Error::other(format!("{error}; no other node sent it")));
            }
        }
        let (done, is_done) = mpsc::channel();
        let job = ArchiveJob::PutBack(Box::new(Fetched { partition, segment, draft, done }));
        shared.queue.push(vec![Job::Archive(Box::new(job))]);
        if is_done.recv() == Ok(true) { Ok(()) } else { Err(io::ErrorKind::ResourceBusy.into()) }
    }
}
