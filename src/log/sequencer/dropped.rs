//! Logs the offsets of records that share groups settle without a dead letter, so that an operator can run them again.

use std::sync::Arc;

use crate::state::Machine;
use crate::state::command::queue::{Mark, QueueChange, ShareChange};
use crate::types::TopicPartition;
use crate::types::offset_map::Offsets;

/// Records of one queue that an entry ends without an output or a letter.
#[derive(Debug)]
pub(super) struct Dropped {
    group: Arc<str>,
    topic: String,
    of: TopicPartition,
    offsets: Offsets,
    cause: &'static str,
}

impl Dropped {
    /// Returns what a change will drop.
    pub fn by(change: &QueueChange, machine: &Machine) -> Vec<Self> {
        let mut dropped = Vec::new();
        let QueueChange::Group(id, ShareChange::Update { marks, .. }) = change else { return dropped };
        for (of, (offsets, mark)) in marks.iter().flat_map(|(of, marks)| marks.iter().map(move |it| (*of, it))) {
            let cause = match mark {
                Mark::Rejected(_) => "rejected",
                Mark::Exhausted(_) => "exhausted",
                Mark::Accepted | Mark::Skipped | Mark::Failed(_) => continue,
            };
            let known = machine.share_groups().get(id).zip(machine.topics().get(of.topic));
            if let Some((_, topic)) = known.filter(|(group, topic)| !group.has_letters_for(topic)) {
                dropped.push(Self {
                    group: id.clone(),
                    topic: topic.name.clone(),
                    of,
                    offsets: offsets.clone(),
                    cause,
                });
            }
        }
        dropped
    }

    pub fn log(&self) {
        tracing::warn!(
            group = ?self.group,
            topic = self.topic,
            partition = self.of.partition,
            first_offset = self.offsets.start,
            last_offset = self.offsets.end - 1,
            cause = self.cause,
            "a share group dropped records; errors.deadletterqueue.topic.name would keep them"
        );
    }
}
