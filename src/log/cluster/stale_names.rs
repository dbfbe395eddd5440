//! Reaches a member at the address from which it calls, while its name does not lead to it.
//!
//! A copy of the member's directory may call under the same name, so the name always decides. A
//! [detour](crate::log::peers::detours) is taken only if no such member answers under the name, and if the caller
//! passes the checks of an [address change](super::address_change). It ends as soon as the name works.
//!
//! Clients have no detours. So a node also checks its own name, before it lets a drain stop the next node.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::address_change::{LOST_AFTER, check_claim};
use super::membership::{CHECK_EVERY, Membership, MembershipError};
use crate::config::address::Address;
use crate::config::log_throttle::LogThrottle;
use crate::log::entry::Node;
use crate::log::peers::detours::{Detour, OwnName};
use crate::os::Instant;

/// How long a node waits for DNS to have its address. Behind some NATs, it cannot reach its own name at all.
const NAMED_WITHIN: Duration = Duration::from_secs(60);
/// A name must work this often in a row, because each DNS server has a cache of its own.
const LOOKUPS: usize = 5;
/// It is below the timeout of a probe.
const LOOKUPS_WITHIN: Duration = Duration::from_secs(2);

impl Membership {
    /// Returns whether this node's name still leads elsewhere, so that clients could not follow the leadership here.
    pub(in crate::log) async fn awaits_dns(&self) -> bool {
        let (me, members, OwnName { first_asked, works }) = (self.me(), self.peers.named(), &self.peers.own_name);
        let Some(named) = members.get(&me).filter(|_| members.len() > 1) else { return false };
        let name = self.peers.current_addresses(me, named).rpc;
        let has_waited = first_asked.get_or_init(Instant::now).elapsed() > NAMED_WITHIN;
        if works.load(Ordering::Relaxed) || has_waited || as_name(&name).is_none() {
            return false;
        }
        let look_up = async {
            for _ in 0..LOOKUPS {
                self.discover(Some(me), &name).await.ok().filter(|found| self.peers.is_me(found))?;
            }
            Some(())
        };
        let is_found = matches!(tokio::time::timeout(LOOKUPS_WITHIN, look_up).await, Ok(Some(())));
        works.fetch_or(is_found, Ordering::Relaxed);
        !is_found
    }

    /// Checks the members that call from new addresses, and those with a detour. Runs until the runtime stops.
    pub(in crate::log) async fn follow_callers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let members = self.peers.named();
            let callers = self.peers.detours.to_check(|id| id != self.me() && members.contains_key(&id));
            let checks = callers.into_iter().map(|(id, source)| self.check_caller(id, &members[&id], source));
            futures_util::future::join_all(checks).await;
        }
    }

    async fn check_caller(&self, id: u64, named: &Node, source: IpAddr) {
        let (node, detours) = (self.peers.current_addresses(id, named), &self.peers.detours);
        let Some(name) = as_name(&node.rpc) else { return detours.settle(id, source, None) };
        let (address, taken) = (SocketAddr::new(source, name.port).to_string(), detours.of(id, &node.rpc));
        if let Ok(found) = self.discover(Some(id), &node.rpc).await {
            if let Some(taken) = taken {
                tracing::info!(node = id, name = node.rpc, "a member's name leads to it again");
                taken.is_withdrawn.store(taken.process != found.process, Ordering::Relaxed);
            }
            return detours.settle(id, source, None);
        }
        let found = self.discover(Some(id), &address).await;
        let Some(found) = found.ok().filter(|found| check_claim(&node, &node, found).is_ok()) else {
            return detours.forget(id, source);
        };
        if taken.as_ref().is_some_and(|taken| taken.process == found.process) || !self.may_take_detour(id) {
            return;
        }
        match self.check_log(id, &Node { rpc: address.clone(), ..node.clone() }).await {
            Ok(()) => {
                tracing::info!(node = id, name = node.rpc, address, "a member calls from an address that DNS lacks");
                taken.inspect(|taken| taken.is_withdrawn.store(true, Ordering::Relaxed));
                let detour = Detour { name: node.rpc, address, process: found.process, is_withdrawn: false.into() };
                detours.settle(id, source, Some(Arc::new(detour)));
            }
            Err(MembershipError::Busy) => {}
            Err(error) => {
                static THROTTLE: LogThrottle = LogThrottle::new();
                if THROTTLE.allow().is_some() {
                    tracing::warn!(node = id, address, %error, "a caller is not taken for the member that it names");
                }
                detours.forget(id, source);
            }
        }
    }

    /// Returns whether no other process can still be this member. Only the leader recognises an outdated copy, so a
    /// follower waits until the leader has the member in sync.
    fn may_take_detour(&self, id: u64) -> bool {
        if self.metrics(|metrics| metrics.current_leader) == Some(self.me()) {
            return !self.hears(id) || self.transfer.sequencer.fitness.followers.has_left(id);
        }
        !self.peers.heard_within(LOST_AFTER) || self.peers.succession().contains(&id)
    }
}

/// Returns the address, unless its host is an IP address.
fn as_name(address: &str) -> Option<Address> {
    Address::parse(address).ok().filter(|it| it.host.parse::<IpAddr>().is_err())
}
