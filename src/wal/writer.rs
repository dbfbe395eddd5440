//! The writer thread. It takes all queued operations as one group, writes them as whole blocks, syncs once, and runs
//! their callbacks, newest first. The next group accumulates during the fdatasync. There is no linger time.
//!
//! After a failed write or sync nothing more is written, and every later operation gets the first error. A failed
//! fdatasync is never retried: it does not say which pages were lost, and a second call can succeed without writing
//! them.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::background::Job;
use super::blocks::LastBlock;
use super::file::LogFile;
use super::format::{Carried, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, FrameHeader, FrameKind};
use super::queue::{Action, Op, Shared};
use super::recovery::{Opened, random_salt};
use super::{Done, Frame, WalOptions};
use crate::disk::{BLOCK_BYTES, Disk, run_first};
use crate::os::Instant;
use crate::os::mpsc::Sender;
use crate::types::checksum::crc32c_append;
use crate::types::{LogIndex, Term};

/// Zero-filling stops when groups average this size or more. It saves about 0.1 ms per fdatasync, but writes every byte
/// twice. At 300 MB/s the two are equal for a group of this size.
const LARGE_GROUP_BYTES: u64 = 32 << 10;

/// Up to this many entries are applied in less time than a sync takes. A larger group is better applied on another
/// thread, in parallel with the next sync.
const SMALL_GROUP_ENTRIES_MAX: u64 = 16;

/// A file is sealed early only if it exceeds a new one by this much, and the disk has this much beyond a new one.
const EARLY_ROLL_BYTES_MIN: u64 = 1 << 20;

/// A piece of the next vectored write.
enum Part {
    /// Frame headers: the bytes of `FrameBatch::heads` from the end of the previous such part up to this position.
    HeadsTo(usize),
    Payload(Bytes),
}

/// An index update that is applied after the batch is written.
enum IndexUpdate {
    Entry(LogIndex, Term, u64),
    TruncateFrom(LogIndex),
    Purge(LogIndex),
}

/// Frames that are encoded but not yet written. The buffers are reused for the next group.
#[derive(Default)]
struct FrameBatch {
    heads: Vec<u8>,
    parts: Vec<Part>,
    changes: Vec<IndexUpdate>,
}

/// The index that the next entry must have. In an empty log `exact` is false, and any higher index is allowed too.
#[derive(Clone, Copy, Debug)]
struct NextIndex {
    index: LogIndex,
    exact: bool,
}

/// The private state of the writer thread.
pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    options: WalOptions,
    shared: Arc<Shared>,
    background: Sender<Job>,
    /// The files with their lengths, oldest first. The last one is `active`.
    files: VecDeque<(Arc<LogFile>, u64)>,
    active: Arc<LogFile>,
    /// The position of the next frame, after those in `batch`.
    position: u64,
    /// The position of the first frame in `batch`.
    written_to: u64,
    last_block: LastBlock,
    /// Everything below this position is durable.
    synced_to: u64,
    /// The header CRC of the last frame, including those in `batch`.
    crc: u32,
    carried: Carried,
    next: NextIndex,
    batch: FrameBatch,
    /// Moving average of the write size, so that one small write among large ones does not trigger zero-filling.
    group_bytes: u64,
}

impl Writer {
    pub fn new(
        disk: Arc<dyn Disk>,
        options: WalOptions,
        shared: Arc<Shared>,
        background: Sender<Job>,
        opened: Opened,
        next: LogIndex,
        empty: bool,
    ) -> Self {
        let active = Arc::clone(opened.files.last().expect("recovery returns at least one file"));
        let files = opened.files.into_iter().map(|file| (Arc::clone(&file), file.filled_to())).collect();
        let writer = Self {
            disk,
            options,
            shared,
            background,
            files,
            active,
            position: opened.position,
            written_to: opened.position,
            last_block: opened.last_block,
            synced_to: opened.position,
            crc: opened.crc,
            carried: opened.carried,
            next: NextIndex { index: next, exact: !empty },
            batch: FrameBatch::default(),
            group_bytes: 0,
        };
        writer.count_files();
        writer
    }

    /// Runs until the log is closed.
    pub fn run(mut self) {
        if self.options.runs_first {
            run_first();
        }
        let mut ops = Vec::new();
        let mut dones = Vec::new();
        self.retire_purged();
        self.request_prefill();
        loop {
            let (committed, end) = self.shared.take(&mut ops);
            let first = self.next.index;
            let result = match self.shared.failure() {
                Some(error) => Err(error),
                None => self.group(&mut ops, &mut dones, committed, end).map_err(|error| self.shared.fail(error)),
            };
            // If the background thread's sync failed meanwhile, this group's own sync has reported the error too.
            dones.extend(ops.drain(..).map(|op| op.done));
            // Newest first. A completion means "durable up to here", so the task that watches the durable index is
            // woken once per group, not once per append.
            let mut call_back = || dones.drain(..).rev().for_each(|done| done(result.clone()));
            let is_small = self.next.index.0.abs_diff(first.0) <= SMALL_GROUP_ENTRIES_MAX;
            match &self.options.around_small_groups {
                Some(around) if is_small => around.call(&mut call_back),
                _ => call_back(),
            }
            if result.is_ok() {
                self.retire_purged();
                self.request_prefill();
            }
            if end {
                return;
            }
        }
    }

