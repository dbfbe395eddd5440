//! Receives another node's checkpoint into `incoming/`: first the manifest, then every file that differs.
//!
//! Replicas write identical bytes, so a segment is not fetched if the local one has the same partition and an equal
//! [`Segment`]. Of other segments a prefix may be here already, in the local file or from an interrupted transfer. It
//! is compared by checksum, piece by piece, and only the rest is fetched. The current checkpoint is untouched until
//! [`Segments::install`], so a crash leaves it and the received pieces.
//!
//! Each complete log file is verified, because an older node sends its files unchecked. Damaged batches are requested
//! from the other replicas. The caller does all other networking: [`Incoming::wants`] returns the next request, and
//! [`Incoming::got`] takes the response.

mod clean;
mod file;
mod space;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::send::{FileRef, Name, Piece, Want};
use crate::config::limits::{MANIFEST_BYTES_MAX, TRANSFER_PIECE_BYTES_MAX};
use crate::disk::File;
use crate::segments::error::io_error;
use crate::segments::format::offset_index::read_exact;
use crate::segments::format::segment::{Derived, Kind, Segment, file_name};
use crate::segments::format::walk::Rules;
use crate::segments::manifest::{self, Manifest};
use crate::segments::partition::Partition;
use crate::segments::repair::{Mending, Replicas};
use crate::segments::shared::compactor::Hold;
use crate::segments::shared::received::{Staged, StagedFile};
use crate::segments::shared::transfers::Offer;
use crate::segments::{Checkpoint, SegmentError, Segments};
use crate::types::TopicPartition;
use crate::types::checksum::crc32c;
use clean::clean;

/// The directory for received files, next to the partitions' folders.
pub(in crate::segments) const DIR: &str = "incoming";
/// Name prefix of an empty file in that directory. The index of the checkpoint being received follows it.
pub(in crate::segments) const MARKER: &str = "for-";
/// The name in that directory of the manifest to install.
pub(in crate::segments) const MANIFEST: &str = "manifest.install";
/// How long a transfer that does not fit waits for the segment writer to drop obsolete segments.
const DROPPED_WITHIN: Duration = Duration::from_secs(5);

/// The progress of a checkpoint transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferProgress {
    /// Bytes of all files that differ. It is 0 until the manifest has arrived.
    pub total: u64,
    /// The part of `total` that was found locally or fetched.
    pub done: u64,
    /// Bytes fetched from the other node.
    pub pulled: u64,
}

/// An outstanding request for a piece. It must be passed to [`Incoming::got`] or [`Incoming::lost`].
#[derive(Clone, Copy, Debug)]
pub struct PieceRequest {
    /// The request to send.
    pub want: Want,
    /// The position of its file in `Incoming::plans`.
    plan: usize,
}

/// Local bytes that may already match the start of a file.
enum Seed {
    Nothing,
    /// This node's own file and its usable length. It is opened per piece, because every partition may have one.
    Own(Arc<Partition>, u64),
    /// The partial file in `incoming/`, and its length.
    Itself(u64),
}

impl Seed {
    fn len(&self) -> u64 {
        match self {
            Seed::Nothing => 0,
            Seed::Own(_, len) | Seed::Itself(len) => *len,
        }
    }
}

/// A file to create in `incoming/`.
struct Plan {
    of: TopicPartition,
    segment: Segment,
    kind: Kind,
    path: PathBuf,
    len: u64,
    /// For an index, its expected entry count and CRC.
    derived: Option<Derived>,
    seed: Seed,
    /// The position up to which pieces were requested.
    requested: u64,
    /// Bytes in place.
    done: u64,
    /// Bytes written since the last sync.
    unsynced: u64,
    /// Whether the complete file has already failed its check once.
    repeated: bool,
    /// Whether `path` is a second name of this node's own segment file.
    is_shared: bool,
    file: Option<Arc<dyn File>>,
}

/// A checkpoint that is being received.
pub struct Incoming {
    segments: Segments,
    offer: Offer,
    /// The manifest's bytes, filled in as they arrive.
    manifest: Vec<u8>,
    manifest_requested: u64,
    manifest_done: u64,
    decoded: Option<(Manifest, Checkpoint)>,
    plans: Vec<Plan>,
    /// The first plan that still has pieces to request.
    next: usize,
    again: Vec<PieceRequest>,
    progress: TransferProgress,
    /// Keeps compaction from replacing the local segments that the transfer relies on.
    hold: Hold,
    replicas: Option<Box<dyn Replicas>>,
    may_skip: bool,
}

