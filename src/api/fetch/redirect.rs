//! Chooses the follower from which a consumer should read a topic (KIP-392): one in its rack, or the one to which
//! `spread` moves its connection.
//!
//! As in Kafka, it is always one that Metadata lists for the topic. The Java client does not follow a redirect to any
//! other node, and would ask the leader again without end.

use std::time::Instant;

use kafka_protocol::messages::BrokerId;

use super::spread;
use crate::api::Call;
use crate::api::connection::reading::State;
use crate::api::connection::reading::redirects::{REDIRECT_HOLDS_FOR, Return};
use crate::api::view::{id, preferred_replica};
use crate::config::log_throttle::LogThrottle;
use crate::egress::MoveReason;
use crate::leader::request::habits::NEEDS_A_NEW_EPOCH;
use crate::log::{LogStatus, Member};
use crate::read::sessions::{Named, Wanted};
use crate::state::topics::Topic;
use crate::types::Offset;

/// The followers that a consumer may be sent to.
#[derive(Clone, Copy, Hash)]
pub(super) struct Redirect {
    most_caught_up: BrokerId,
    /// The one that topics list first, and how many replicas precede it.
    first: BrokerId,
    rank: usize,
    /// All partitions go there, or none.
    is_move: bool,
}

impl Redirect {
    /// Decides on a fetch that the leader of `epoch` serves. Returns None if the consumer reads everything here.
    pub fn choose(
        call: &Call<'_>,
        (epoch, rack): (i32, Option<&str>),
        fetched: &[(Named, Wanted)],
        now: Instant,
    ) -> Option<Self> {
        let (cluster, mut state) = (&call.api.cluster, call.api.reading.state());
        call.api.reading.node.clients.note_rack(&mut state.redirects, rack);
        if let Some(how) = state.redirects.check(epoch, fetched, now) {
            returned(call, &mut state, how, now);
        }
        let target = state.target.take().filter(|target| target.epoch == epoch && now < target.until);
        if target.is_some() && (rack.is_some() || !spread::may_move(call, &state) || call.api.lockstep.is_shown()) {
            state.limit_to(1, now);
        }
        if (rack.is_none() && target.is_none()) || call.api.reading.node.clients.stays(&state.redirects, now) {
            return None;
        }
        let (status, fresh) = (cluster.status(), cluster.fresh_followers());
        if let Some(rack) = rack {
            return Self::to_rack(rack, status, &fresh);
        }
        let node = target.map(|target| target.node).filter(|node| fresh.contains(node))?;
        let rank = spread::rank(&status, node).filter(|rank| state.may_use(*rank))?;
        state.target = target;
        Some(Self { most_caught_up: id(node), first: id(node), rank, is_move: true })
    }

    fn to_rack(rack: &str, mut status: LogStatus, fresh: &[u64]) -> Option<Self> {
        let is_near = |member: &&Member| member.rack.as_deref() == Some(rack) && fresh.contains(&member.node_id);
        let ranked = status.ranked_voters(status.leader);
        let rank = ranked.iter().position(is_near)?;
        let first = id(ranked[rank].node_id);
        status.members.iter_mut().for_each(|member| member.in_sync = fresh.contains(&member.node_id));
        Some(Self { most_caught_up: preferred_replica(&status, rack)?, first, rank, is_move: false })
    }

    /// Returns the follower for a topic, unless it lists none of them.
    pub fn of(self, topic: &Topic) -> Option<BrokerId> {
        match topic.replication_factor() {
            None => Some(self.most_caught_up),
            Some(factor) => (self.rank < factor).then_some(self.first),
        }
    }

    /// Returns whether it still holds once the fetch's topics are known. A move ends if any does not list its node.
    pub fn holds(self, call: &Call<'_>) -> bool {
        let mut state = call.api.reading.state();
        let holds = !self.is_move || state.may_use(self.rank);
        state.target.take_if(|_| !holds);
        holds
    }

    /// Records the partitions of a response that names followers.
    pub fn record(self, call: &Call<'_>, epoch: i32, partitions: impl Iterator<Item = Redirected>, now: Instant) {
        let mut state = call.api.reading.state();
        for Redirected { named, to, from, has_records } in partitions {
            state.redirects.add(named, from, has_records, now);
            if call.caller.has(NEEDS_A_NEW_EPOCH) {
                call.api.reading.node.needs_new_epoch.lock().insert(to.0.unsigned_abs().into(), epoch);
            }
            if state.redirects.set_away(true) {
                let reason = if self.is_move { MoveReason::NetworkFull } else { MoveReason::Rack };
                call.api.log.egress().count_move(reason);
                let (client_id, host) = (&*call.caller.client_id, &*call.caller.host);
                tracing::debug!(client_id, host, node = to.0, reason = reason.label(), "a reader is redirected");
                // Partitions that the client has paused, or is assigned later, follow the others.
                state.target.iter_mut().for_each(|target| target.until = now + REDIRECT_HOLDS_FOR);
            }
        }
    }
}

/// One partition of a response that names a follower.
pub(super) struct Redirected {
    pub named: Named,
    pub to: BrokerId,
    pub from: Offset,
    pub has_records: bool,
}

/// Handles a client that has come back from its follower.
fn returned(call: &Call<'_>, state: &mut State, how: Return, now: Instant) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    call.api.reading.node.clients.returned(&state.redirects, how, now);
    state.target = None;
    if state.redirects.set_away(false) && matches!(how, Return::WithoutProgress | Return::Doubtful) {
        call.api.log.egress().count_move(MoveReason::NoProgress);
        if let Some(left_out) = THROTTLE.allow() {
            let (client_id, host) = (&*call.caller.client_id, &*call.caller.host);
            tracing::info!(
                client_id,
                host,
                left_out,
                "a reader got nothing from its follower, and stays on the leader"
            );
        }
    }
}
