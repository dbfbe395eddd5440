//! When a node closes the connections of all its clients, because it can neither serve them nor name a node that can.
//!
//! librdkafka and Java ask only the nodes that they are connected to. So a node that keeps answering "no leader" keeps
//! its clients from a leader that the other nodes have elected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

/// How long a node may be unable to serve a client before it sends the client away. It outlasts an election.
pub(crate) const UNSERVED_MAX: Duration = Duration::from_millis(2_500);

/// Tells the listeners when to close their connections.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    lacks_leader: AtomicBool,
    wakes: watch::Sender<()>,
}

impl Releases {
    /// Returns whether this node has had no leader for longer than an election takes.
    pub fn lacks_leader(&self) -> bool {
        self.lacks_leader.load(Ordering::Relaxed)
    }

    /// Has the connections closed when this becomes true.
    pub(in crate::log) fn set_lacks_leader(&self, is_so: bool) {
        match (self.lacks_leader.swap(is_so, Ordering::Relaxed), is_so) {
            (false, true) => {
                tracing::warn!("this node sends its clients away: it reaches no leader and no majority of the voters");
                self.wakes.send_replace(());
            }
            (true, false) => tracing::info!("this node has a leader again, and takes clients"),
            _ => {}
        }
    }

    /// Has the connections closed once.
    pub(super) fn release_for_stalled_disk(&self) {
        tracing::warn!("closing the clients' connections: the disk stalls");
        self.wakes.send_replace(());
    }

    /// Returns a receiver that wakes when the connections are to be closed.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.wakes.subscribe()
    }
}

/// Measures for how long a node has had no leader. It is pure: the caller checks at intervals.
#[derive(Debug)]
pub(in crate::log) struct Leaderless {
    /// How much longer the node waits.
    left: Duration,
}

impl Leaderless {
    /// How long a node waits after its start, because the other nodes may be starting too.
    const AT_START: Duration = Duration::from_secs(5);

    pub fn at_start(election_timeout: Duration) -> Self {
        Self { left: Self::AT_START.max(4 * election_timeout) }
    }

    /// Notes that the node has heard a leader, or a majority, within the election timeout.
    pub fn note_led(&mut self, election_timeout: Duration) {
        self.left = UNSERVED_MAX.saturating_sub(election_timeout).max(2 * election_timeout);
    }

    /// Notes a check that has found no leader, `passed` after the last one. Of a pause of the process, it counts only
    /// `interval` twice, because the node could not listen meanwhile.
    pub fn note_unled(&mut self, passed: Duration, interval: Duration) {
        self.left = self.left.saturating_sub(passed.min(2 * interval));
    }

    pub fn is_over(&self) -> bool {
        self.left.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(200);

    fn checks_until_over(mut leaderless: Leaderless, passed: Duration) -> usize {
        let check = |_: &usize| {
            leaderless.note_unled(passed, INTERVAL);
            leaderless.is_over()
        };
        (1..).find(check).unwrap()
    }

    fn led(election_timeout_ms: u64) -> Leaderless {
        let mut leaderless = Leaderless::at_start(Duration::ZERO);
        leaderless.note_led(Duration::from_millis(election_timeout_ms));
        leaderless
    }

    #[test]
    fn a_node_keeps_its_clients_for_longer_than_an_election_takes() {
        assert_eq!(checks_until_over(led(800), INTERVAL), 9);
        assert_eq!(checks_until_over(led(5_000), INTERVAL), 50, "elections begin later");
        assert_eq!(checks_until_over(Leaderless::at_start(Duration::from_millis(800)), INTERVAL), 25);
    }

    #[test]
    fn a_pause_of_the_process_is_no_time_without_a_leader() {
        assert_eq!(checks_until_over(led(800), Duration::from_secs(60)), 5);
    }
}
