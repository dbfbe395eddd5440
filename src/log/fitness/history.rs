//! What a node remembers of how the voters have followed and led. It is pure: the caller gives the time.
//!
//! Every node keeps a history from the leader's heartbeats, so it outlasts both a leader change and the restart of the
//! voter that it is about.

use std::collections::BTreeMap;

/// How long a new leader may take to hear all voters.
const HEARD_WITHIN_MS: u64 = 2_000;
/// A voter that has led for this long is no longer blamed for its earlier failures.
const PROVEN_MS: u64 = 3_600_000;

/// One voter's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Past {
    /// The time since it was last out of sync, or failed as the leader. `u64::MAX` if it never did.
    pub in_sync_ms: u64,
    /// The time since it last led. `u64::MAX` if it never did.
    pub led_ago_ms: u64,
    /// How often in a row it has lost the leadership without a transfer.
    pub failures: u32,
}

impl Default for Past {
    fn default() -> Self {
        Self { in_sync_ms: u64::MAX, led_ago_ms: u64::MAX, failures: 0 }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    out_of_sync_at_ms: Option<u64>,
    led_at_ms: Option<u64>,
    failures: u32,
}

#[derive(Clone, Copy, Debug)]
struct Tenure {
    leader: u64,
    /// Its newest term.
    term: u64,
    began_ms: u64,
    term_began_ms: u64,
}

/// The voters' pasts.
#[derive(Debug, Default)]
pub(in crate::log) struct History {
    tenure: Option<Tenure>,
    /// The newest term whose leader has transferred its leadership.
    transferred_term: u64,
    voters: BTreeMap<u64, Record>,
}

impl History {
    pub fn note_transfer(&mut self, term: u64) {
        self.transferred_term = self.transferred_term.max(term);
    }

    /// Notes the leader of `term`, the voters, and which of them that leader has in sync.
    pub fn note(&mut self, now_ms: u64, (leader, term): (u64, u64), voters: &[u64], in_sync: &[u64]) {
        let new = Tenure { leader, term, began_ms: now_ms, term_began_ms: now_ms };
        let tenure = match self.tenure {
            Some(last) if last.term > term => return,
            Some(last) if last.term == term => last,
            Some(last) if last.leader == leader => Tenure { began_ms: last.began_ms, ..new },
            Some(last) => {
                self.end(last, now_ms);
                new
            }
            None => new,
        };
        self.tenure = Some(tenure);
        self.voters.retain(|id, _| voters.contains(id));
        if now_ms.saturating_sub(tenure.term_began_ms) >= HEARD_WITHIN_MS {
            for id in voters.iter().filter(|id| !in_sync.contains(id)) {
                self.voters.entry(*id).or_default().out_of_sync_at_ms = Some(now_ms);
            }
        }
    }

    fn end(&mut self, tenure: Tenure, now_ms: u64) {
        let record = self.voters.entry(tenure.leader).or_default();
        record.led_at_ms = Some(now_ms);
        if now_ms.saturating_sub(tenure.began_ms) >= PROVEN_MS {
            record.failures = 0;
        }
        if self.transferred_term < tenure.term {
            (record.failures, record.out_of_sync_at_ms) = (record.failures.saturating_add(1), Some(now_ms));
        }
    }

    /// Returns the last leader that was noted.
    pub fn leader(&self) -> Option<u64> {
        self.tenure.map(|tenure| tenure.leader)
    }

    pub fn past(&self, now_ms: u64, id: u64) -> Past {
        let Record { out_of_sync_at_ms, led_at_ms, failures } = self.voters.get(&id).copied().unwrap_or_default();
        let since = |at_ms: Option<u64>| at_ms.map_or(u64::MAX, |at_ms| now_ms.saturating_sub(at_ms));
        Past { in_sync_ms: since(out_of_sync_at_ms), led_ago_ms: since(led_at_ms), failures }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[u64] = &[1, 2, 3];

    #[test]
    fn a_voter_is_out_of_sync_only_once_a_new_leader_could_have_heard_it() {
        let mut history = History::default();
        history.note(0, (1, 1), ALL, &[1]);
        history.note(1_900, (1, 1), ALL, &[1, 2]);
        assert_eq!([2, 3].map(|id| history.past(9_000, id)), [Past::default(); 2]);
        history.note(2_000, (1, 1), ALL, &[1, 2]);
        history.note(3_000, (1, 1), ALL, ALL);
        assert_eq!([2, 3].map(|id| history.past(9_000, id).in_sync_ms), [u64::MAX, 7_000]);
        history.note(9_000, (1, 1), &[1, 2], &[1, 2]);
        assert_eq!(history.past(9_000, 3), Past::default(), "it was removed");
    }

    #[test]
    fn a_leader_fails_unless_it_transfers_its_leadership_or_is_elected_again() {
        let mut history = History::default();
        history.note(0, (1, 1), ALL, ALL);
        history.note(1_000, (1, 2), ALL, ALL);
        history.note_transfer(2);
        history.note(2_000, (2, 3), ALL, ALL);
        assert_eq!(history.past(3_000, 1), Past { led_ago_ms: 1_000, ..Past::default() });
        history.note(3_000, (1, 4), ALL, ALL);
        history.note(3_500, (2, 3), ALL, ALL);
        assert_eq!(history.past(4_000, 2), Past { in_sync_ms: 1_000, led_ago_ms: 1_000, failures: 1 });
        assert_eq!(history.past(4_000, 1).failures, 0, "a deposed leader was heard late");
    }

    #[test]
    fn failures_add_up_until_a_voter_has_led_for_an_hour() {
        let (mut history, mut now_ms, mut term) = (History::default(), 0, 0);
        let failures = [10, 10, 10, PROVEN_MS, 10].map(|led_ms| {
            history.note(now_ms, (1, term + 1), ALL, ALL);
            history.note(now_ms + led_ms, (2, term + 2), ALL, ALL);
            (now_ms, term) = (now_ms + led_ms + 2 * PROVEN_MS, term + 2);
            history.past(now_ms, 1).failures
        });
        assert_eq!(failures, [1, 2, 3, 1, 2]);
    }
}
