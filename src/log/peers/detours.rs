//! The addresses from which members call, for the time that their names lead elsewhere.
//!
//! A restarted pod has its old name and a new address, and DNS caches give the old one for half a minute. The pod
//! reaches its peers at once, though. `cluster::stale_names` checks such a caller before its address is used.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::os::Instant;

/// The address at which a member was found instead of its name.
#[derive(Debug)]
pub(in crate::log) struct Detour {
    /// The member's advertised address, which this stands in for.
    pub name: String,
    pub address: String,
    /// The process that answered there.
    pub process: [u8; 16],
    pub is_withdrawn: AtomicBool,
}

/// Whether this node's own name has led to it yet.
#[derive(Debug, Default)]
pub(in crate::log) struct OwnName {
    pub first_asked: OnceLock<Instant>,
    pub works: AtomicBool,
}

#[derive(Debug)]
struct Caller {
    source: IpAddr,
    is_checked: bool,
    detour: Option<Arc<Detour>>,
}

/// What is known of each member's calls.
#[derive(Debug, Default)]
pub(in crate::log) struct Detours(Mutex<BTreeMap<u64, Caller>>);

impl Detours {
    pub fn note_call(&self, id: u64, source: IpAddr) {
        let mut callers = self.0.lock();
        let caller = callers.entry(id).or_insert(Caller { source, is_checked: false, detour: None });
        caller.is_checked &= std::mem::replace(&mut caller.source, source) == source;
    }

    /// Has a member checked again, because a connection to it has failed.
    pub fn note_unreached(&self, id: u64) {
        self.0.lock().entry(id).and_modify(|caller| caller.is_checked = false);
    }

    /// Returns the members that call from a new address, were not reached or have a detour, each with the address of
    /// its last call. Forgets those that are no members.
    pub fn to_check(&self, is_member: impl Fn(u64) -> bool) -> Vec<(u64, IpAddr)> {
        let mut callers = self.0.lock();
        callers.retain(|id, _| is_member(*id));
        let due = callers.iter().filter(|(_, caller)| !caller.is_checked || caller.detour.is_some());
        due.map(|(id, caller)| (*id, caller.source)).collect()
    }

    /// Ends the check of a call from `source`, with the detour to take from now on.
    pub fn settle(&self, id: u64, source: IpAddr, detour: Option<Arc<Detour>>) {
        if let Some(caller) = self.0.lock().get_mut(&id) {
            (caller.is_checked, caller.detour) = (caller.source == source, detour);
        }
    }

    /// Forgets a member that answers nowhere, so that its next call is checked.
    pub fn forget(&self, id: u64, source: IpAddr) {
        self.0.lock().retain(|known, caller| (*known, caller.source) != (id, source));
    }

    /// Returns the detour for a member that advertises `name`.
    pub fn of(&self, id: u64, name: &str) -> Option<Arc<Detour>> {
        self.0.lock().get(&id)?.detour.clone().filter(|detour| detour.name == name)
    }
}

impl Detour {
    /// Returns whether the connections that took this detour must end, because the member is another process.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }
}
