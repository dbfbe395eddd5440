//! ShareGroupHeartbeat. One node leads every partition, so each member gets all partitions of its topics.

use super::group::ShareHandler;
use super::writes::Then;
use crate::config::limits::TOPIC_NAME_BYTES_MAX;
use crate::leader::request::consumer_group::{JOINS, LEAVES};
use crate::leader::request::queues::{Assignment, MemberStatus, QueueResponse, ShareHeartbeat, ShareMember};
use crate::leader::request::{Caller, Response, Token};
use crate::state::command::FeatureLevel;
use crate::state::queues::AWAITED_MAX;
use crate::types::{PartitionId, Refusal};

/// About the memory of a member, and of each of its topics, apart from their texts.
const MEMBER_BYTES: usize = 512;
const TOPIC_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(super) struct Member {
    pub shown: ShareMember,
    /// The epoch of its last heartbeat, which it sends again if the response was lost.
    sent_epoch: i32,
    pub expires_ms: u64,
    pub bytes: usize,
}

impl ShareHandler<'_, '_> {
    pub fn heartbeat(&mut self, caller: &Caller, token: Token, beat: ShareHeartbeat) -> Result<(), Refusal> {
        if beat.epoch == LEAVES {
            self.group.members.remove(&beat.member).ok_or(Refusal::UnknownMemberId)?;
            self.group.epoch = self.group.epoch.saturating_add(1);
            self.recount();
            let status = MemberStatus { epoch: LEAVES, heartbeat_interval_ms: 0, assignment: None };
            self.cx.reply(token, Response::Queue(QueueResponse::Member(status)));
            return Ok(());
        }
        let (bytes, member) = (self.admit(caller, &beat)?, beat.member.clone());
        let response = Response::Queue(QueueResponse::Member(self.update_member(caller, beat, bytes)));
        let missing = self.topics_to_await(&member);
        // A deletion in flight precedes this entry.
        if self.stored.is_none() || self.group.resets > 0 || !missing.is_empty() {
            self.create(missing, Then::Reply(token, response));
        } else {
            self.cx.reply(token, response);
        }
        Ok(())
    }

    /// Returns a member's topics that do not exist, and that the group does not await yet.
    fn topics_to_await(&self, member: &str) -> Vec<String> {
        let machine = self.cx.machine;
        if machine.feature_level() < FeatureLevel::EARLY_QUEUES || machine.share_groups().is_full() {
            return Vec::new();
        }
        let names = self.group.members[member].shown.topics.iter().filter(|name| name.len() <= TOPIC_NAME_BYTES_MAX);
        let missing = names.filter(|name| machine.topics().named(name).is_none()).take(AWAITED_MAX);
        let stored = self.stored.filter(|_| self.group.resets == 0);
        missing.filter(|name| !stored.is_some_and(|group| group.awaits(name))).map(|name| name.to_string()).collect()
    }

    /// Checks a heartbeat, and returns the memory that its member takes afterwards.
    fn admit(&self, caller: &Caller, beat: &ShareHeartbeat) -> Result<usize, Refusal> {
        let (machine, known) = (self.cx.machine, self.group.members.get(&beat.member));
        match known {
            _ if machine.is_linked_group(self.id) => return Err(Refusal::Loading),
            // Also for an unknown group. GROUP_ID_NOT_FOUND would stop a client that has run through a restore.
            None if beat.epoch != JOINS => return Err(Refusal::UnknownMemberId),
            None if self.group.members.len() >= self.defaults.members_max() => {
                return Err(Refusal::GroupMaxSizeReached);
            }
            Some(it) if ![JOINS, it.shown.epoch, it.sent_epoch].contains(&beat.epoch) => {
                return Err(Refusal::FencedMemberEpoch);
            }
            _ => {}
        }
        let topics = beat.topics.as_ref().or(known.map(|it| &it.shown.topics));
        let rack = beat.rack.as_ref().or(known.and_then(|it| it.shown.rack.as_ref()));
        let texts = [&beat.member, &caller.client_id].into_iter().chain(rack).map(|text| text.len());
        let bytes =
            MEMBER_BYTES + texts.chain(topics.into_iter().flatten().map(|it| TOPIC_BYTES + it.len())).sum::<usize>();
        let more = bytes.saturating_sub(known.map_or(0, |it| it.bytes));
        let is_state_full = machine.share_groups().is_full() && machine.share_groups().entry(self.id).is_none();
        if is_state_full || more > 0 && !self.has_room_for(more) { Err(Refusal::Overloaded) } else { Ok(bytes) }
    }

    fn update_member(&mut self, caller: &Caller, beat: ShareHeartbeat, bytes: usize) -> MemberStatus {
        let expires_ms = self.now_ms + self.settings.session_timeout_ms;
        self.wake_at(expires_ms);
        let member = self.group.members.entry(beat.member).or_default();
        let shown = &mut member.shown;
        let wants_assignment = beat.topics.is_some() || beat.epoch != shown.epoch;
        (shown.client_id, shown.host) = (caller.client_id.clone(), caller.host.clone());
        shown.rack = beat.rack.or(shown.rack.take());
        if let Some(topics) = beat.topics {
            shown.topics = topics;
        }
        let topics = shown.topics.iter().filter_map(|name| self.cx.machine.topics().named(name));
        let assignment: Assignment = topics.map(|topic| (topic.id, topic.partitions.len() as PartitionId)).collect();
        let is_changed = shown.epoch == JOINS || assignment != shown.assignment;
        self.group.epoch = self.group.epoch.saturating_add(is_changed.into());
        (shown.epoch, shown.assignment) = (self.group.epoch, assignment);
        let assignment = (is_changed || wants_assignment).then(|| shown.assignment.clone());
        (member.sent_epoch, member.expires_ms) = (beat.epoch, expires_ms);
        if std::mem::replace(&mut member.bytes, bytes) != bytes {
            self.recount();
        }
        MemberStatus { epoch: self.group.epoch, heartbeat_interval_ms: self.settings.heartbeat_interval_ms, assignment }
    }
}
