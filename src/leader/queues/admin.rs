//! Lists, describes, resets and deletes share groups.

use std::sync::Arc;

use super::Queues;
use super::group::ShareHandler;
use super::writes::Then;
use crate::leader::request::queues::{DescribedShareGroup, SHARE};
use crate::leader::request::{ListedGroup, Response, Token};
use crate::state::Machine;
use crate::state::command::queue::ShareChange;
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicPartition};

impl Queues {
    pub(crate) fn list(&self, machine: &Machine) -> Vec<ListedGroup> {
        let protocol_type: Arc<str> = SHARE.into();
        let listed = |id: &Arc<str>| ListedGroup {
            id: id.clone(),
            state: self.state_of(id),
            protocol_type: protocol_type.clone(),
            of_consumers: true,
        };
        machine.share_groups().iter().map(|(id, _)| listed(id)).collect()
    }

    pub(crate) fn describe(&self, machine: &Machine, id: &str) -> Option<DescribedShareGroup> {
        let (stored, group) = (machine.share_groups().get(id)?, self.groups.get(id));
        let members = group.into_iter().flat_map(|group| &group.members);
        let queues = group.into_iter().flat_map(|group| &group.queues).filter(|(of, _)| stored.queue(**of).is_some());
        Some(DescribedShareGroup {
            state: self.state_of(id),
            epoch: group.map_or(0, |group| group.epoch),
            members: members.map(|(id, member)| (id.clone(), member.shown.clone())).collect(),
            holds: queues.map(|(of, holds)| (*of, holds.counts())).collect_tree(),
            letters_wait: stored.letter_topic().and(machine.letter_target(stored, self.defaults.letter_prefix()).err()),
        })
    }

    fn state_of(&self, id: &str) -> &'static str {
        if self.groups.get(id).is_some_and(|group| !group.members.is_empty()) { "Stable" } else { "Empty" }
    }
}

impl ShareHandler<'_, '_> {
    pub fn reset(&mut self, token: Token, starts: Vec<(TopicPartition, Option<i64>)>) -> Result<(), Refusal> {
        if self.stored.is_none() && starts.iter().all(|(_, start)| start.is_none()) {
            return Err(Refusal::GroupIdNotFound);
        }
        // No member can read a topic that is being restored, so its queues are set while the group reads others.
        let mut topics = starts.iter().map(|(of, _)| self.cx.machine.topics().get(of.topic));
        if starts.is_empty() || !topics.all(|it| it.is_some_and(|topic| topic.is_being_restored())) {
            if self.cx.machine.is_linked_group(self.id) {
                return Err(Refusal::Loading);
            }
            self.check_empty()?;
        }
        if starts.is_empty() {
            self.cx.reply(token, Response::Done);
            return Ok(());
        }
        starts.iter().for_each(|(of, _)| _ = self.group.queues.remove(of));
        self.group.resets += 1;
        self.write(ShareChange::Reset(starts), Then::Reply(token, Response::Done));
        Ok(())
    }

    pub fn delete(&mut self, token: Token) -> Result<(), Refusal> {
        self.stored.ok_or(Refusal::GroupIdNotFound)?;
        self.check_empty()?;
        self.group.queues.clear();
        self.group.resets += 1;
        self.write(ShareChange::Delete, Then::Reply(token, Response::Done));
        Ok(())
    }

    /// The members of an earlier leader have two heartbeat intervals to join again.
    fn check_empty(&self) -> Result<(), Refusal> {
        let is_inherited = self.stored.is_some_and(|stored| stored.created != Some(self.cx.term));
        if !self.group.members.is_empty() {
            Err(Refusal::NonEmptyGroup)
        } else if is_inherited && self.now_ms < self.shared.term_began_ms + 2 * self.settings.heartbeat_interval_ms {
            Err(Refusal::Loading)
        } else {
            Ok(())
        }
    }
}
