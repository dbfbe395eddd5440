//! Advances log start offsets, for retention and DeleteRecords. Only entries move them.
//!
//! Retention keeps the keys of deduplicated topics, which have their own window. DeleteRecords removes the keys with
//! the records, so those records can be written again.
//!
//! The leader decides what has expired (`leader/cleanup/retention.rs`), and the entry names only the new start offset.
//! As in Kafka, producer state outlives the records that it describes.

use super::Machine;
use super::command::{Effects, Outcome, Trim};
use crate::types::{Offset, Refusal};

impl Machine {
    pub(super) fn apply_trim(&mut self, trims: &[Trim], effects: &mut Effects) -> Outcome {
        Outcome::Trimmed(trims.iter().map(|trim| self.trim_one(*trim, effects)).collect())
    }

    pub(super) fn apply_delete_records(&mut self, trims: &[Trim], effects: &mut Effects) -> Outcome {
        let results: Vec<_> = trims.iter().map(|trim| self.trim_one(*trim, effects)).collect();
        for (trim, start) in trims.iter().zip(&results) {
            if let Ok(start) = start {
                self.dedupe.forget_below(trim.of, *start);
            }
        }
        Outcome::Trimmed(results)
    }

    /// Trims one partition. As in Kafka's `Partition.deleteRecordsOnLeader`, an offset beyond the log end is refused,
    /// and one below the log start changes nothing.
    fn trim_one(&mut self, trim: Trim, effects: &mut Effects) -> Result<Offset, Refusal> {
        let topic = self.topics.get(trim.of.topic).ok_or(Refusal::UnknownTopicOrPartition)?;
        let partition = self.topics.partition(trim.of).ok_or(Refusal::UnknownTopicOrPartition)?;
        if (topic.settings.compact && !topic.settings.delete) || self.is_mirror(topic.id) {
            return Err(Refusal::PolicyViolation);
        }
        let to = if trim.to == Trim::ALL { partition.next_offset } else { trim.to };
        if to.0 < 0 || to > partition.next_offset {
            return Err(Refusal::OffsetOutOfRange);
        }
        if to <= partition.log_start_offset {
            return Ok(partition.log_start_offset);
        }
        self.topics.partition_mut(trim.of).expect("it was just found").trim(to);
        effects.trimmed.push((trim.of, to));
        Ok(to)
    }
}
