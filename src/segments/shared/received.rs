//! A received checkpoint on its way through the segment writer.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::compactor::Hold;
use crate::segments::format::segment::{Kind, SegmentName};
use crate::segments::manifest::Manifest;
use crate::segments::partition::Partition;
use crate::segments::{Checkpoint, SegmentError};
use crate::types::{LogIndex, TopicPartition};

/// A file in `incoming/`, complete and synced.
#[derive(Debug)]
pub(in crate::segments) struct StagedFile {
    pub of: TopicPartition,
    pub name: SegmentName,
    pub kind: Kind,
    pub path: PathBuf,
}

/// A received checkpoint whose files are complete and synced.
#[derive(Debug)]
pub struct Staged {
    pub(in crate::segments) manifest: Manifest,
    pub(in crate::segments) files: Vec<StagedFile>,
    pub(in crate::segments) checkpoint: Checkpoint,
    pub(in crate::segments) _hold: Hold,
}

impl Staged {
    /// Returns the checkpoint.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }
}

/// The partitions of an installed checkpoint. [`Segments::adopt`](super::Segments::adopt) makes them visible.
#[derive(Debug)]
pub struct Installed {
    pub(in crate::segments) table: HashMap<TopicPartition, Arc<Partition>>,
    pub(in crate::segments) index: LogIndex,
}

/// A callback that receives the result of [`Segments::install`](super::Segments::install).
pub type OnInstalled = Box<dyn FnOnce(Result<Installed, SegmentError>) + Send>;
