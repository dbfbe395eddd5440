//! Opens the log: lists the files, replays their frames, and prepares the last file for appending.
//!
//! Every file is read completely, which checks every CRC. Checkpoints (by default every 1 GiB or 60 s) keep the number
//! of files small, and the start needs their entries anyway to apply them again.
//!
//! A bad frame is damage if it is in a sealed file, or below the highest `synced_to` of the last file. Opening then
//! fails. Any other bad frame starts a torn tail: part of an unsynced group, of which nothing was acknowledged. The
//! torn tail is overwritten with zeros, including any valid frames in it.
//!
//! The start follows the chain of frames up to the first bad one, and then looks for valid frame headers after it, to
//! find that `synced_to`. It also rewrites the bytes between the highest `synced_to` and the torn tail, because the
//! kernel marks pages as clean after a failed `fdatasync`. It syncs the file before it appends anything.
//!
//! Damage in the very last synced group cannot be distinguished from a torn write.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::blocks::LastBlock;
use super::file::LogFile;
use super::format::{Carried, FILE_HEADER_BYTES, FileHeader, FrameHeader, FrameKind, file_name, file_sequence};
use super::index::Index;
use super::reader::{End, Window, scan_rest, walk};
use super::spares::is_spare;
use super::{Recovered, WalError, WalOptions};
use crate::disk::{Disk, File};
use crate::types::LogIndex;

/// Bytes that are zeroed or rewritten per call.
const PIECE_BYTES: usize = 1 << 20;

/// A log that is ready to be appended to.
#[derive(Debug)]
pub(super) struct Opened {
    /// Never empty; the last is the active one.
    pub files: Vec<Arc<LogFile>>,
    pub index: Index,
    pub carried: Carried,
    /// Where the next frame goes.
    pub position: u64,
    pub last_block: LastBlock,
    /// CRC of the last frame.
    pub crc: u32,
    pub recovered: Recovered,
    /// Spare files from before the restart.
    pub spares: Vec<PathBuf>,
}

/// Why a replay stopped: an I/O error, or an out-of-order entry at a position.
enum Stop {
    Io(io::Error),
    Entry(u64, String),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Opens the log in `options.dir`, or creates it.
///
/// # Errors
/// If a file is unreadable, damaged or missing, or belongs to another cluster.
pub(super) fn recover(disk: &dyn Disk, options: &WalOptions) -> Result<Opened, WalError> {
    let dir = &options.dir;
    let in_dir = |source| WalError::Io { path: dir.clone(), source };
    disk.create_dir_all(dir).map_err(in_dir)?;
    if let Some(parent) = dir.parent() {
        disk.sync_dir(parent).map_err(in_dir)?;
    }
    let (mut paths, mut spares) = (Vec::new(), Vec::new());
    for name in disk.list(dir).map_err(in_dir)? {
        let path = dir.join(&name);
        if let Some(sequence) = name.to_str().and_then(file_sequence) {
            paths.push((sequence, path));
        } else if is_spare(&name) {
            spares.push(path);
        } else if name.to_string_lossy().ends_with(".wal.tmp") {
            // The file's creation was interrupted, so it holds no frames.
            disk.remove_file(&path).map_err(in_dir)?;
        }
    }
    // The listed names may exist only in the cache. They must be durable before anything depends on them.
    disk.sync_dir(dir).map_err(in_dir)?;
    let opened = if paths.is_empty() { begin(disk, options) } else { replay(disk, options, paths) }?;
    Ok(Opened { spares, ..opened })
}

fn begin(disk: &dyn Disk, options: &WalOptions) -> Result<Opened, WalError> {
    let header = FileHeader {
        cluster_id: options.cluster_id,
        sequence: 1,
        salt: random_salt(),
        first_index: LogIndex(0),
        previous: None,
        previous_end: 0,
        previous_crc: 0,
        carried: Carried::default(),
    };
    let (file, crc) = LogFile::create(disk, &options.dir, &header, None)
        .map_err(|source| WalError::Io { path: options.dir.join(file_name(1)), source })?;
    Ok(Opened {
        files: vec![Arc::new(file)],
        index: Index::default(),
        carried: Carried::default(),
        position: FILE_HEADER_BYTES,
        last_block: LastBlock::default(),
        crc,
        recovered: Recovered::default(),
        spares: Vec::new(),
    })
}

/// Returns a salt for a new file.
pub(super) fn random_salt() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().0
}

