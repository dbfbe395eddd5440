//! The entries that change the catalogue of the object store, and their effects on the segments.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::{LogIndex, Offset, PartitionId, TopicId, TopicPartition};

/// A period in which one leader writes to the store. Its keys contain the tenure, so no key is written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenure {
    /// The index of the entry that began it.
    pub index: LogIndex,
    /// Random. It tells the tenures of a cluster from those of a copy of its data directories.
    pub nonce: u64,
}

impl Tenure {
    /// The folder in which each tenure leaves a marker.
    pub(crate) const MARKERS: &str = "tenures";

    /// Parses the displayed form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (index, nonce) = text.split_once('-')?;
        let tenure = Self { index: LogIndex(index.parse().ok()?), nonce: u64::from_str_radix(nonce, 16).ok()? };
        (tenure.to_string() == text).then_some(tenure)
    }
}

impl fmt::Display for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:016x}", self.index.0, self.nonce)
    }
}

/// Identifies a bundle: sealed segments of one topic that were uploaded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BundleId {
    /// The tenure that uploaded it.
    pub tenure: Tenure,
    /// Counts the tenure's uploads, failed ones included.
    pub number: u32,
}

impl BundleId {
    /// Parses what [`BundleId::key`] returns.
    pub(crate) fn parse(key: &str) -> Option<Self> {
        let (tenure, number) = key.strip_prefix("data/")?.split_once('/')?;
        Some(Self { tenure: Tenure::parse(tenure)?, number: number.parse().ok().filter(|_| number.len() == 10)? })
    }

    /// Returns the folder of its blocks, below the cluster's prefix.
    pub(crate) fn key(&self) -> String {
        format!("data/{}/{:010}", self.tenure, self.number)
    }
}

/// One segment in a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The partition, in the bundle's topic.
    pub partition: PartitionId,
    /// The segment's base offset.
    pub base: Offset,
    /// The offset after the segment.
    pub next: Offset,
    /// Where its files start in the bundle.
    pub position: u64,
    /// A checksum of the segment's metadata. A node whose own segment differs keeps its files.
    pub digest: u32,
    /// The greatest timestamp in its batches that have no MaxTimestamp, so that a lookup need not download it.
    pub unstamped_max: Option<i64>,
}

/// How much of the log the backup has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The store has the entries `from..next` without a gap.
    pub from: u64,
    /// The first entry that may be missing there. Every node keeps its log from here, within its budget.
    pub next: u64,
    /// The bytes of log since the newest base.
    pub bytes: u64,
}

/// A change of the catalogue. One that names a tenure other than the current one does nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// Begins a tenure, and ends the previous one.
    Begin {
        /// See [`Tenure::nonce`].
        nonce: u64,
    },
    /// Rolls each partition whose active segment has this base offset.
    Seal(Vec<(TopicPartition, Offset)>),
    /// A bundle is durable in the store.
    Archived {
        /// The bundle.
        bundle: BundleId,
        /// Its length.
        len: u64,
        /// The topic of its segments.
        topic: TopicId,
        /// Its segments, in offset order within each partition.
        rows: Vec<Row>,
    },
    /// Objects were deleted from the store.
    Purged {
        /// The tenure that deleted them.
        tenure: Tenure,
        /// Retired bundles.
        bundles: Vec<BundleId>,
        /// Ended tenures, whose orphans and markers are gone.
        tenures: Vec<Tenure>,
    },
    /// Reports the backup's progress.
    BackedUp {
        /// The tenure that reports.
        tenure: Tenure,
        /// None if the backup was turned off.
        progress: Option<BackupProgress>,
    },
    /// The store lacks the bundles. Topics that every node has whole lose their rows, and are uploaded again. Only
    /// written at feature level 1.
    StoreChanged {
        /// The tenure that found it.
        tenure: Tenure,
    },
    /// The first entry of a cluster that was restored from a backup.
    Restored {
        /// The index of the base that it started from.
        base: LogIndex,
        /// The topics whose bundles, as far as the base has them, were copied to the new cluster's prefix.
        topics: Vec<TopicId>,
    },
    /// Lets nodes evict the segments of these topics, if they are still tiered. A topic's settings alone must not do
    /// that, because they may ask for tiered storage on a cluster that has it turned off.
    Tiered(Vec<TopicId>),
}

/// What the segments must follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveEffect {
    /// The segment with this base offset takes no more batches.
    Sealed(TopicPartition, Offset),
    /// A segment is in the store.
    Archived {
        /// Its partition.
        of: TopicPartition,
        /// The bundle that has it.
        bundle: BundleId,
        /// That bundle's length.
        bundle_len: u64,
        /// Which segment, and where in the bundle.
        row: Row,
    },
    /// The segment that ends before this offset no longer counts as archived.
    Unarchived(TopicPartition, Offset),
}
