//! Metrics of disk space, topic sizes, compaction and segment integrity.

use std::collections::BTreeMap;
use std::path::Path;

use metrics::{Unit, describe_gauge, gauge};

use crate::read::Reader;
use crate::state::Machine;
use crate::types::TopicId;

/// Free bytes below which the alert gauge reports degraded (2) and low (1), unless `katomic.disk.free.bytes.min`
/// requires higher thresholds.
const DEGRADED_BYTES: f64 = 1_073_741_824.0;
const LOW_BYTES: f64 = 5.0 * DEGRADED_BYTES;

/// Returns the alert gauge's value for `free` bytes, given that writes are refused below `least`.
fn alert(free: f64, least: f64) -> f64 {
    if free < least.max(DEGRADED_BYTES) {
        2.0
    } else if free < (2.0 * least).max(LOW_BYTES) {
        1.0
    } else {
        0.0
    }
}

pub(super) fn describe() {
    describe_gauge!("redpanda_storage_disk_total_bytes", Unit::Bytes, "Size of the data directory's file system");
    describe_gauge!("redpanda_storage_disk_free_bytes", Unit::Bytes, "Free space on the data directory's file system");
    describe_gauge!("redpanda_storage_disk_free_space_alert", "Free disk space: 0 enough, 1 low, 2 degraded");
}

pub(super) fn describe_sizes() {
    describe_gauge!("katomic_log_size_bytes", Unit::Bytes, "Segment bytes of a topic");
    describe_gauge!("katomic_compactions_waiting", "Compactions of partitions that are not finished");
}

/// The bytes of a file system.
#[derive(Clone, Copy)]
pub(super) struct Space {
    free: f64,
    total: f64,
}

/// Asks the file system, which can hang with its disk.
pub(super) fn measure(data_dir: &Path) -> Option<Space> {
    let found = rustix::fs::statvfs(data_dir).ok()?;
    let block = found.f_frsize as f64;
    Some(Space { free: found.f_bavail as f64 * block, total: found.f_blocks as f64 * block })
}

pub(super) fn record(Space { free, total }: Space, free_bytes_min: u64) {
    gauge!("redpanda_storage_disk_total_bytes").set(total);
    gauge!("redpanda_storage_disk_free_bytes").set(free);
    gauge!("redpanda_storage_disk_free_space_alert").set(alert(free, free_bytes_min as f64));
}

/// Returns the segment bytes of every topic that has segments.
pub(in crate::admin) fn bytes_by_topic(reader: &Reader) -> BTreeMap<TopicId, u64> {
    let mut bytes = BTreeMap::new();
    for (of, size) in reader.segments().sizes() {
        *bytes.entry(of.topic).or_default() += size;
    }
    bytes
}

pub(super) fn record_sizes(reader: &Reader, machine: &Machine) {
    gauge!("katomic_compactions_waiting").set(reader.segments().compactions() as f64);
    for (id, bytes) in bytes_by_topic(reader) {
        if let Some(topic) = machine.topics().get(id) {
            gauge!("katomic_log_size_bytes", "topic" => topic.name.clone()).set(bytes as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_on_which_writes_are_refused_is_reported_as_degraded() {
        const GIB: f64 = DEGRADED_BYTES;
        assert_eq!([0.9, 4.9, 5.1].map(|gib| alert(gib * GIB, 0.5 * GIB)), [2.0, 1.0, 0.0]);
        assert_eq!([19.0, 39.0, 41.0].map(|gib| alert(gib * GIB, 20.0 * GIB)), [2.0, 1.0, 0.0]);
    }
}