/// What the files of a log hold, before a torn tail is cut.
pub(super) struct Scanned {
    files: Vec<Arc<LogFile>>,
    pub index: Index,
    carried: Carried,
    end: End,
    /// The end of the torn frames after `end`.
    whole_to: u64,
}

impl Scanned {
    pub fn recovered(&self) -> Recovered {
        Recovered {
            vote: self.carried.vote.clone(),
            committed: self.carried.committed.clone(),
            purged: self.carried.purged.clone(),
            first: self.index.first(),
            last: self.index.last(),
            torn_bytes: self.whole_to - self.end.position,
        }
    }
}

fn replay(disk: &dyn Disk, options: &WalOptions, paths: Files) -> Result<Opened, WalError> {
    let scanned = scan(disk, &options.dir, options.cluster_id, paths)?;
    let recovered = scanned.recovered();
    let Scanned { files, index, carried, end, whole_to } = scanned;
    let active = files.last().expect("at least one file was found");
    let io_error = |source| WalError::Io { path: active.path.clone(), source };
    cut(active, end, whole_to, &mut Window::walking(Arc::clone(&active.file))).map_err(io_error)?;
    let last_block = LastBlock::read(active, end.position).map_err(io_error)?;
    let (position, crc) = (end.position, end.crc);
    Ok(Opened { files, index, carried, position, last_block, crc, recovered, spares: Vec::new() })
}

/// Reads and checks every frame of at least one file. Writes nothing.
pub(super) fn scan(disk: &dyn Disk, dir: &Path, cluster_id: [u8; 16], paths: Files) -> Result<Scanned, WalError> {
    let mut files: Vec<Arc<LogFile>> = Vec::with_capacity(paths.len());
    let mut index = Index::default();
    let mut carried = Carried::default();
    let mut end = End { position: 0, crc: 0, synced_to: 0, why: "" };
    let count = paths.len();
    for (sequence, path) in paths {
        // This reads from the disk even if only the process was killed, because log writes bypass the page cache.
        tracing::info!(file = files.len() + 1, of = count, "reading the log");
        let (file, header, header_crc) = open_file(disk, cluster_id, sequence, &path)?;
        match files.last() {
            None => index = Index::new(header.previous, header.carried.purged.as_ref().map(|(index, _)| *index)),
            Some(before) if before.sequence + 1 != sequence => {
                let path = dir.join(file_name(before.sequence + 1));
                return Err(damaged(path, 0, "the file is missing, older and newer ones are there"));
            }
            Some(before) if (header.previous_end, header.previous_crc) != (end.position, end.crc) => {
                return Err(damaged(before.path.clone(), end.position, format!("{}, in a sealed file", end.why)));
            }
            Some(before) => index.seal(before.sequence),
        }
        carried = header.carried;
        if let Some((purged, _)) = &carried.purged {
            // The header may record a purge whose own frame follows in this file, and that frame may be torn.
            index.purge(*purged);
        }
        let file = Arc::new(file);
        let mut window = Window::walking(Arc::clone(&file.file));
        end = walk(&mut window, file.salt, header_crc, |position, frame, payload| {
            replay_frame(&file, position, frame, payload, &mut index, &mut carried)
        })
        .map_err(|stop| match stop {
            Stop::Io(source) => WalError::Io { path: path.clone(), source },
            Stop::Entry(position, what) => damaged(path.clone(), position, what),
        })?;
        files.push(file);
    }
    if let Some(missing) = index.last_missing() {
        let path = dir.join(file_name(files[0].sequence - 1));
        return Err(damaged(path, 0, format!("the file is missing, and with it entries up to {}", missing.0)));
    }
    let active = files.last().expect("at least one file was found");
    let whole_to = torn_end(active, end)?;
    Ok(Scanned { files, index, carried, end, whole_to })
}

fn damaged(path: PathBuf, position: u64, what: impl Into<String>) -> WalError {
    WalError::Damaged { path, position, what: what.into() }
}

