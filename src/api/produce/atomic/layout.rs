//! Groups the records of an atomic write into one batch for each partition.
//!
//! A receipt holds only the partition counts and one offset for each batch. A replay computes the rest here again, so
//! the result for the same input must never change.

use std::collections::BTreeMap;

use crate::types::PartitionId;
use crate::types::atomic::WireRecord;
use crate::types::records::partitioner::partition_of;
use crate::types::trees::CollectTree;

/// The records for one partition.
pub(super) struct Grouped {
    /// The position of its topic in [`topics`].
    pub topic: usize,
    pub partition: PartitionId,
    /// The positions of its records in the request.
    pub records: Vec<usize>,
}

/// The batches, in the order of their first records.
pub(super) struct Layout {
    pub batches: Vec<Grouped>,
}

/// Returns the topics in the order of their first records, each with that record's position.
pub(super) fn topics<'a>(records: &'a [WireRecord<'_>]) -> Vec<(usize, &'a str)> {
    let mut seen = std::collections::BTreeSet::new();
    records.iter().map(|record| &*record.topic).enumerate().filter(|(_, topic)| seen.insert(*topic)).collect()
}

impl Layout {
    /// Chooses the partitions. `counts` has those of each of [`topics`], and `seed` stands in for a missing key.
    /// Returns `None` if the counts are those of another request.
    pub fn of(records: &[WireRecord<'_>], counts: &[PartitionId], seed: [u8; 16]) -> Option<Self> {
        let topics: BTreeMap<&str, usize> = topics(records).into_iter().map(|(_, name)| name).zip(0..).collect_tree();
        let (mut batches, mut known) = (Vec::<Grouped>::new(), BTreeMap::new());
        for (at, record) in records.iter().enumerate() {
            let topic = topics[&*record.topic];
            let count = usize::try_from(*counts.get(topic)?).ok().filter(|count| *count > 0)?;
            let by_key = || partition_of(record.key.as_ref().map_or(&seed[..], |key| &key.0), count) as PartitionId;
            let partition = record.partition.unwrap_or_else(by_key);
            let batch = *known.entry((topic, partition)).or_insert(batches.len());
            if batch == batches.len() {
                batches.push(Grouped { topic, partition, records: Vec::new() });
            }
            batches[batch].records.push(at);
        }
        Some(Self { batches })
    }
}
