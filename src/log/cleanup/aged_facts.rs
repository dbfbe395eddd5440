//! Collects the segment facts that retention and compaction need to decide by age. This covers batches that were stored
//! without a MaxTimestamp.

use crate::leader::RetentionLimits;
use crate::log::raft::replica::Replica;
use crate::log::sequencer::Sequencer;
use crate::os::spawn_blocking;
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::{PartitionFacts, TopicPartition};

/// Returns the facts for applying `retention.ms`.
pub(super) async fn for_retention(
    replica: &Replica,
    sequencer: &Sequencer,
    partitions: &[TopicPartition],
) -> Vec<PartitionFacts> {
    let node = sequencer.kept();
    of(replica, sequencer, partitions, |machine, topic| {
        Some(RetentionLimits::by(node, machine, topic).ms).filter(|ms| *ms >= 0)
    })
    .await
}

/// Returns the facts for applying `min.compaction.lag.ms`.
pub(super) async fn for_compaction(
    replica: &Replica,
    sequencer: &Sequencer,
    partitions: &[TopicPartition],
) -> Vec<PartitionFacts> {
    let lag_ms = |topic: &Topic| topic.config("min.compaction.lag.ms")?.trim().parse().ok();
    of(replica, sequencer, partitions, |_, topic| lag_ms(topic).filter(|ms| *ms > 0)).await
}

/// Returns the facts of these partitions. `limit_ms` returns the age, if any, at which a topic's records may be
/// removed.
async fn of(
    replica: &Replica,
    sequencer: &Sequencer,
    partitions: &[TopicPartition],
    limit_ms: impl Fn(&Machine, &Topic) -> Option<i64>,
) -> Vec<PartitionFacts> {
    let now_ms = sequencer.clock().now().wall_ms;
    let cutoffs: Vec<_> = {
        let machine = replica.read();
        let limit_of = |of: &TopicPartition| limit_ms(&machine, machine.topics().get(of.topic)?);
        partitions.iter().map(|of| (*of, limit_of(of).map(|limit| now_ms.saturating_sub(limit)))).collect()
    };
    let segments = replica.segments().clone();
    let read = move || cutoffs.into_iter().filter_map(|(of, cutoff_ms)| segments.aged_facts(of, cutoff_ms)).collect();
    // Without facts nothing is removed in this round.
    spawn_blocking(read).await.unwrap_or_default()
}
