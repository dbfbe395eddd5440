//! Removes what an earlier transfer left in `incoming/` and the present one does not need.

use std::collections::BTreeSet;
use std::path::Path;

use super::Plan;
use crate::disk::Disk;
use crate::segments::SegmentError;
use crate::segments::error::io_error;
use crate::types::trees::CollectTree;

/// Removes everything in `incoming/` except the marker and the planned files.
pub(super) fn clean(disk: &dyn Disk, dir: &Path, plans: &[Plan], marker: &Path) -> Result<(), SegmentError> {
    let wanted: BTreeSet<&Path> = plans.iter().map(|plan| plan.path.as_path()).collect_tree();
    let folders: BTreeSet<&Path> = wanted.iter().filter_map(|path| path.parent()).collect_tree();
    for name in disk.list(dir).map_err(io_error(dir))? {
        let path = dir.join(name);
        if path == marker {
            continue;
        }
        if !folders.contains(path.as_path()) {
            let removed = disk.remove_dir_all(&path).or_else(|_| disk.remove_file(&path));
            removed.map_err(io_error(&path))?;
            continue;
        }
        for file in disk.list(&path).map_err(io_error(&path))?.into_iter().map(|name| path.join(name)) {
            if !wanted.contains(file.as_path()) {
                disk.remove_file(&file).map_err(io_error(&file))?;
            }
        }
    }
    Ok(())
}
