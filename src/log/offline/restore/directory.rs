//! Keeps a node from starting in a directory whose restore has not finished.
//!
//! Without `node.json` a node would take the directory for a new one. So a restore first writes a placeholder in its
//! place: a JSON string, which every release refuses with an error that quotes it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::{RestoreError, RestoreOptions, io_error};
use crate::config::ORDER_FILE;
use crate::disk::Disk;
use crate::log::offline::rebuild::write_node_file;
use crate::log::offline::{NEXT_NODE_FILE, NODE_FILE};

pub(super) const LOG_DIR: &str = "log";
const PLACEHOLDER: &[u8] = b"\"a restore into this directory has not finished: run katomic restore again\"\n";
/// Names that an empty directory may have.
const HARMLESS: [&str; 4] = ["LOCK", "lost+found", NEXT_NODE_FILE, ORDER_FILE];

/// Checks that the directories are empty or missing, or hold an unfinished restore. Writes nothing.
pub(crate) fn check_empty(disk: &dyn Disk, data_dir: &Path, segments_dir: &Path) -> Result<(), RestoreError> {
    if is_unfinished(disk, data_dir) {
        return Ok(());
    }
    for dir in [data_dir, segments_dir] {
        let names = unless_missing(disk.list(dir)).map_err(io_error(dir))?;
        let is_harmless =
            |name: &PathBuf| HARMLESS.iter().any(|it| name.ends_with(it)) || dir.join(name) == segments_dir;
        if !names.iter().all(is_harmless) {
            return Err(RestoreError::NotEmpty(dir.to_owned()));
        }
    }
    Ok(())
}

fn is_unfinished(disk: &dyn Disk, data_dir: &Path) -> bool {
    let mut content = [0; PLACEHOLDER.len() + 1];
    let read = disk.open(&data_dir.join(NODE_FILE), false).and_then(|file| file.read_at(&mut content, 0));
    read.is_ok_and(|len| content[..len] == *PLACEHOLDER)
}

/// Writes the placeholder, and removes what an unfinished restore has left.
pub(super) fn claim(disk: &dyn Disk, options: &RestoreOptions) -> Result<(), RestoreError> {
    let dir = &options.data_dir;
    disk.create_dir_all(dir).and_then(|()| write_node_file(disk, dir, PLACEHOLDER)).map_err(io_error(dir))?;
    dir.parent().map_or(Ok(()), |parent| match disk.sync_dir(parent) {
        // The operator has then created the directory.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced.map_err(io_error(parent)),
    })?;
    clear(disk, options)
}

/// Removes the log and the segments durably.
pub(super) fn clear(disk: &dyn Disk, options: &RestoreOptions) -> Result<(), RestoreError> {
    for dir in [&options.data_dir.join(LOG_DIR), &options.segments_dir] {
        // The directory itself may be a mount point.
        let names = unless_missing(disk.list(dir)).map_err(io_error(dir))?;
        for path in names.iter().filter(|name| !name.ends_with("lost+found")).map(|name| dir.join(name)) {
            disk.remove_file(&path).or_else(|_| disk.remove_dir_all(&path)).map_err(io_error(&path))?;
        }
        if !names.is_empty() {
            disk.sync_dir(dir).map_err(io_error(dir))?;
        }
    }
    Ok(())
}

/// Removes everything that a failed restore wrote, the placeholder last.
pub(super) fn give_up(disk: &dyn Disk, options: &RestoreOptions) -> Result<(), RestoreError> {
    let dir = &options.data_dir;
    if !is_unfinished(disk, dir) {
        return Err(RestoreError::NotEmpty(dir.clone()));
    }
    clear(disk, options)?;
    unless_missing(disk.remove_dir_all(&dir.join(LOG_DIR))).map_err(io_error(dir))?;
    // This fails for a mount point, which may stay.
    let _ = disk.remove_dir_all(&options.segments_dir);
    disk.sync_dir(dir).and_then(|()| disk.remove_file(&dir.join(NODE_FILE))).map_err(io_error(dir))
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}