impl Incoming {
    /// Starts a transfer. It reuses what an earlier attempt left in `incoming/`.
    ///
    /// # Errors
    /// If the offered manifest is larger than `MANIFEST_BYTES_MAX`.
    pub fn begin(segments: Segments, offer: Offer) -> Result<Self, SegmentError> {
        let dir = segments.shared.files.dir().join(DIR);
        let bytes = usize::try_from(offer.manifest_bytes).ok().filter(|_| offer.manifest_bytes <= MANIFEST_BYTES_MAX);
        let Some(bytes) = bytes else {
            return Err(io_error(&dir)(io::Error::other(format!("a manifest of {} bytes", offer.manifest_bytes))));
        };
        Ok(Self {
            hold: Hold::new(&segments.shared),
            segments,
            offer,
            manifest: vec![0; bytes],
            manifest_requested: 0,
            manifest_done: 0,
            decoded: None,
            plans: Vec::new(),
            next: 0,
            again: Vec::new(),
            progress: TransferProgress::default(),
            replicas: None,
            may_skip: false,
        })
    }

    /// Sets the replicas from which to request batches that arrive damaged.
    pub(crate) fn repair_from(&mut self, replicas: Box<dyn Replicas>) {
        self.replicas = Some(replicas);
    }

    /// Sets whether a full disk may also drop a deleted active segment. The manifest then has a segment beyond its
    /// partition's end, which releases before feature level 5 cannot continue.
    pub(crate) fn allow_skipping(&mut self, may_skip: bool) {
        self.may_skip = may_skip;
    }

    /// Returns the progress of the transfer.
    pub fn progress(&self) -> TransferProgress {
        self.progress
    }

    /// Returns the checkpoint that is being received.
    #[cfg(test)]
    pub fn offer(&self) -> Offer {
        self.offer
    }

    /// Returns whether every file is complete, so that [`Incoming::finish`] can be called.
    #[cfg(test)]
    pub fn is_complete(&self) -> bool {
        self.decoded.is_some() && self.plans.iter().all(|plan| plan.done == plan.len)
    }

    fn want(&self, name: Name, position: u64, end: u64, bytes: bool) -> Want {
        let len = (end - position).min(TRANSFER_PIECE_BYTES_MAX as u64) as u32;
        Want { checkpoint: self.offer.index, file: FileRef(name), position, len, bytes }
    }

    /// Returns the next piece to request. Returns None if none is left, or the rest depends on outstanding requests.
    pub fn wants(&mut self) -> Option<PieceRequest> {
        if let Some(again) = self.again.pop() {
            return Some(again);
        }
        if self.manifest_requested < self.offer.manifest_bytes {
            let want = self.want(Name::Manifest, self.manifest_requested, self.offer.manifest_bytes, true);
            self.manifest_requested += u64::from(want.len);
            return Some(PieceRequest { want, plan: 0 });
        }
        while let Some(plan) = self.plans.get(self.next) {
            if plan.requested < plan.len {
                let seeded = plan.seed.len();
                // A piece that is compared by checksum must lie entirely within the local bytes.
                let whole = plan.len.min(plan.requested + TRANSFER_PIECE_BYTES_MAX as u64) <= seeded;
                let split = if !whole && plan.requested < seeded { seeded } else { plan.len };
                let bytes = plan.requested >= seeded;
                let name = Name::of(plan.of, plan.segment.name(), plan.kind);
                let want = self.want(name, plan.requested, split, bytes);
                self.plans[self.next].requested += u64::from(want.len);
                return Some(PieceRequest { want, plan: self.next });
            }
            self.next += 1;
        }
        None
    }

    /// Queues a failed request to be sent again.
    pub fn lost(&mut self, asked: PieceRequest) {
        self.again.push(asked);
    }

