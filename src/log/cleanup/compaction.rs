//! Periodically scans the segments of compacted topics, so that the leader can choose the partitions to compact.
//!
//! The task runs on every node but acts only on the leader. It works in pages, like [`retention`](super::retention).

use std::sync::Arc;
use std::time::Duration;

use super::retention::partitions_where;
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::log::raft::replica::Replica;
use crate::log::sequencer::Sequencer;

/// Runs a scan at the interval `every` until the node stops.
pub async fn run(replica: Arc<Replica>, sequencer: Arc<Sequencer>, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        if sequencer.serving().is_none() {
            continue;
        }
        let partitions = partitions_where(&replica, |settings| settings.compact);
        for page in partitions.chunks(TRIMS_PER_ENTRY_MAX) {
            sequencer.compact(&super::aged_facts::for_compaction(&replica, &sequencer, page).await);
            tokio::task::yield_now().await;
        }
    }
}
