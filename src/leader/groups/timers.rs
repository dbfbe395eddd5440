//! The timers of groups and members. Each key has one deadline, and setting it again replaces it, so retries add none.
//!
//! There are at most three timers per group, two per member and one per pending member id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Groups;

/// The most expired members that are kept until the sequencer logs them.
const EXPIRED_MAX: usize = 10_000;

/// The longest default interval between heartbeats, that of the consumer protocol.
const EXTENSION_MS: u64 = 5_000;

/// The key of a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::leader) enum Timer {
    /// The join phase of a group: its initial delay or its rebalance timeout.
    Join(Arc<str>),
    /// Members of a group that have not sent SyncGroup yet.
    Sync(Arc<str>),
    /// The session of a member (group, member id), or the lifetime of a pending member id.
    Session(Arc<str>, Arc<str>),
    /// The rebalance timeout of a member of a consumer group. It must revoke its partitions or, if it uses the classic
    /// protocol, send JoinGroup and SyncGroup.
    Rebalance(Arc<str>, Arc<str>),
    /// The next attempt to write a group whose entry was discarded.
    Write(Arc<str>),
}

impl Timer {
    /// Returns why a member that this timer removes has expired.
    pub(super) fn cause(&self) -> &'static str {
        match self {
            Self::Session(..) => "no heartbeat within the session timeout",
            Self::Join(_) => "no JoinGroup within the rebalance timeout",
            Self::Sync(_) => "no SyncGroup within the rebalance timeout",
            Self::Rebalance(..) | Self::Write(_) => "did not finish a rebalance within the rebalance timeout",
        }
    }
}

/// A member that a timer removed from its group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ExpiredMember {
    pub group: Arc<str>,
    pub member_id: Arc<str>,
    pub cause: &'static str,
}

impl Groups {
    /// Takes the members that expired since the last call.
    pub(in crate::leader) fn take_expired_members(&mut self) -> Vec<ExpiredMember> {
        std::mem::take(&mut self.shared.timers.expired)
    }
}

impl super::Groups {
    /// Keeps a member's session from ending while its request waits in the broker.
    pub(in crate::leader) fn extend_session(&mut self, now_ms: u64, group: &Arc<str>, member_id: &Arc<str>) {
        let (timers, timer) = (&mut self.shared.timers, Timer::Session(group.clone(), member_id.clone()));
        if timers.due.get(&timer).is_some_and(|due_ms| *due_ms < now_ms + EXTENSION_MS) {
            timers.set(timer, now_ms + EXTENSION_MS);
        }
    }
}

/// All deadlines, monotonic milliseconds.
#[derive(Debug, Default)]
pub(in crate::leader) struct Timers {
    by_time: BTreeSet<(u64, Timer)>,
    due: BTreeMap<Timer, u64>,
    expired: Vec<ExpiredMember>,
}

impl Timers {
    /// Keeps the (group, member id) of the members that a timer removed, for the server log.
    pub(super) fn note_expired(&mut self, members: &[(Arc<str>, Arc<str>)], cause: &'static str) {
        for (group, member_id) in members.iter().take(EXPIRED_MAX - self.expired.len()).cloned() {
            self.expired.push(ExpiredMember { group, member_id, cause });
        }
    }

    /// Sets the deadline, replacing an earlier one.
    pub(in crate::leader) fn set(&mut self, timer: Timer, due_ms: u64) {
        if let Some(old) = self.due.insert(timer.clone(), due_ms) {
            self.by_time.remove(&(old, timer.clone()));
        }
        self.by_time.insert((due_ms, timer));
    }

    /// Forgets the deadline.
    pub(in crate::leader) fn cancel(&mut self, timer: Timer) {
        if let Some(due) = self.due.remove(&timer) {
            self.by_time.remove(&(due, timer));
        }
    }

    /// Returns whether the timer is set.
    pub(in crate::leader) fn is_set(&self, timer: &Timer) -> bool {
        self.due.contains_key(timer)
    }

    /// Returns the earliest deadline.
    pub(in crate::leader) fn next_ms(&self) -> Option<u64> {
        self.by_time.first().map(|(due, _)| *due)
    }

    /// Removes and returns the earliest timer that is due.
    pub(in crate::leader) fn pop_due(&mut self, now_ms: u64) -> Option<Timer> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.by_time.pop_first()?;
        self.due.remove(&timer);
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rescheduled_group_timer_fires_once_at_its_new_deadline() {
        let mut timers = Timers::default();
        let key = || Timer::Session("g".into(), "m".into());
        timers.set(key(), 10);
        timers.set(key(), 30);
        timers.set(Timer::Join("g".into()), 20);
        assert_eq!(timers.next_ms(), Some(20));
        assert_eq!(timers.pop_due(25), Some(Timer::Join("g".into())));
        assert_eq!(timers.pop_due(25), None);
        assert_eq!(timers.pop_due(30), Some(key()));
        assert_eq!(timers.next_ms(), None);
        timers.set(key(), 5);
        timers.cancel(key());
        assert_eq!(timers.pop_due(100), None);
    }
}