    /// Processes the response to a request.
    ///
    /// # Errors
    /// If the piece does not match the request ([`Piece::answers`]), a completed file is not what was offered, or a
    /// file cannot be written. The transfer cannot continue after an error.
    pub fn got(&mut self, asked: &PieceRequest, piece: &Piece) -> Result<(), SegmentError> {
        let want = &asked.want;
        let len = u64::from(want.len);
        if !piece.answers(want) {
            let (path, what) = (self.path(), "a piece came damaged".to_owned());
            return Err(SegmentError::Damaged { path, position: want.position, what });
        }
        if want.file.0 == Name::Manifest {
            let at = want.position as usize;
            self.manifest[at..at + piece.bytes.len()].copy_from_slice(&piece.bytes);
            self.manifest_done += len;
            self.progress.pulled += len;
            return if self.manifest_done == self.offer.manifest_bytes { self.plan() } else { Ok(()) };
        }
        let shared = &*self.segments.shared;
        let plan = &mut self.plans[asked.plan];
        let file = plan.open(shared)?;
        if want.bytes {
            plan.write(shared, &file, &piece.bytes, want.position)?;
            self.progress.pulled += len;
        } else {
            let own = match &plan.seed {
                // If the local file was deleted meanwhile, the bytes are fetched from the other node.
                Seed::Own(own, _) => Some(self.segments.shared.files.get_complete(own, plan.segment.name(), plan.kind)),
                Seed::Itself(_) | Seed::Nothing => None,
            };
            let mut here = vec![0; want.len as usize];
            let from = own.as_ref().map_or(Some(&file), |own| own.as_ref().ok());
            let read = from.is_some_and(|from| read_exact(&**from, &mut here, want.position).is_ok());
            if !read || crc32c(&here) != piece.crc {
                self.again.push(PieceRequest { want: Want { bytes: true, ..*want }, ..*asked });
                return Ok(());
            }
            if own.is_some() {
                plan.write(shared, &file, &here, want.position)?;
            }
        }
        plan.done += len;
        self.progress.done += len;
        if plan.done == plan.len && plan.kind == Kind::Log {
            let (of, segment, rules) =
                (plan.of, plan.segment, Rules::of(&plan.segment, self.offer.term.leader_epoch()));
            let replicas = self.replicas.as_deref();
            Mending { shared, replicas, of, segment, rules, log: file.clone() }.accept_received(&plan.path)?;
        }
        let wrong = plan.done == plan.len && !plan.complete(shared, &file)?;
        if wrong {
            // The index does not match the manifest. Fetch it once more from the start.
            if plan.repeated {
                let what = "the other node's index does not match its manifest".to_owned();
                return Err(SegmentError::Damaged { path: plan.path.clone(), position: 0, what });
            }
            self.progress.done -= plan.len;
            (plan.requested, plan.done, plan.seed, plan.repeated) = (0, 0, Seed::Nothing, true);
            self.next = self.next.min(asked.plan);
        }
        Ok(())
    }

    fn path(&self) -> PathBuf {
        self.segments.shared.files.dir().join(DIR)
    }

    /// Decodes the complete manifest, plans the files to fetch, and removes all others from `incoming/`.
    fn plan(&mut self) -> Result<(), SegmentError> {
        let dir = self.path();
        let bytes = Bytes::from(std::mem::take(&mut self.manifest));
        let (mut manifest, checkpoint) = manifest::decode(&dir.join(manifest::NAME), bytes)?;
        if checkpoint.applied != Some((self.offer.index, self.offer.term)) {
            let what = "it is not the checkpoint that was offered".to_owned();
            return Err(SegmentError::Damaged { path: dir.join(manifest::NAME), position: 0, what });
        }
        let evicted = space::evicted_in(&manifest);
        self.segments.choose_local(&mut manifest).map_err(io_error(&dir))?;
        let disk = self.segments.shared.files.disk().clone();
        disk.create_dir_all(&dir).map_err(io_error(&dir))?;
        // The marker comes first, because a local checkpoint removes an `incoming/` that has none.
        let marker = dir.join(format!("{MARKER}{}", self.offer.index.0));
        disk.open(&marker, true).map_err(io_error(&marker))?;
        let mut plans = Vec::new();
        for topic in &manifest.topics {
            for entry in &topic.partitions {
                let of = TopicPartition { topic: topic.id, partition: entry.partition };
                let own = self.segments.local_segments(of);
                let folder = dir.join(format!("{}-{}", topic.id, entry.partition));
                for segment in entry.local().filter(|segment| own.get(&segment.base) != Some(segment)) {
                    self.plan_segment(of, &folder, segment, own.get(&segment.base), &mut plans)?;
                }
            }
        }
        clean(&*disk, &dir, &plans, &marker)?;
        self.progress.total = plans.iter().map(|plan| plan.len).sum();
        self.make_space(&mut plans, &manifest, &evicted)?;
        self.plans = plans;
        self.decoded = Some((manifest, checkpoint));
        Ok(())
    }

