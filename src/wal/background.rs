//! The background thread. It zero-fills the active file ahead of the writer and disposes of purged files, so that
//! neither delays an acknowledgement.
//!
//! An fdatasync after overwriting zeros takes about half as long as one after growing the file, because the file's
//! extents and length need no journal commit. This thread syncs the zeros through its own file handle. The writer's
//! next fdatasync then need not flush them, and a write-back error is reported to both threads.
//!
//! Some purged files are kept for reuse (`spares`). The others are unlinked with pauses in between. Freeing a file
//! costs a journal commit, and a discard on some file systems. Zero-filling must not wait for that during a large
//! purge, such as the one after a lagging follower has caught up.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::file::LogFile;
use super::queue::Shared;
use super::spares::Spares;
use crate::disk::Disk;
use crate::os::Instant;
use crate::os::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use crate::os::thread::{Builder, JoinHandle};

/// Zeros are written and synced in pieces of this size. The writer waits for at most one piece.
const ZEROS_BYTES: usize = 256 << 10;

/// The pause between two unlinks.
const UNLINK_EVERY: Duration = Duration::from_millis(100);
/// With more purged files waiting than this, they are unlinked without a pause.
const PURGED_MAX: usize = 32;
/// How often an idle thread checks whether spare files must be removed to free space. Other data can fill the disk too.
const SPACE_INTERVAL: Duration = if cfg!(test) { Duration::from_millis(20) } else { Duration::from_secs(5) };

/// Work for the background thread.
#[derive(Debug)]
pub(super) enum Job {
    /// Zero-fill this file up to a position.
    Fill(Arc<LogFile>, u64),
    /// Keep these files as spares or remove them, oldest first. All their entries are purged or truncated.
    Retire(Vec<Arc<LogFile>>),
}

/// Starts the thread. It ends when all senders are dropped.
///
/// # Errors
/// If the thread cannot be spawned.
pub(super) fn start(
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    shared: Arc<Shared>,
) -> io::Result<(Sender<Job>, JoinHandle<()>)> {
    // At most one Fill per file and one Retire per purge are queued.
    let (sender, jobs) = channel();
    let thread = Builder::new().name("wal-background".into()).spawn(move || run(&*disk, &dir, &shared, jobs))?;
    Ok((sender, thread))
}

fn run(disk: &dyn Disk, dir: &Path, shared: &Shared, jobs: Receiver<Job>) {
    let zeros = vec![0; ZEROS_BYTES];
    let (mut purged, mut stuck, mut unlinked) = (VecDeque::new(), false, Instant::now());
    loop {
        let due = !purged.is_empty() && !stuck;
        let wait = if due { pause(purged.len()).saturating_sub(unlinked.elapsed()) } else { SPACE_INTERVAL };
        match jobs.recv_timeout(wait) {
            Ok(Job::Fill(file, target)) => {
                if let Err(error) = fill(disk, &file, &zeros, target) {
                    shared.fail(error);
                }
                file.fill_requested.store(false, Ordering::Release);
            }
            Ok(Job::Retire(files)) => {
                purged.extend(files);
                stuck = false;
            }
            Err(ended) => {
                let count = if ended == RecvTimeoutError::Timeout { usize::from(due) } else { purged.len() };
                if let Err(error) = retire(disk, dir, &shared.spares, &mut purged, count) {
                    // The space is not freed, but the log is intact. The next purge or start tries again.
                    tracing::warn!(dir = %dir.display(), %error, "cannot remove purged log files");
                    stuck = true;
                }
                if ended == RecvTimeoutError::Disconnected {
                    return;
                }
                unlinked = Instant::now();
            }
        }
    }
}

/// Returns the pause before the next unlink when `purged` files are waiting.
fn pause(purged: usize) -> Duration {
    if purged > PURGED_MAX { Duration::ZERO } else { UNLINK_EVERY }
}

/// Zero-fills the file up to `target`, or until the disk is full.
///
/// # Errors
/// If a sync fails. The writer's concurrent writes may then be lost too.
fn fill(disk: &dyn Disk, log: &LogFile, zeros: &[u8], target: u64) -> io::Result<()> {
    // If the open or a write fails, the writer grows the file itself and reports any error that persists.
    let Ok(file) = disk.open(&log.path, false) else {
        return Ok(());
    };
    while log.fill(&*file, zeros, target).unwrap_or(false) {
        file.sync_data()?;
    }
    Ok(())
}

