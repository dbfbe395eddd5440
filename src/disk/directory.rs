//! Creates the data directory so that it survives a power failure.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Creates a directory and its parents, syncs the entries that lead to it, and returns its canonical path.
///
/// Syncs at every start: an earlier start, or the operator's `mkdir`, may have left the entries unsynced.
pub(crate) fn create_synced(path: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(path)?;
    let path = path.canonicalize()?;
    sync_parents(&path, |parent| fs::File::open(parent)?.sync_all())?;
    Ok(path)
}

/// Syncs the parents of `path`, up to the mount point of its file system.
fn sync_parents(path: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let device = fs::metadata(path)?.dev();
    for parent in path.ancestors().skip(1) {
        if fs::metadata(parent).is_ok_and(|parent| parent.dev() != device) {
            break;
        }
        let Err(error) = sync(parent) else { continue };
        match error.kind() {
            // This process may not read the directory, or its file system cannot sync directories.
            ErrorKind::PermissionDenied
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported
            | ErrorKind::ReadOnlyFilesystem => {
                tracing::warn!(path = %parent.display(), %error, "cannot sync a parent of the data directory");
            }
            kind => return Err(io::Error::new(kind, format!("cannot sync {}: {error}", parent.display()))),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncing_parent_directories_skips_unreadable_ones_and_reports_io_errors() {
        let dir = tempfile::tempdir().unwrap();
        let path = create_synced(&dir.path().join("a/b/data")).unwrap();
        let mut synced = Vec::new();
        let unreadable = sync_parents(&path, |parent| {
            synced.push(parent.to_owned());
            if parent.ends_with("a/b") { Err(ErrorKind::PermissionDenied.into()) } else { Ok(()) }
        });
        unreadable.unwrap();
        assert_eq!(synced[..3], path.ancestors().skip(1).take(3).collect::<Vec<_>>());
        let error = sync_parents(&path, |_| Err(rustix::io::Errno::IO.into())).unwrap_err().to_string();
        assert!(error.starts_with("cannot sync ") && error.contains("a/b: "), "{error}");
    }
}
