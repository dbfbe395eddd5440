//! The error of this module.

use std::path::{Path, PathBuf};

/// Why segments cannot be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A file contradicts the manifest or its own checksums.
    #[error("{path} is damaged at byte {position}: {what}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// The byte position of the damage.
        position: u64,
        /// What is wrong.
        what: String,
    },
    /// The offset is below the log start offset or above the high watermark.
    #[error("offset out of range")]
    OffsetOutOfRange,
    /// No such partition.
    #[error("unknown partition")]
    UnknownPartition,
}

pub(super) fn io_error(path: &Path) -> impl Fn(std::io::Error) -> SegmentError {
    let path = path.to_owned();
    move |source| SegmentError::Io { path: path.clone(), source }
}
