//! Applies a fetch's byte limits to its partitions. The caller supplies the read function, so this file does no I/O.
//!
//! As in Kafka's `ReplicaManager.readFromLog`, partitions are read in request order. Each gets what remains of the
//! response's limit, up to its own limit. The first partition with data returns at least one batch whatever its size,
//! so that a consumer can always get past a large batch.

use std::time::Duration;

use super::partition::End;
use super::{Fetch, FetchPartition, PartitionRead, Reads, Share};

/// The parameters for reading one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadParams {
    /// The partition and offset.
    pub of: FetchPartition,
    /// The byte limit.
    pub bytes_max: usize,
    /// Whether to return one batch even if it exceeds the limit.
    pub at_least_one: bool,
}

/// The results of one pass over a fetch's partitions.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// In the order of the request.
    pub fetched: Vec<PartitionRead>,
    /// Bytes of all batches.
    pub bytes: usize,
    /// The part of `bytes` that is held in memory.
    pub bytes_held: usize,
    /// The byte limit of this pass. It is below the fetch's own limit if memory was short.
    pub bytes_max: usize,
    /// The share of the response memory.
    pub share: Option<Share>,
    /// A partition had more data than the limits allow, so the fetch does not wait.
    pub cut: bool,
    /// A partition has an error, so the fetch does not wait.
    pub failed: bool,
}

impl Gathered {
    /// Returns whether the fetch can be answered without waiting.
    pub(super) fn satisfies(&self, fetch: &Fetch) -> bool {
        // A `bytes_min` above the byte limit could never be reached (Kafka: min(minBytes, maxBytes)).
        self.failed || self.cut || self.bytes >= fetch.bytes_min.min(self.bytes_max.max(1).min(fetch.bytes_max))
    }

    /// Attaches the share, resized to the bytes held in memory.
    pub(super) fn holding(mut self, mut share: Share) -> Self {
        share.settle(self.bytes_held);
        self.share = Some(share);
        self
    }

    pub(super) fn answered(self, waited: Duration) -> Reads {
        Reads { fetched: self.fetched, share: self.share, waited }
    }
}

impl Fetch {
    /// Returns the most bytes that the fetch's limits allow together.
    pub(super) fn bytes_at_most(&self) -> usize {
        let all = self.partitions.iter().fold(0, |sum: usize, of| sum.saturating_add(of.bytes_max));
        all.min(self.bytes_max)
    }
}

/// A fetch, and which of its first partitions are known to be at their end.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    pub fetch: Fetch,
    pub ends: Vec<Option<End>>,
}

impl Pass {
    /// Does what [`gather`] does, but reads no partition that is at its end.
    pub(super) fn gather(
        &self,
        bytes_max: usize,
        mut read: impl FnMut(ReadParams) -> Option<PartitionRead>,
    ) -> Option<Gathered> {
        let mut ends = self.ends.iter();
        gather(&self.fetch, bytes_max, |params| match ends.next() {
            Some(Some(end)) => Some(end.read(params.of.partition)),
            Some(None) | None => read(params),
        })
    }
}

/// Reads every partition of a fetch, within `bytes_max` in total. Returns None as soon as `read` does, which means that
/// a partition needs a file.
fn gather(
    fetch: &Fetch,
    bytes_max: usize,
    mut read: impl FnMut(ReadParams) -> Option<PartitionRead>,
) -> Option<Gathered> {
    let fetched = Vec::with_capacity(fetch.partitions.len());
    let mut gathered = Gathered { fetched, bytes_max, ..Gathered::default() };
    for of in &fetch.partitions {
        let left = bytes_max.saturating_sub(gathered.bytes);
        let params = ReadParams { of: *of, bytes_max: of.bytes_max.min(left), at_least_one: gathered.bytes == 0 };
        let read = read(params)?;
        match &read.result {
            Ok(batches) => {
                gathered.bytes += batches.bytes;
                gathered.bytes_held += batches.bytes_held();
                gathered.cut |= batches.cut;
            }
            Err(_) => gathered.failed = true,
        }
        gathered.fetched.push(read);
    }
    Some(gathered)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::segments::{ReadBatches, SegmentError};
    use crate::types::{Offset, TopicId, TopicPartition};

    fn fetch(partition_bytes_max: &[usize], bytes_min: usize, bytes_max: usize) -> Fetch {
        let partition = |number| TopicPartition { topic: TopicId([1; 16]), partition: number };
        let partitions = partition_bytes_max.iter().zip(0..).map(|(bytes_max, number)| FetchPartition {
            partition: partition(number),
            from: Offset(0),
            bytes_max: *bytes_max,
        });
        Fetch { partitions: partitions.collect(), wait_max: Duration::ZERO, bytes_min, bytes_max, may_be_ahead: false }
    }

    /// Runs a fetch over partitions that hold `held` bytes each, in batches of 10.
    fn gather_from(held: &[usize], fetch: &Fetch) -> (Vec<usize>, Gathered) {
        let mut gave = Vec::new();
        let gathered = gather(fetch, fetch.bytes_max, |params| {
            let held = held[params.of.partition.partition as usize];
            let whole = held.min(params.bytes_max) / 10 * 10;
            let bytes = if whole == 0 && params.at_least_one { held.min(10) } else { whole };
            gave.push(bytes);
            let batches = ReadBatches { bytes, cut: bytes < held, ..ReadBatches::default() };
            Some(PartitionRead::without_bounds(params.of.partition, Ok(batches)))
        });
        (gave, gathered.expect("nothing needs a file"))
    }

    #[test]
    fn a_fetch_applies_partition_and_response_byte_limits_in_request_order() {
        let (gave, gathered) = gather_from(&[100, 100, 100], &fetch(&[50, 30, 50], 1, 100));
        assert_eq!((gave, gathered.bytes), (vec![50, 30, 20], 100));
    }

    #[test]
    fn only_the_first_partition_with_data_may_exceed_the_fetch_byte_limits() {
        let (gave, _) = gather_from(&[0, 100, 100], &fetch(&[5, 5, 5], 1, 5));
        assert_eq!(gave, [0, 10, 0]);
    }

    #[test]
    fn a_fetch_completes_on_min_bytes_or_an_error() {
        let (_, gathered) = gather_from(&[20], &fetch(&[100], 1, 100));
        assert!(gathered.satisfies(&fetch(&[100], 20, 100)));
        assert!(!gathered.satisfies(&fetch(&[100], 21, 100)));
        assert!(gathered.satisfies(&fetch(&[100], 21, 20)), "bytes_min beyond bytes_max cannot be reached");
        let (_, gathered) = gather_from(&[100], &fetch(&[55], 1, 100));
        assert_eq!(gathered.bytes, 50);
        assert!(gathered.satisfies(&fetch(&[55], 55, 100)), "the next batch does not fit, however long it waits");
        let request = fetch(&[100], 1, 100);
        let failed = gather(&request, request.bytes_max, |params| {
            Some(PartitionRead::without_bounds(params.of.partition, Err(SegmentError::OffsetOutOfRange)))
        })
        .expect("no file");
        assert!(failed.satisfies(&request));
    }
}
