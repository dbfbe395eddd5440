//! Periodically scans the segments, so that the leader can apply retention.
//!
//! The task runs on every node but deletes only on the leader. It works in pages, so that even 200,000 partitions
//! neither hold a lock for long nor fill memory.

use std::sync::Arc;
use std::time::Duration;

use super::budgets::BudgetLog;
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::log::raft::replica::Replica;
use crate::log::sequencer::{DiskStatus, Sequencer};
use crate::os::Instant;
use crate::types::TopicPartition;
use crate::types::settings::TopicSettings;

/// How often the disk and the retention settings are checked.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// How often retention runs while the disk of any member is full.
const WHILE_FULL_EVERY: Duration = Duration::from_secs(2);
/// The minimum time between two warnings about a full disk.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Logs when the disk becomes full, while it stays full, and when it has space again.
#[derive(Default)]
struct DiskLog {
    warned_at: Option<Instant>,
    /// The last line was a warning.
    is_warning: bool,
}

impl DiskLog {
    fn write(&mut self, disk: DiskStatus) {
        let DiskStatus { is_full, free_bytes, total_bytes, min_free_bytes } = disk;
        if is_full && self.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            (self.warned_at, self.is_warning) = (Some(Instant::now()), true);
            let remedy = "add space, delete topics or shorten retention; the minimum is katomic.disk.free.bytes.min";
            tracing::warn!(free_bytes, total_bytes, min_free_bytes, remedy, "the disk is full: no records are stored");
        } else if !is_full && std::mem::take(&mut self.is_warning) {
            tracing::info!(free_bytes, total_bytes, "the disk has space again");
        }
    }
}

/// Applies retention every `every`, at once after a retention setting changed, and every few seconds on a full disk.
pub async fn run(replica: Arc<Replica>, sequencer: Arc<Sequencer>, every: Duration) {
    let (mut ran, mut disk_log, mut budget_log) = (Instant::now(), DiskLog::default(), BudgetLog::default());
    loop {
        tokio::time::sleep(every.min(POLL_EVERY)).await;
        let disk = sequencer.disk_status();
        disk_log.write(disk);
        budget_log.write(&sequencer);
        let interval = if disk.is_full || sequencer.has_full_follower() { every.min(WHILE_FULL_EVERY) } else { every };
        if !sequencer.take_retention_change() && ran.elapsed() < interval {
            continue;
        }
        ran = Instant::now();
        if let Some(ahead_ms) = sequencer.look_at_clock() {
            tracing::warn!(ahead_ms, "the system clock jumped forward; deletions ignore the jump for one hour");
        }
        if sequencer.serving().is_none() {
            continue;
        }
        // Only topics whose `cleanup.policy` includes `delete`.
        let partitions = partitions_where(&replica, |settings| settings.delete);
        for page in partitions.chunks(TRIMS_PER_ENTRY_MAX) {
            sequencer.retain(&super::aged_facts::for_retention(&replica, &sequencer, page).await);
            tokio::task::yield_now().await;
        }
    }
}

/// Returns the partitions of all topics whose settings match.
pub fn partitions_where(replica: &Replica, is_so: impl Fn(&TopicSettings) -> bool) -> Vec<TopicPartition> {
    let all = replica.read().topics().clone();
    let topics = all.iter().filter(|topic| is_so(&topic.settings));
    let partitions = topics.flat_map(|topic| (0..).zip(&topic.partitions).map(|(number, _)| (topic.id, number)));
    partitions.map(|(topic, partition)| TopicPartition { topic, partition }).collect()
}