/// Removes up to `count` files from `purged`, and unlinks them or renames them to spares. Each step is durable before
/// the next, so neither a crash nor an error leaves a gap in the file numbers.
fn retire(
    disk: &dyn Disk,
    dir: &Path,
    spares: &Spares,
    purged: &mut VecDeque<Arc<LogFile>>,
    count: usize,
) -> io::Result<()> {
    for _ in 0..count {
        let Some(file) = purged.front() else { break };
        let kept = spares.rename(disk, dir, file);
        let gone = match &kept {
            Some(_) => Ok(()),
            None => disk.remove_file(&file.path),
        };
        match gone {
            Ok(()) => {}
            // An earlier attempt removed the file, but may not have synced the directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        disk.sync_dir(dir)?;
        purged.pop_front();
        if let Some(spare) = kept {
            spares.keep(spare);
        }
    }
    spares.shrink(disk, dir)
}

#[cfg(test)]
mod tests {
    use super::super::format::{Carried, FILE_HEADER_BYTES, FileHeader, file_name};
    use super::super::index::Index;
    use super::*;
    use crate::disk::FaultyDisk;
    use crate::testing::until;
    use crate::types::LogIndex;
    use std::path::PathBuf;

    fn log(disk: &FaultyDisk, sequence: u64) -> Arc<LogFile> {
        let header = FileHeader {
            cluster_id: [1; 16],
            sequence,
            salt: sequence,
            first_index: LogIndex(0),
            previous: None,
            previous_end: 0,
            previous_crc: 0,
            carried: Carried::default(),
        };
        Arc::new(LogFile::create(disk, Path::new("/"), &header, None).unwrap().0)
    }

    fn names(disk: &dyn Disk) -> Vec<String> {
        disk.list(Path::new("/")).unwrap().iter().map(|name| name.display().to_string()).collect()
    }

    #[test]
    fn a_failed_wal_file_removal_is_finished_before_a_newer_file_is_removed() {
        let disk = FaultyDisk::new(1);
        let [one, two, three, _four] = [1, 2, 3, 4].map(|n| log(&disk, n));
        let two_path = two.path.clone();
        let mut purged = VecDeque::from([one, two]);
        // The files are too small to be kept as spares.
        let (root, spares) = (Path::new("/"), Spares::new(1 << 20));
        disk.fail_sync_in(1);
        assert!(retire(&disk, root, &spares, &mut purged, 2).is_err());
        assert!(disk.open(&two_path, false).is_ok());
        purged.push_back(three);
        retire(&disk, root, &spares, &mut purged, 9).unwrap();
        assert_eq!(names(&disk.crash()), [file_name(4)]);
    }

    #[test]
    fn a_large_wal_purge_pauses_between_files_except_at_shutdown() {
        let disk = FaultyDisk::new(2);
        let mut files: Vec<_> = (1..=9).map(|n| log(&disk, n)).collect();
        let _active = files.pop();
        let left = || names(&disk).len();
        let shared = Arc::new(Shared::new(Index::new(None, None), Spares::new(1 << 20)));
        let (sender, thread) = start(Arc::new(disk.clone()), PathBuf::from("/"), shared).unwrap();
        let began = Instant::now();
        sender.send(Job::Retire(files)).unwrap();
        until("three files are removed", || left() <= 6);
        assert!(began.elapsed() > UNLINK_EVERY, "two files, with a pause between");
        drop(sender);
        thread.join().unwrap();
        assert_eq!(left(), 1);
        assert_eq!((pause(PURGED_MAX), pause(PURGED_MAX + 1)), (UNLINK_EVERY, Duration::ZERO));
    }

    #[test]
    fn a_few_purged_wal_files_are_kept_for_reuse_unless_in_use_or_space_is_scarce() {
        let disk = FaultyDisk::new(3);
        let (root, len) = (Path::new("/"), FILE_HEADER_BYTES);
        let spares = Spares::new(len);
        let files: Vec<_> = (1..=8).map(|n| log(&disk, n)).collect();
        let reader = Arc::clone(&files[1]);
        let mut purged = VecDeque::from(files);
        retire(&disk, root, &spares, &mut purged, 7).unwrap();
        let kept = [1, 3, 4, 5].map(|n| file_name(n).replace(".wal", ".spare"));
        assert_eq!(names(&disk), [&kept[..], &[file_name(8)]].concat());
        assert_eq!(spares.bytes(), 4 * len);
        drop(reader);
        disk.set_capacity(7 * len);
        retire(&disk, root, &spares, &mut purged, 0).unwrap();
        assert_eq!(names(&disk), [file_name(8)], "given back");
        assert_eq!((spares.bytes(), spares.take()), (0, None));
    }

    #[test]
    fn spare_wal_files_are_deleted_when_the_disk_fills_up() {
        let disk = FaultyDisk::new(4);
        let len = FILE_HEADER_BYTES;
        let [one, two, _active] = [1, 2, 3].map(|n| log(&disk, n));
        let shared = Arc::new(Shared::new(Index::new(None, None), Spares::new(len)));
        let (sender, thread) = start(Arc::new(disk.clone()), PathBuf::from("/"), shared.clone()).unwrap();
        sender.send(Job::Retire(vec![one, two])).unwrap();
        until("both files are spares", || shared.spares.bytes() == 2 * len);
        disk.set_capacity(4 * len);
        until("the spares are deleted", || shared.spares.bytes() == 0);
        drop(sender);
        thread.join().unwrap();
        assert_eq!(names(&disk), [file_name(3)]);
    }
}