    fn plan_segment(
        &self,
        of: TopicPartition,
        folder: &Path,
        segment: &Segment,
        own: Option<&Segment>,
        plans: &mut Vec<Plan>,
    ) -> Result<(), SegmentError> {
        let files = &self.segments.shared.files;
        files.disk().create_dir_all(folder).map_err(io_error(folder))?;
        let kinds = [
            (Kind::Log, segment.len, None),
            (Kind::Index, segment.index_len(), Some(segment.index)),
            (Kind::TimeIndex, segment.time_index_len(), Some(segment.time_index)),
        ];
        for (kind, len, derived) in kinds.into_iter().filter(|(kind, len, _)| *kind == Kind::Log || *len > 0) {
            let path = folder.join(file_name(segment.name(), kind));
            let (mut seed, mut is_shared) = (Seed::Nothing, false);
            if kind == Kind::Log {
                let present = match files.disk().open(&path, false) {
                    Ok(file) => {
                        is_shared = file.links().map_err(io_error(&path))? > 1;
                        file.len().map_err(io_error(&path))?.min(len)
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
                    Err(error) => return Err(io_error(&path)(error)),
                };
                let partition = self.segments.shared.table.read().get(&of).cloned();
                let alike = |own: &Segment| own.name() == segment.name() && own.len.min(len) > present;
                seed = match own.zip(partition).filter(|(own, _)| alike(own)) {
                    Some((own, partition)) => Seed::Own(partition, own.len.min(len)),
                    None => Seed::Itself(present),
                };
            }
            plans.push(Plan {
                of,
                segment: *segment,
                kind,
                path,
                len,
                derived,
                seed,
                requested: 0,
                done: 0,
                unsynced: 0,
                repeated: false,
                is_shared,
                file: None,
            });
        }
        Ok(())
    }

    /// Writes the manifest to install, and makes all received files durable.
    ///
    /// # Errors
    /// If something is missing, or a file cannot be written or synced.
    pub fn finish(mut self) -> Result<Staged, SegmentError> {
        let dir = self.path();
        let Some((manifest, checkpoint)) = self.decoded.take() else {
            return Err(io_error(&dir)(io::Error::other("the manifest is not here yet")));
        };
        let disk = self.segments.shared.files.disk().clone();
        let mut folders = BTreeSet::new();
        for plan in &mut self.plans {
            if plan.done != plan.len {
                return Err(io_error(&plan.path)(io::Error::other("pieces are missing")));
            }
            if plan.len == 0 {
                let file = plan.open(&self.segments.shared)?;
                plan.complete(&self.segments.shared, &file)?;
            }
            // The cleanup of an abandoned transfer may have removed the file after this transfer reused it.
            disk.open(&plan.path, false).map_err(io_error(&plan.path))?;
            folders.extend(plan.path.parent().map(Path::to_owned));
        }
        for folder in folders {
            disk.sync_dir(&folder).map_err(io_error(&folder))?;
        }
        let path = dir.join(MANIFEST);
        let file = disk.open(&path, true).map_err(io_error(&path))?;
        let written = manifest::write_to(&*file, &manifest, &checkpoint, true).and_then(|_| file.sync_data());
        written.inspect_err(|_| drop(disk.remove_file(&path))).map_err(io_error(&path))?;
        disk.sync_dir(&dir).map_err(io_error(&dir))?;
        let root = self.segments.shared.files.dir();
        disk.sync_dir(root).map_err(io_error(root))?;
        let staged =
            |plan: Plan| StagedFile { of: plan.of, name: plan.segment.name(), kind: plan.kind, path: plan.path };
        let files = self.plans.into_iter().map(staged).collect();
        Ok(Staged { manifest, files, checkpoint, _hold: self.hold })
    }
}
