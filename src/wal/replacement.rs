//! Replaces a log by one of another cluster id, safely across crashes.
//!
//! The new log is written into the subdirectory `next`. It takes effect when its cluster id is durable in `node.json`,
//! which is the single commit point. A node that starts with that id moves the new files into place, and one with
//! any other id discards them. File headers tell the two logs apart, so an interrupted move continues where it stopped.

use std::io;
use std::path::{Path, PathBuf};

use super::WalError;
use super::format::file_sequence;
use super::recovery::{Files, read_header};
use crate::disk::Disk;

/// Returns the directory in which a replacement of the log in `dir` is written.
pub(crate) fn replacement_dir(dir: &Path) -> PathBuf {
    dir.join("next")
}

/// Returns the files of the log of `cluster_id`, including those of a committed replacement. Writes nothing.
pub(super) fn current_files(disk: &dyn Disk, dir: &Path, cluster_id: [u8; 16]) -> Result<Files, WalError> {
    let (committed, _) = split(disk, &replacement_dir(dir), cluster_id)?;
    if committed.is_empty() {
        return list(disk, dir);
    }
    let (mut files, _) = split(disk, dir, cluster_id)?;
    files.extend(committed);
    files.sort();
    Ok(files)
}

/// Moves a replacement that belongs to `cluster_id` into place, and removes one that does not.
///
/// # Errors
/// If a file cannot be read, removed or renamed. Calling it again continues.
pub(crate) fn settle_replacement(disk: &dyn Disk, dir: &Path, cluster_id: [u8; 16]) -> Result<(), WalError> {
    let next = replacement_dir(dir);
    let in_dir = |source| WalError::Io { path: dir.to_owned(), source };
    let (committed, _) = split(disk, &next, cluster_id)?;
    if !committed.is_empty() {
        // The rename of `node.json` may be in the page cache only, and the old log is about to go.
        dir.parent().map_or(Ok(()), |parent| disk.sync_dir(parent)).map_err(in_dir)?;
        let (_, old) = split(disk, dir, cluster_id)?;
        old.iter().try_for_each(|(_, path)| disk.remove_file(path)).map_err(in_dir)?;
        disk.sync_dir(dir).map_err(in_dir)?;
        for (sequence, path) in committed {
            disk.rename(&path, &dir.join(super::format::file_name(sequence))).map_err(in_dir)?;
        }
        disk.sync_dir(dir).and_then(|()| disk.sync_dir(&next)).map_err(in_dir)?;
    }
    match disk.remove_dir_all(&next) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(dir)).map_err(in_dir),
    }
}

/// Lists the log files of a directory that may not exist.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Files, WalError> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|source| WalError::Io { path: dir.to_owned(), source })?,
    };
    Ok(names.iter().filter_map(|name| Some((file_sequence(name.to_str()?)?, dir.join(name)))).collect())
}

/// Splits the log files of a directory into those of `cluster_id` and the others.
fn split(disk: &dyn Disk, dir: &Path, cluster_id: [u8; 16]) -> Result<(Files, Files), WalError> {
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for (sequence, path) in list(disk, dir)? {
        let (_, header, _) = read_header(disk, &path)?;
        if header.cluster_id == cluster_id { &mut own } else { &mut others }.push((sequence, path));
    }
    Ok((own, others))
}
