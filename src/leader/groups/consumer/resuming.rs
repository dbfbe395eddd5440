//! Members that had another leader go on under this one.
//!
//! Members are soft state, so a new leader knows none. But a client can tell it all that it must know: its epoch, its subscription, and what it
//! reads. Those that lost their coordinator by a heartbeat do so with the next one (Java's `HeartbeatState.reset`, librdkafka's
//! `SEND_FULL_REQUEST`); others are told NOT_COORDINATOR once, which makes them. Whoever does is taken in with that, and reads on. So a change
//! of leader is no rebalance.
//!
//! Until all have had the time for it nothing is shared out: what nobody has asked for may still be read. Where two say that they read a
//! partition, one was put out by the last leader and did not hear of it: the one with the older epoch. What this leader gave to somebody is
//! no longer anybody else's. One that was put out and is not found out so is kept from doing harm by [`Groups::doubt`].

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ConsumerGroup;
use super::heartbeat::{ConsumerGroupHeartbeat, put_out};
use super::member::{Held, Member};
use crate::config::limits::{GROUP_MEMBERS_ASKED_MAX, GROUP_MEMBERS_HEARD_MS, GROUP_MEMBERS_RETURN_MS};
use crate::leader::groups::{Context, Groups};
use crate::leader::request::Caller;
use crate::state::Machine;
use crate::types::{Now, Refusal, TopicPartition};

/// Beyond a heartbeat's interval, until it is here.
const MARGIN_MS: u64 = 1_000;

impl Groups {
    /// Takes a member in that this leader does not know, if it had another one and says everything.
    ///
    /// # Errors
    /// 16 to have it say everything.
    pub(super) fn resume(
        &mut self,
        machine: &Machine,
        now: Now,
        caller: &Caller,
        request: &ConsumerGroupHeartbeat,
        out: &mut Vec<crate::leader::Action>,
    ) -> Result<(), Refusal> {
        let id = &request.group;
        let group = self.consumers.get(id);
        let known = group.is_some_and(|group| {
            let instance_id = request.instance_id.as_ref();
            group.members.contains_key(&request.member_id)
                || instance_id.is_some_and(|instance_id| group.static_members.contains_key(instance_id))
        });
        let shares = group.is_some_and(|group| !group.holds(now));
        // Epochs go on from the greatest that is claimed.
        let claims = (1..i32::MAX / 2).contains(&request.member_epoch);
        if known || !claims || self.table.contains_key(id) {
            return Ok(());
        }
        if !self.awaits_return(machine, now, id, GROUP_MEMBERS_RETURN_MS) {
            return Ok(());
        }
        if request.is_full() {
            self.open_consumer_group(machine, now, id, out)?;
            self.with_consumers(now, id, out, |group, cx| group.take_back(machine, caller, request, cx));
            return Ok(());
        }
        let asked = &mut self.shared.asked;
        if shares || asked.len() >= GROUP_MEMBERS_ASKED_MAX || !asked.insert(Arc::clone(&request.member_id)) {
            return Ok(());
        }
        // Some say it only with their next heartbeat but one.
        let until_ms = now.mono_ms + self.heartbeat_interval_ms() + MARGIN_MS;
        self.open_consumer_group(machine, now, id, out)?;
        // Where nobody comes, it is one of the empty groups.
        self.with_consumers(now, id, out, |group, _| group.holds_until_ms = group.holds_until_ms.max(Some(until_ms)));
        Err(Refusal::NotLeader)
    }

    fn heartbeat_interval_ms(&self) -> u64 {
        u64::try_from(self.settings.group_consumer_heartbeat_interval_ms).unwrap_or(0)
    }

    /// Until when nothing of a group that nobody has joined here is shared out, if it had members elsewhere (monotonic ms).
    pub(super) fn holds_until(&mut self, machine: &Machine, now: Now, id: &Arc<str>) -> Option<u64> {
        let (since_ms, ..) = self.shared.led_since?;
        let within_ms = GROUP_MEMBERS_HEARD_MS.max(self.heartbeat_interval_ms() + MARGIN_MS);
        self.awaits_return(machine, now, id, within_ms).then_some(since_ms + within_ms)
    }
}

impl ConsumerGroup {
    /// Whether nothing is shared out yet.
    pub(super) fn holds(&self, now: Now) -> bool {
        self.holds_until_ms.is_some_and(|until_ms| now.mono_ms < until_ms)
    }

    /// Takes a member in with what it says that it reads. Not if a newer one reads some of that, or one that has it from this leader.
    fn take_back(
        &mut self,
        machine: &Machine,
        caller: &Caller,
        request: &ConsumerGroupHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let (id, epoch) = (&request.member_id, request.member_epoch);
        let owned = request.owned.iter().flatten().filter(|of| machine.topics().partition(**of).is_some());
        let owned: BTreeSet<TopicPartition> = owned.copied().collect();
        let mut others: BTreeSet<Arc<str>> = BTreeSet::new();
        for of in &owned {
            let Some(other) = self.owners.get(of) else { continue };
            // What is only claimed is held since minus the epoch that the claim named.
            let since = self.members.get(other).and_then(|other| other.has_since(of)).unwrap_or(0);
            if since >= 0 || -since >= epoch {
                return;
            }
            others.insert(Arc::clone(other));
        }
        put_out(self, &others.iter().cloned().collect::<Vec<_>>(), cx);
        // They need not say it again.
        cx.shared.asked.extend(others);
        let client = (Arc::clone(&caller.principal), Arc::clone(&caller.client_id));
        cx.shared.clients.came(&self.id, client.clone(), id);
        let member = Member::new(Arc::clone(id), request.instance_id.clone(), client, Arc::clone(&caller.host));
        let member = Member {
            epoch,
            previous_epoch: epoch,
            // Whatever it commits is in time.
            assigned: owned.iter().map(|of| (*of, -epoch)).collect::<Held>(),
            target: owned,
            ..member
        };
        self.insert(machine, member);
        self.assignment_epoch = self.assignment_epoch.max(epoch);
        self.epoch = self.epoch.max(self.assignment_epoch);
        self.weigh();
    }
}
