//! Members that had another leader: who is waited for, and how far their word counts.
//!
//! Any of them may have been put out by the last leader without hearing of it, and another may have read on from there. So where
//! it stands in a partition is to be trusted only once it has given the partition up and asked for the group's offset again.

use std::sync::Arc;

use super::group::Group;
use super::{Groups, join};
use crate::config::limits;
use crate::leader::request::{JoinGroup, MemberRef};
use crate::leader::{Turn, consumer_protocol};
use crate::state::Machine;
use crate::state::command::OffsetWrite;
use crate::types::{LogIndex, Now, Term, TopicPartition};

/// The first generation of a group whose members keep their ids from before this term: greater than those of the terms before it, if none of them made 4,096.
fn first_generation(led_since: Option<(u64, LogIndex, Term)>) -> i32 {
    let term = led_since.map_or(0, |(_, _, term)| term.0 % 500_000);
    i32::try_from(term * 4_096 + 1).unwrap_or(1)
}

/// Whether a member joins without having given up its partitions (KIP-429).
fn reads_on(request: &JoinGroup) -> bool {
    let mut said = request.protocols.iter().filter_map(|(_, metadata)| consumer_protocol::subscription(metadata));
    &*request.protocol_type == consumer_protocol::PROTOCOL_TYPE && said.any(|said| !said.owned.is_empty())
}

impl Groups {
    /// A term begins: members of the one before do not know it yet.
    pub fn begin(&mut self, machine: &Machine, now: Now) {
        let (applied, term) = machine.applied().unwrap_or_default();
        self.shared.led_since = Some((now.mono_ms, applied, term));
    }

    /// Whether members may be on their way back that the group had under another leader: this one leads for less than `within_ms`, and before
    /// that somebody committed for the group.
    pub(in crate::leader) fn awaits_return(
        &mut self,
        machine: &Machine,
        now: Now,
        id: &Arc<str>,
        within_ms: u64,
    ) -> bool {
        let Some((since_ms, applied, _)) = self.shared.led_since else { return false };
        if now.mono_ms.saturating_sub(since_ms) >= within_ms {
            return false;
        }
        let Some(group) = machine.group_offsets().group(id) else { return false };
        // Once in a term: what is committed in it hides what was before.
        let looked = || group.offsets.values().any(|offset| offset.index <= applied);
        *self.shared.of_before.entry(Arc::clone(id)).or_insert_with(looked)
    }

    /// Somebody who is no member sets or deletes offsets of a group: what its former members commit does not count any more.
    pub(in crate::leader) fn is_reset(&mut self, machine: &Machine, now: Now, id: &Arc<str>) {
        if self.awaits_return(machine, now, id, limits::GROUP_MEMBERS_RETURN_MS) {
            self.shared.of_before.insert(Arc::clone(id), false);
        }
    }

    /// Whether the group has that member, or has shared out partitions in this term. One of the newer protocol has its own way.
    pub(in crate::leader) fn has_moved_on(&self, id: &str, member_id: &str) -> bool {
        let moved_on = |group: &Group| group.generation > 0 || group.members.contains_key(member_id);
        self.consumers.contains_key(id) || self.table.get(id).is_some_and(moved_on)
    }

    /// A member of before is told to join again: it counts as one until then, for as long as it sends heartbeats.
    pub(in crate::leader) fn await_member(&mut self, now: Now, member: &MemberRef) {
        let key = (Arc::clone(&member.group), Arc::clone(&member.member_id));
        let returning = &mut self.shared.returning;
        if returning.len() < limits::GROUP_MEMBERS_ASKED_MAX || returning.contains_key(&key) {
            returning.insert(key, now.mono_ms + limits::GROUP_MEMBERS_RETURN_MS);
        }
    }

    /// Whether that member is waited for.
    pub(in crate::leader) fn is_awaited(&self, now: Now, member: &MemberRef) -> bool {
        let key = (Arc::clone(&member.group), Arc::clone(&member.member_id));
        self.shared.returning.get(&key).is_some_and(|until_ms| now.mono_ms < *until_ms)
            && self.shared.of_before.get(&member.group) != Some(&false)
    }

    /// A member of before joins: it may have the id that it had, as if that had just been given out (KIP-394). Not one that would
    /// go on from where it stands: only a 25 makes it give up its partitions.
    pub(in crate::leader) fn expect(&mut self, now: Now, request: &JoinGroup) {
        let (id, member_id) = (&request.member.group, &request.member.member_id);
        if self.admit(now, request).is_err() || self.open(now, id).is_err() {
            return;
        }
        self.shared.returning.remove(&(Arc::clone(id), Arc::clone(member_id)));
        self.with(now, id, &mut Vec::new(), |group, cx| {
            if !group.is_pending(member_id) && !reads_on(request) {
                join::give_out(group, member_id, request, cx);
                // What it says of a generation of another leader must not be taken for one of this.
                group.generation_min = first_generation(cx.shared.led_since);
            }
        });
    }

    /// Whether a member of this term may be reading one of these partitions. Of a classic group any may, from its first generation on.
    pub(in crate::leader) fn has_given_out(
        &self,
        id: &str,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> bool {
        match self.consumers.get(id) {
            Some(group) => partitions.any(|of| group.owners.contains_key(&of)),
            None => self.table.get(id).is_some_and(|group| group.generation > 0),
        }
    }

    /// Puts a member of a consumer group out if it has a partition on its own word alone, and this commit would do harm were it a
    /// zombie's: one in a transaction, whose records another may have written already, or one that takes back what another committed.
    pub(in crate::leader) fn doubt(
        &mut self,
        turn: &mut Turn<'_>,
        member: &MemberRef,
        offsets: &[OffsetWrite],
        transactional: bool,
    ) {
        let found = self.consumers.get(&member.group).and_then(|group| group.members.get(&member.member_id));
        let (Some(found), Some((since_ms, first, _))) = (found, self.shared.led_since) else { return };
        // Later on, what was committed in this term is the member's own, and it may go back behind that.
        let young = turn.now.mono_ms.saturating_sub(since_ms) < limits::GROUP_MEMBERS_RETURN_MS;
        let takes_back = |write: &OffsetWrite| {
            let before = turn.machine.group_offsets().get(&member.group, write.of);
            before.is_some_and(|before| write.offset < before.offset && (young || before.index <= first))
        };
        let mut claimed = offsets.iter().filter(|write| found.has_since(&write.of).is_some_and(|since| since < 0));
        if !claimed.any(|write| transactional || takes_back(write)) {
            return;
        }
        // Asked for what it reads, it would be taken in again.
        if self.shared.asked.len() < limits::GROUP_MEMBERS_ASKED_MAX {
            self.shared.asked.insert(Arc::clone(&member.member_id));
        }
        self.evict(turn.machine, turn.now, &member.group, std::slice::from_ref(&member.member_id), &mut turn.out);
    }
}