    /// Writes a group and syncs it. A committed marker alone is synced only when the log closes.
    fn group(
        &mut self,
        ops: &mut Vec<Op>,
        dones: &mut Vec<Done>,
        committed: Option<Bytes>,
        end: bool,
    ) -> io::Result<()> {
        let sync = end || !ops.is_empty();
        let mut actions = Vec::with_capacity(ops.len());
        for op in ops.drain(..) {
            actions.push(op.action);
            dones.push(op.done);
        }
        for action in actions {
            self.stage_action(action)?;
        }
        if let Some(committed) = committed {
            self.carried.committed = Some(committed.clone());
            self.stage(FrameKind::Committed, Term(0), LogIndex(0), vec![committed])?;
        }
        self.write_batch()?;
        if sync && self.synced_to < self.position { self.sync() } else { Ok(()) }
    }

    fn stage_action(&mut self, action: Action) -> io::Result<()> {
        let none = Term(0);
        match action {
            Action::Append(frames) => frames.into_iter().try_for_each(|frame| self.stage_entry(frame)),
            Action::Vote(vote) => {
                self.carried.vote = Some(vote.clone());
                self.stage(FrameKind::Vote, none, LogIndex(0), vec![vote]).map(|_| ())
            }
            Action::TruncateFrom(from) => {
                let kept_from = self.carried.purged.as_ref().map_or(LogIndex(0), |(purged, _)| LogIndex(purged.0 + 1));
                if from < self.next.index {
                    self.next = NextIndex { index: from.max(kept_from), exact: from > kept_from };
                }
                self.stage(FrameKind::Truncate, none, from, Vec::new())?;
                self.batch.changes.push(IndexUpdate::TruncateFrom(from));
                Ok(())
            }
            Action::Purge(index, log_id) => {
                if self.next.index <= LogIndex(index.0 + 1) {
                    self.next = NextIndex { index: LogIndex(index.0 + 1), exact: false };
                }
                self.carried.purge(index, log_id.clone());
                self.stage(FrameKind::Purge, none, index, vec![log_id])?;
                self.batch.changes.push(IndexUpdate::Purge(index));
                Ok(())
            }
            Action::Roll => {
                let bytes_min = self.options.prefill_bytes + EARLY_ROLL_BYTES_MIN;
                let has_space = || self.disk.free_bytes(&self.options.dir).is_ok_and(|free| free >= bytes_min);
                if self.active.filled_to() >= bytes_min && has_space() { self.roll() } else { Ok(()) }
            }
        }
    }

