//! Frees the blocks of large removed files in small steps.
//!
//! On a volume that is mounted with `discard`, freeing 256 MiB at once can hold a sync of the Raft log for over 100 ms.
//! So a file loses its name at once, and stays open while a thread shortens it. If the process ends, the kernel frees
//! the rest.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use rustix::fs::{fstatfs, fstatvfs};

/// The bytes that one step frees. No page spans a multiple of it, so pages that a socket still sends are not zeroed.
const STEP_BYTES: u64 = 4 << 20;
const PAUSE: Duration = Duration::from_millis(10);
/// The files that may wait. Further ones are freed at once.
const WAITING_MAX: usize = 64;
/// With less free space, files are freed at once.
const FREE_BYTES_MIN: u64 = 8 << 30;
/// For how many pauses another holder of a file may keep it open. Its last close then frees the file.
const PAUSES_FOR_READERS: usize = 20;
/// The command of fcntl(2) that chooses the signal for a lease. The libc crate lacks it for glibc.
const F_SETSIG: libc::c_int = 10;

/// Each removed file with its folder.
static WAITING: LazyLock<SyncSender<(File, File)>> = LazyLock::new(|| {
    let (sender, files) = sync_channel::<(File, File)>(WAITING_MAX);
    // Without the thread, every send fails and frees its file.
    let shorten_all = move || {
        for (file, folder) in files {
            // Otherwise a power loss could bring the name back, with only a part of the file.
            let _ = folder.sync_all().and_then(|()| shorten(&file, FREE_BYTES_MIN));
        }
    };
    let _ = std::thread::Builder::new().name("removal".to_owned()).spawn(shorten_all);
    sender
});

/// Returns whether a file is on ext4 or XFS. Others differ in write-back, and in what happens to a removed open file.
pub(super) fn is_on_known_file_system(file: &File) -> bool {
    fstatfs(file).is_ok_and(|volume| matches!(volume.f_type, 0xef53 | 0x5846_5342))
}

/// Removes a file.
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    let is_large = fs::symlink_metadata(path).is_ok_and(|it| it.nlink() == 1 && it.blocks() * 512 > 2 * STEP_BYTES);
    let file = is_large.then(|| File::options().write(true).open(path).ok()).flatten();
    let file = file.filter(|file| is_on_known_file_system(file) && has_space(file, FREE_BYTES_MIN));
    fs::remove_file(path)?;
    if let Some(file) = file
        && let Some(Ok(folder)) = path.parent().map(File::open)
    {
        drop(WAITING.try_send((file, folder)));
    }
    Ok(())
}

/// Removes a directory and its contents.
pub(super) fn remove_dir_all(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        // What fails here is left to the call below.
        fs::read_dir(path)?.flatten().for_each(|entry| drop(remove_file(&entry.path())));
    }
    fs::remove_dir_all(path)
}

fn has_space(file: &File, free_bytes_min: u64) -> bool {
    fstatvfs(file).is_ok_and(|volume| volume.f_bavail * volume.f_frsize >= free_bytes_min)
}

/// Shortens a file step by step, unless it can still be read through a name or another descriptor.
fn shorten(file: &File, free_bytes_min: u64) -> io::Result<()> {
    let pause = || has_space(file, free_bytes_min).then(|| std::thread::sleep(PAUSE));
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || !(0..PAUSES_FOR_READERS).map_while(|_| pause()).any(|()| is_only_holder(file)) {
        return Ok(());
    }
    let mut steps = (0..metadata.len().div_ceil(STEP_BYTES)).rev().take_while(|_| pause().is_some());
    steps.try_for_each(|step| file.set_len(step * STEP_BYTES))
}

/// The kernel grants a write lease only if no process has opened the file otherwise.
fn is_only_holder(file: &File) -> bool {
    // SAFETY: the descriptor is open for as long as `file` lives, and no memory is passed.
    let set = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // An open during the lease sends a signal. SIGURG is ignored, whereas the default would end the process.
    set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_WRLCK) && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_file_is_shortened_only_without_a_name_or_a_reader_and_while_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = File::create(&path).unwrap();
        file.set_len(2 * STEP_BYTES + 1).unwrap();
        let left = |free_bytes_min| shorten(&file, free_bytes_min).and_then(|()| file.metadata()).unwrap().len();
        assert_eq!(left(0), 2 * STEP_BYTES + 1, "it has a name");
        let reader = File::open(&path).unwrap();
        remove_dir_all(dir.path()).unwrap();
        assert_eq!(left(0), 2 * STEP_BYTES + 1, "it has a reader");
        drop(reader);
        assert_eq!(left(u64::MAX), 2 * STEP_BYTES + 1, "its close must free the space at once");
        assert!(left(0) == 0 || !is_on_known_file_system(&file));
    }
}
