//! Appends dead letters in the entry that removes their debts, so that each is written exactly once.

use std::sync::Arc;

use super::ShareGroup;
use crate::state::command::Effects;
use crate::state::command::queue::Letters;
use crate::state::topics::Topic;
use crate::state::{At, Machine};
use crate::types::Refusal;
use crate::types::settings::group::DEAD_LETTERS_ENABLED;

impl Machine {
    /// Returns the topic for a group's dead letters, or why they must wait.
    pub(crate) fn letter_target(&self, group: &ShareGroup, prefix: &str) -> Result<&Arc<Topic>, &'static str> {
        let topic = group.letter_topic().and_then(|name| self.topics.named(name));
        let topic = topic.ok_or("the dead-letter topic does not exist")?;
        if !topic.name.starts_with(prefix) {
            Err("the dead-letter topic's name does not begin with errors.deadletterqueue.topic.name.prefix")
        } else if !topic.config(DEAD_LETTERS_ENABLED).is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
            Err("the dead-letter topic does not have errors.deadletterqueue.group.enable=true")
        } else if topic.settings.compact {
            Err("the dead-letter topic is compacted")
        } else if self.is_mirror(topic.id) || self.awaits_term(topic.id) {
            Err("the dead-letter topic is a mirror")
        } else if topic.is_being_restored() {
            Err("the dead-letter topic is being restored")
        } else {
            Ok(topic)
        }
    }

    pub(super) fn apply_letters(&mut self, at: At, letters: &Letters, effects: &mut Effects) -> Result<(), Refusal> {
        let Letters { group: id, of, offsets, batch } = letters;
        let group = self.share_groups.get(id).ok_or(Refusal::GroupIdNotFound)?;
        if !group.queue(*of).is_some_and(|queue| offsets.iter().all(|offset| queue.owed.get(*offset).is_some())) {
            return Err(Refusal::InvalidRecordState);
        }
        // The prefix is a setting of the leader, which has checked it.
        let is_target = self.letter_target(group, "").is_ok_and(|topic| topic.id == batch.to.topic);
        if !is_target || self.topics.partition(batch.to).is_none() {
            return Err(Refusal::UnknownTopicOrPartition);
        }
        self.append(at, batch, effects);
        self.share_groups.change(id, |group| {
            group.change_queue(*of, |queue, totals| {
                offsets.iter().for_each(|offset| queue.owed.remove(*offset..offset + 1));
                totals.letters += offsets.len() as u64;
            });
        });
        Ok(())
    }
}