/// Opens a log file, and returns it with its header and the header's CRC.
pub(super) fn read_header(disk: &dyn Disk, path: &Path) -> Result<(Arc<dyn File>, FileHeader, u32), WalError> {
    let io_error = |source| WalError::Io { path: path.to_owned(), source };
    let file = disk.open(path, false).map_err(io_error)?;
    let mut bytes = vec![0; FILE_HEADER_BYTES as usize];
    let count = file.read_at(&mut bytes, 0).map_err(io_error)?;
    let (header, crc) =
        FileHeader::decode(&bytes[..count]).map_err(|bad| damaged(path.to_owned(), 0, bad.to_string()))?;
    Ok((file, header, crc))
}

fn open_file(
    disk: &dyn Disk,
    cluster_id: [u8; 16],
    sequence: u64,
    path: &Path,
) -> Result<(LogFile, FileHeader, u32), WalError> {
    let (file, header, crc) = read_header(disk, path)?;
    let len = file.len().map_err(|source| WalError::Io { path: path.to_owned(), source })?;
    if header.cluster_id != cluster_id {
        return Err(WalError::OtherCluster { path: path.to_owned() });
    }
    if header.sequence != sequence {
        return Err(damaged(path.to_owned(), 0, format!("the header is of file {}", header.sequence)));
    }
    Ok((LogFile::new(path.to_owned(), file, &header, len), header, crc))
}

/// Applies a frame to `index` and `carried`, as the writer did when it wrote the frame.
fn replay_frame(
    file: &Arc<LogFile>,
    position: u64,
    frame: &FrameHeader,
    payload: &[u8],
    index: &mut Index,
    carried: &mut Carried,
) -> Result<(), Stop> {
    match frame.kind {
        FrameKind::Entry => {
            if !index.accepts(frame.index) {
                let what = format!("entry {} where {} should be", frame.index.0, index.next().0);
                return Err(Stop::Entry(position, what));
            }
            index.push(file, frame.index, frame.term, position);
        }
        FrameKind::Vote => carried.vote = Some(Bytes::copy_from_slice(payload)),
        FrameKind::Committed => carried.committed = Some(Bytes::copy_from_slice(payload)),
        FrameKind::Truncate => index.truncate_from(frame.index),
        FrameKind::Purge => {
            index.purge(frame.index);
            carried.purge(frame.index, Bytes::copy_from_slice(payload));
        }
    }
    Ok(())
}

/// Returns where the torn tail of the active file ends, or an error if the bad frame had been synced.
fn torn_end(file: &LogFile, end: End) -> Result<u64, WalError> {
    let io_error = |source| WalError::Io { path: file.path.clone(), source };
    let mut window = Window::walking(Arc::clone(&file.file));
    let rest = scan_rest(&mut window, file.salt, end.position).map_err(io_error)?;
    let synced_to = end.synced_to.max(rest.synced_to);
    if end.position < synced_to {
        let what = format!("{}, though the file was synced up to byte {synced_to}", end.why);
        return Err(damaged(file.path.clone(), end.position, what));
    }
    Ok(rest.whole_to)
}

/// Zeroes the torn tail of the active file, and makes the file durable.
fn cut(file: &LogFile, end: End, whole_to: u64, window: &mut Window) -> io::Result<()> {
    // Rewrite the frames that may be unsynced. If their sync failed in the previous process, the kernel marked their
    // pages clean, and another sync alone would not write them.
    let mut position = end.synced_to;
    while position < end.position {
        let piece = window.bytes(position, PIECE_BYTES.min((end.position - position) as usize))?.to_vec();
        if piece.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.file.write_all_at(&[&piece], position)?;
        position += piece.len() as u64;
    }
    let zeros = vec![0; PIECE_BYTES];
    // Bytes after `whole_to` can stay. They contain no valid header, and a reused file's old frames have another salt.
    while position < whole_to {
        let count = PIECE_BYTES.min((whole_to - position) as usize);
        file.file.write_all_at(&[&zeros[..count]], position)?;
        position += count as u64;
    }
    file.file.sync_data()
}

/// Log files by ascending sequence number.
pub(super) type Files = Vec<(u64, PathBuf)>;
