//! Finds out at start which folder names the file system of the partitions can hold.

use std::path::Path;
use std::{fs, io};

use crate::api::topics::folders::{Folders, NAME_BYTES_MAX};

/// Bytes of a segment's file name: two 20-digit numbers and an extension, plus a third number if it is set aside.
const FILE_NAME_BYTES: usize = 80;

/// Probes `dir`, and warns if it holds fewer topic names than Kafka allows.
pub(super) fn folders(dir: &Path) -> Folders {
    let name_bytes_max = longest_name(dir);
    if name_bytes_max < NAME_BYTES_MAX {
        tracing::warn!(
            name_bytes_max,
            "the data directory limits folder names: while this node leads it refuses longer <topic>-<partition> names, \
             and it cannot store those that another leader accepts"
        );
    }
    let ignores_case = ignores_case(dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot probe whether the file system ignores case: assuming that it does");
        true
    });
    if ignores_case {
        tracing::warn!(
            "the data directory ignores case: while this node leads it refuses topic names that differ only in case, \
             and it cannot store those that another leader accepts"
        );
    }
    Folders::new(name_bytes_max, ignores_case)
}

/// Returns the longest folder name for which a segment's path is not too long. It only looks paths up.
fn longest_name(dir: &Path) -> usize {
    let is_too_long = |bytes: usize| {
        let path = dir.join("@".repeat(bytes)).join("0".repeat(FILE_NAME_BYTES));
        fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::InvalidFilename)
    };
    (1..=NAME_BYTES_MAX).rev().find(|bytes| !is_too_long(*bytes)).unwrap_or(0)
}

fn ignores_case(dir: &Path) -> io::Result<bool> {
    let path = dir.join("case.probe");
    fs::File::create(&path)?;
    let found = fs::exists(dir.join("CASE.PROBE"));
    fs::remove_file(path)?;
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_case_sensitivity_probe_matches_the_file_system_and_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let probed = ignores_case(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        fs::create_dir(dir.path().join("Orders-0")).unwrap();
        assert_eq!(probed, fs::create_dir(dir.path().join("orders-0")).is_err());
    }

    #[test]
    fn a_long_data_directory_path_lowers_the_partition_folder_name_limit() {
        let root = tempfile::tempdir().unwrap();
        let mut dir = root.path().to_owned();
        assert_eq!(longest_name(&dir), NAME_BYTES_MAX);
        while longest_name(&dir) == NAME_BYTES_MAX {
            dir.push("d".repeat(100));
            fs::create_dir(&dir).unwrap();
        }
        let store = |bytes| {
            let folder = dir.join("t".repeat(bytes));
            fs::create_dir(&folder).and_then(|()| fs::write(folder.join("0".repeat(FILE_NAME_BYTES)), "")).is_ok()
        };
        assert_eq!([store(longest_name(&dir)), store(longest_name(&dir) + 1)], [true, false]);
    }
}
