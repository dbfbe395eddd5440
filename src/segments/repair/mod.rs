//! Repairs damaged segments.
//!
//! - A damaged batch is overwritten with the bytes at the same position of another replica's identical file. Both sides
//!   verify the batch first. A crash leaves the batch repaired or still damaged, and no manifest changes.
//! - A damaged index is rebuilt from the local log file.
//! - If compaction has left the other replicas with different files, their records replace the segment (`replace.rs`).
//!
//! This module does no networking. `log::repair` implements [`Replicas`] and calls [`Segments::repair`].

pub(super) mod damage;
mod remote;
mod replace;
pub(super) mod scrub;

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::format::offset_index::read_exact;
use super::format::segment::{IndexBytes, Kind, Segment};
use super::format::walk::{Fault, Header, Place, Rules, Walk};
use super::partition::Partition;
use super::shared::Shared;
use super::shared::damage::{Finding, Key};
use super::{SegmentError, Segments};
use crate::disk::File;
use crate::types::TopicPartition;
use crate::types::record_batch::PATCHED_BYTES;
use damage::index_matches;
pub(super) use remote::RemoteLog;
pub(crate) use remote::{RepairRequest, Replicas};

/// Bytes of repaired batches that are collected for one write.
const WRITE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };
/// The most headers that one comparison corrects. A file with more is not a copy of the same segment.
const PATCHES_MAX: usize = 1 << 16;

/// Why a log file is still damaged.
#[derive(Debug)]
struct Unrepaired {
    fault: Fault,
    /// What each replica answered.
    reason: String,
}

/// Verifies one log file, and overwrites its damaged batches with those of other replicas.
pub(super) struct Mending<'a> {
    pub shared: &'a Shared,
    pub replicas: Option<&'a dyn Replicas>,
    pub of: TopicPartition,
    pub segment: Segment,
    pub rules: Rules,
    pub log: Arc<dyn File>,
}

