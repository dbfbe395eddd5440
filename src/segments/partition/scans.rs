//! The results of scans for unstamped batches (`reader/unstamped.rs`), which a partition keeps by base offset.

use crate::segments::format::walk::Place;

/// The greatest timestamp of some unstamped batches, with the base and last offset of the first batch that has it.
#[derive(Clone, Copy, Debug)]
pub(in crate::segments) struct Greatest {
    pub timestamp: i64,
    pub base: i64,
    pub last: i64,
}

/// The result of scanning a segment up to `end`.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::segments) struct Scanned {
    pub written_by: u64,
    pub end: Option<Place>,
    pub greatest: Option<Greatest>,
}
