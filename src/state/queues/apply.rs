//! Applies changes of share groups and of settings.

use std::sync::Arc;

use super::BYTES_MAX;
use super::queue::QUEUE_BYTES;
use crate::state::command::queue::{GroupConfigChange, Marks, QueueChange, ShareChange};
use crate::state::command::{Effects, Outcome};
use crate::state::{At, Machine};
use crate::types::{Refusal, TopicPartition};

impl Machine {
    pub(in crate::state) fn apply_queue(&mut self, at: At, change: &QueueChange, effects: &mut Effects) -> Outcome {
        match change {
            QueueChange::Configure(changes) => Outcome::Queue(self.apply_group_configs(at, changes)),
            QueueChange::Group(id, change) => Outcome::Queue(self.apply_share_change(at, id, change)),
            QueueChange::Jobs(atomic, acks) => Outcome::Atomic(self.apply_jobs(at, atomic, acks, effects)),
            QueueChange::Letters(letters) => Outcome::Queue(self.apply_letters(at, letters, effects)),
        }
    }

    fn apply_group_configs(&mut self, at: At, changes: &[GroupConfigChange]) -> Result<(), Refusal> {
        // A clone is cheap, and lets a refusal change nothing.
        let mut groups = self.share_groups.clone();
        for of_one in changes.chunk_by(|one, next| one.group == next.group) {
            let id = &of_one[0].group;
            if groups.is_full() && groups.entry(id).is_none() {
                return Err(Refusal::Overloaded);
            }
            groups.add_and_change(at, id, |group| {
                for GroupConfigChange { name, value, .. } in of_one {
                    match value {
                        Some(value) => group.configs.insert(name.clone(), value.clone()),
                        None => group.configs.remove(name),
                    };
                }
                if group.letter_topic().is_none() {
                    group.drop_debts();
                }
            });
        }
        self.share_groups = groups;
        Ok(())
    }

    fn apply_share_change(&mut self, at: At, id: &Arc<str>, change: &ShareChange) -> Result<(), Refusal> {
        let groups = &mut self.share_groups;
        match change {
            ShareChange::Create if groups.is_full() && groups.entry(id).is_none() => return Err(Refusal::Overloaded),
            ShareChange::Create => groups.add_and_change(at, id, |group| _ = group.created.get_or_insert(at.term)),
            ShareChange::Update { opened, marks } => self.apply_queue_update(id, opened, marks),
            ShareChange::Reset(starts) => return self.apply_queue_reset(at, id, starts),
            ShareChange::Delete => groups.change_topics(id, |group| {
                (group.created, group.totals, group.topics, group.awaited) = Default::default();
                group.remove_queues(at, group.queues.keys().copied().collect());
            }),
        }
        Ok(())
    }

    fn apply_queue_update(
        &mut self,
        id: &Arc<str>,
        opened: &[(TopicPartition, i64)],
        marks: &[(TopicPartition, Marks)],
    ) {
        let (topics, room) = (&self.topics, self.share_groups.room_for_queues());
        if !opened.is_empty() && self.share_groups.get(id).is_some() {
            self.share_groups.change_topics(id, |group| {
                for (of, start) in opened.iter().take(room) {
                    if let Some(topic) = topics.get(of.topic).filter(|_| group.queue(*of).is_none()) {
                        group.start_queue(topic, of.partition, *start);
                    }
                }
                group.recount();
            });
        }
        self.share_groups.change(id, |group| {
            for (of, marks) in marks {
                let has_letters = topics.get(of.topic).is_some_and(|topic| group.has_letters_for(topic));
                marks.iter().for_each(|(offsets, mark)| group.mark(*of, offsets.clone(), *mark, has_letters));
            }
        });
    }

    fn apply_queue_reset(
        &mut self,
        at: At,
        id: &Arc<str>,
        starts: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), Refusal> {
        let (topics, groups) = (&self.topics, &mut self.share_groups);
        let is_new = |of| groups.entry(id).is_none_or(|group| group.queue(of).is_none());
        let added = starts.iter().filter(|(of, start)| start.is_some() && is_new(*of)).count();
        if added > 0 && groups.bytes + added * QUEUE_BYTES > BYTES_MAX {
            return Err(Refusal::Overloaded);
        }
        groups.add_and_change(at, id, |group| {
            for (of, start) in starts {
                if let Some((topic, start)) = topics.get(of.topic).zip(*start) {
                    group.created.get_or_insert(at.term);
                    group.start_queue(topic, of.partition, start);
                }
            }
            group.remove_queues(at, starts.iter().filter(|(_, start)| start.is_none()).map(|(of, _)| *of).collect());
        });
        Ok(())
    }
}