    fn stage_entry(&mut self, frame: Frame) -> io::Result<()> {
        let fits = if self.next.exact { frame.index == self.next.index } else { frame.index >= self.next.index };
        if !fits {
            let text = format!("entry {} appended where {} comes next", frame.index.0, self.next.index.0);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.next = NextIndex { index: LogIndex(frame.index.0 + 1), exact: true };
        let position = self.stage(FrameKind::Entry, frame.term, frame.index, frame.payload)?;
        self.batch.changes.push(IndexUpdate::Entry(frame.index, frame.term, position));
        Ok(())
    }

    /// Adds a frame to the batch and returns its position. Rolls to a new file first if the frame does not fit. The
    /// payload is not copied.
    fn stage(&mut self, kind: FrameKind, term: Term, index: LogIndex, payload: Vec<Bytes>) -> io::Result<u64> {
        let len: usize = payload.iter().map(Bytes::len).sum();
        let frame_bytes = FRAME_HEADER_BYTES + len as u64;
        if self.position + frame_bytes > self.options.file_bytes_max && self.position > FILE_HEADER_BYTES {
            self.roll()?;
        }
        let header = FrameHeader {
            kind,
            len: u32::try_from(len).expect("Wal bounds payloads far below 4 GiB"),
            previous_crc: self.crc,
            term,
            index,
            synced_to: self.synced_to,
            payload_crc: crc32c_append(0, &payload),
        };
        let position = self.position;
        self.crc = header.encode(self.active.salt, position, &mut self.batch.heads);
        self.batch.parts.push(Part::HeadsTo(self.batch.heads.len()));
        self.batch.parts.extend(payload.into_iter().map(Part::Payload));
        self.position += frame_bytes;
        Ok(position)
    }

    /// Writes the batch and updates the index, which makes its entries readable.
    fn write_batch(&mut self) -> io::Result<()> {
        if self.batch.parts.is_empty() {
            return Ok(());
        }
        let mut slices: Vec<&[u8]> = Vec::with_capacity(self.batch.parts.len());
        let mut heads = 0;
        for part in &self.batch.parts {
            match part {
                Part::HeadsTo(end) => {
                    slices.push(&self.batch.heads[heads..*end]);
                    heads = *end;
                }
                Part::Payload(bytes) => slices.push(bytes),
            }
        }
        let append = || self.last_block.append(&self.active, &slices, self.written_to, self.options.file_bytes_max);
        self.shared.retry_no_space(append)?;
        let bytes = self.position - self.written_to;
        self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        if !self.batch.changes.is_empty() {
            self.group_bytes = (7 * self.group_bytes + bytes) / 8;
        }
        self.written_to = self.position;
        drop(slices);
        self.batch.heads.clear();
        self.batch.parts.clear();
        let mut index = self.shared.index.write();
        for change in self.batch.changes.drain(..) {
            match change {
                IndexUpdate::Entry(entry, term, position) => index.push(&self.active, entry, term, position),
                IndexUpdate::TruncateFrom(from) => index.truncate_from(from),
                IndexUpdate::Purge(to) => index.purge(to),
            }
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let start = Instant::now();
        self.active.file.sync_data()?;
        let ns = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.shared.syncs.fetch_add(1, Ordering::Relaxed);
        self.shared.sync_ns.fetch_add(ns, Ordering::Relaxed);
        self.shared.sync_ns_max.fetch_max(ns, Ordering::Relaxed);
        self.synced_to = self.written_to;
        Ok(())
    }

    /// Seals the active file and starts the next. The old file is durable before the new one gets its name, and that
    /// name is durable before the first frame is written. So only the last file can have a torn tail.
    fn roll(&mut self) -> io::Result<()> {
        self.write_batch()?;
        self.sync()?;
        let (first_index, previous) = {
            let mut index = self.shared.index.write();
            index.seal(self.active.sequence);
            (index.next(), index.last())
        };
        let header = FileHeader {
            cluster_id: self.options.cluster_id,
            sequence: self.active.sequence + 1,
            salt: random_salt(),
            first_index,
            previous,
            previous_end: self.position,
            previous_crc: self.crc,
            carried: self.carried.clone(),
        };
        let mut spare = self.shared.spares.take();
        let create = || LogFile::create(&*self.disk, &self.options.dir, &header, spare.take());
        let (file, crc) = self.shared.retry_no_space(create)?;
        if let Some((file, len)) = self.files.back_mut() {
            *len = file.filled_to();
        }
        self.active = Arc::new(file);
        self.files.push_back((Arc::clone(&self.active), self.active.filled_to()));
        (self.position, self.written_to, self.synced_to) = (FILE_HEADER_BYTES, FILE_HEADER_BYTES, FILE_HEADER_BYTES);
        (self.crc, self.last_block) = (crc, LastBlock::default());
        Ok(())
    }

    /// Passes the files without stored entries to the background thread, oldest first. Call it only when the purge is
    /// durable.
    fn retire_purged(&mut self) {
        let oldest = self.shared.index.read().oldest_file().unwrap_or(self.active.sequence);
        let mut purged = Vec::new();
        while let Some((file, _)) = self.files.front()
            && file.sequence < oldest.min(self.active.sequence)
        {
            purged.extend(self.files.pop_front().map(|(file, _)| file));
        }
        if !purged.is_empty() {
            // The thread lives until this sender is dropped.
            let _ = self.background.send(Job::Retire(purged));
        }
        self.count_files();
    }

    fn request_prefill(&self) {
        let target = (self.position + self.options.prefill_bytes).min(self.options.file_bytes_max);
        let low = (self.position + self.options.prefill_bytes / 2).min(self.options.file_bytes_max);
        if self.options.prefill_bytes > 0
            && self.group_bytes < LARGE_GROUP_BYTES
            && self.active.filled_to() < low - low % BLOCK_BYTES
            && !self.active.fill_requested.swap(true, Ordering::AcqRel)
        {
            let _ = self.background.send(Job::Fill(Arc::clone(&self.active), target));
        }
    }

    fn count_files(&self) {
        let sealed: u64 = self.files.iter().map(|(_, len)| *len).sum();
        let active_counted = self.files.back().map_or(0, |(_, len)| *len);
        self.shared.files_bytes.store(sealed - active_counted + self.active.filled_to(), Ordering::Relaxed);
    }
}