impl Mending<'_> {
    /// Verifies a file that was received with a checkpoint, and repairs it if necessary. The caller syncs it.
    pub(super) fn accept_received(&self, path: &Path) -> Result<(), SegmentError> {
        let file = path.display();
        match self.run(self.rules.start()) {
            Ok(false) => {}
            Ok(true) => tracing::warn!(%file, "a segment arrived damaged, and was repaired from another replica"),
            Err(Unrepaired { fault, reason }) => {
                let (offset, error) = (fault.resume.offset, &fault.error);
                tracing::error!(%file, offset, %error, ?reason, "a segment arrived damaged, and is not installed");
                return Err(fault.into_error(path.to_owned()));
            }
        }
        Ok(())
    }

    /// Repairs the file from `from` to its end. Returns whether it wrote anything, which the caller must then sync.
    fn run(&self, from: Place) -> Result<bool, Unrepaired> {
        let (mut place, mut copied_at, mut is_compared) = (from, None, false);
        loop {
            let Err(fault) = self.verify(place, |_| ()) else { return Ok(copied_at.is_some() || is_compared) };
            let is_new = fault.at.is_some() && copied_at < Some(fault.resume.position);
            let result = if is_new {
                (place, copied_at) = (fault.resume, Some(fault.resume.position));
                self.with_any_replica(|remote| self.copy_batches(remote, fault.resume))
            } else if !is_compared {
                // The wrong field is in a header that is plausible by itself.
                (place, is_compared) = (self.rules.start(), true);
                self.with_any_replica(|remote| self.copy_prefixes(remote))
            } else {
                Err("the bytes of another replica did not repair it".to_owned())
            };
            result.map_err(|reason| Unrepaired { fault, reason })?;
        }
    }

    /// Verifies the file from `place` on, and calls `each` with every header. Stops early if the segments are closed.
    fn verify(&self, place: Place, mut each: impl FnMut(&Header)) -> Result<(), Fault> {
        let mut walk = Walk::rest(self.log.clone(), self.rules, place);
        while let Some(header) = walk.next()? {
            each(&header);
            if self.shared.scrub.is_closed() {
                return Err(Fault { error: io::ErrorKind::Interrupted.into(), ..walk.fault("") });
            }
        }
        Ok(())
    }

    fn with_any_replica(&self, copy: impl Fn(RemoteLog<'_>) -> io::Result<()>) -> Result<(), String> {
        let Some(replicas) = self.replicas.filter(|_| !self.shared.scrub.is_closed()) else {
            return Err("no other replica can be asked".to_owned());
        };
        let mut reasons = Vec::new();
        for node in replicas.nodes() {
            match copy(RemoteLog::new(replicas, node, self.of, &self.segment)) {
                Ok(()) => return Ok(()),
                Err(error) => reasons.push(format!("node {node}: {error}")),
            }
        }
        Err(if reasons.is_empty() { "there is no other replica".to_owned() } else { reasons.join("; ") })
    }

    /// Copies the other replica's batches from `from` on, up to the first one that equals the local bytes.
    fn copy_batches(&self, remote: RemoteLog<'_>, from: Place) -> io::Result<()> {
        // The local batch before `from` may have an epoch that is too high, so it sets no lower bound.
        let mut walk = Walk::new(remote, self.rules, Place { epoch: 0, ..from });
        let (mut position, mut good) = (from.position, Vec::new());
        while good.len() < WRITE_BYTES {
            let at = walk.place().position;
            let batch = match walk.next_batch() {
                Ok(Some(batch)) => batch,
                Err(fault) if good.is_empty() => return Err(fault.error),
                Ok(None) | Err(_) => break,
            };
            if !self.has(batch.bytes(), at) {
                good.extend_from_slice(batch.bytes());
            } else if at == from.position {
                // Two headers contradict each other, and the second one is wrong.
                position = walk.place().position;
            } else {
                break;
            }
        }
        if good.is_empty() { Ok(()) } else { self.log.write_all_at(&[&good], position) }
    }

    /// Compares the fields that no batch CRC covers with another replica's. Corrects them after that replica's whole
    /// file is verified.
    fn copy_prefixes(&self, remote: RemoteLog<'_>) -> io::Result<()> {
        let mut walk = Walk::whole(remote, self.rules);
        let mut patches = Vec::new();
        while let Some(header) = walk.peek().map_err(|fault| fault.error)? {
            let batch = walk.load(&header).map_err(|fault| fault.error)?;
            let prefix = &batch.bytes()[..PATCHED_BYTES];
            if !self.has(prefix, header.position) {
                patches.push((header.position, prefix.to_vec()));
            }
            if patches.len() > PATCHES_MAX {
                return Err(io::Error::other("its file is too different"));
            }
        }
        if patches.is_empty() {
            return Err(io::Error::other("it has the same headers"));
        }
        patches.iter().try_for_each(|(position, prefix)| self.log.write_all_at(&[prefix], *position))
    }

    fn has(&self, bytes: &[u8], position: u64) -> bool {
        let mut own = vec![0; bytes.len()];
        read_exact(&*self.log, &mut own, position).is_ok() && own == bytes
    }
}

/// The repair of one listed segment.
struct Repair<'a> {
    shared: &'a Shared,
    replicas: &'a dyn Replicas,
    partition: Arc<Partition>,
    segment: Segment,
}

