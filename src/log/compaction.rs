//! Looks at the segments of compacted topics from time to time, so that the leader can say which are worth it.
//!
//! Every node runs it; only the one that serves does anything. In pages, as [`retention`](super::retention).

use std::sync::Arc;
use std::time::Duration;

use super::apply::Replica;
use super::retention::partitions_where;
use super::sequencer::Sequencer;
use crate::config::limits::TRIMS_PER_ENTRY_MAX;

/// Looks every `every`, for as long as the node runs.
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