impl Repair<'_> {
    fn run(&self, finding: Finding) -> Result<(), String> {
        let Self { shared, replicas, segment, .. } = *self;
        let (log, rules) = (self.open(Kind::Log)?, shared.damage.rules(&segment));
        let mending = Mending { shared, replicas: Some(replicas), of: self.partition.id, segment, rules, log };
        // First the batch that a reader waits for, then everything before it.
        let first = match finding {
            Finding::Batch { resume, .. } if resume.position > 0 => mending.run(resume),
            Finding::Batch { .. } | Finding::File | Finding::Index => Ok(false),
        };
        let mended = first.and_then(|_| mending.run(rules.start()));
        self.sync(&mending.log, Kind::Log)?;
        match mended {
            Ok(_) => self.rebuild_indexes(&mending),
            Err(_) if shared.scrub.is_closed() => Err("the node is stopping".to_owned()),
            Err(Unrepaired { fault, reason }) => {
                let _ = shared.report(&self.partition, &segment, fault);
                self.replace_with_compacted().map_err(|more| format!("{reason}{more}"))
            }
        }
    }

    /// Opens a file of the segment for writing, and creates it if it was lost.
    fn open(&self, kind: Kind) -> Result<Arc<dyn File>, String> {
        let (files, name) = (&self.shared.files, self.segment.name());
        let (disk, path) = (files.disk(), files.path(&self.partition, name, kind));
        let file = match files.open(&self.partition, name, kind, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_current() => {
                let created = files.open(&self.partition, name, kind, true);
                files.forget_segment(self.partition.id, name);
                created.and_then(|file| disk.sync_dir(&files.folder(&self.partition)).map(|()| file))
            }
            opened => opened,
        };
        // Checked after the open: by now the path may belong to a new topic of the same name.
        if !self.is_current() {
            return Err("the segment is being replaced or removed".to_owned());
        }
        file.map_err(|error| format!("{}: {error}", path.display()))
    }

    fn is_current(&self) -> bool {
        self.shared.is_stable(&self.partition, &self.segment, false)
    }

    /// Syncs a file. A failure stops the node: the kernel reports it only once, and it may concern the writer's
    /// appends.
    fn sync(&self, file: &Arc<dyn File>, kind: Kind) -> Result<(), String> {
        file.sync_data().map_err(|error| {
            let path = self.shared.files.path(&self.partition, self.segment.name(), kind);
            let failure = format!("{}: {error}", path.display());
            self.shared.queue.fail(failure.clone());
            failure
        })
    }

    /// Rewrites the indexes that do not match their CRCs.
    fn rebuild_indexes(&self, mending: &Mending<'_>) -> Result<(), String> {
        let (files, segment) = (&self.shared.files, &self.segment);
        for kind in [Kind::Index, Kind::TimeIndex] {
            let path = files.path(&self.partition, segment.name(), kind);
            if index_matches(|| files.open_complete(&self.partition, segment.name(), kind), segment, kind).is_ok() {
                continue;
            }
            let (mut counted, mut out) = (Segment::new(segment.base), IndexBytes::default());
            let walked = mending.verify(mending.rules.start(), |header| counted.note(header.measure(), &mut out));
            walked.map_err(|fault| fault.error.to_string())?;
            if counted.time_index != segment.time_index {
                counted.seal(&mut out);
            }
            if (counted.index, counted.time_index) != (segment.index, segment.time_index) {
                return Err("the batches are not those that the indexes were built from".to_owned());
            }
            let (file, content) = (self.open(kind)?, if kind == Kind::Index { out.index } else { out.time_index });
            file.write_all_at(&[&content], 0).map_err(|error| format!("{}: {error}", path.display()))?;
            self.sync(&file, kind)?;
        }
        Ok(())
    }
}

impl Segments {
    /// Returns whether [`Segments::repair`] has anything to do now.
    pub(crate) fn is_repair_due(&self) -> bool {
        self.shared.prune_damage() > 0 && !self.shared.damage.due().is_empty()
    }

    /// Tries once to repair each damaged segment whose pause has ended. Blocks. Only one call may run at a time.
    pub(crate) fn repair(&self, replicas: &dyn Replicas) {
        for key in self.shared.damage.due() {
            if !self.shared.scrub.is_closed() && self.failure().is_none() {
                self.repair_segment(key, replicas);
            }
        }
        self.shared.prune_damage();
    }

    fn repair_segment(&self, key: Key, replicas: &dyn Replicas) {
        let shared = &*self.shared;
        let Some(((partition, segment), finding)) = shared.live_segment(key).zip(shared.damage.finding(key)) else {
            return;
        };
        let (topic, file) = (partition.topic.clone(), shared.files.path(&partition, key.1, Kind::Log));
        let (result, partition) = (Repair { shared, replicas, partition, segment }.run(finding), key.0.partition);
        match result {
            Ok(()) => {
                shared.verifications.clear();
                shared.damage.mark_repaired(key);
                tracing::info!(%topic, partition, file = %file.display(), "a damaged segment is intact again");
            }
            Err(reason) => {
                let retry_ms = shared.damage.postpone(key).as_millis() as u64;
                tracing::warn!(%topic, partition, file = %file.display(), ?reason, retry_ms, "a segment is not repaired yet");
            }
        }
    }
}
