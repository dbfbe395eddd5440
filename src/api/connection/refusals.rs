//! Notices that a client keeps sending the leader's requests to this follower.
//!
//! Such a client has reached this node under the leader's name, as after a restart of all pods with a stale DNS cache.
//! Every response names the leader again, so the client sees no reason to open a new connection, and never resolves the
//! name again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::log::fitness::releases::UNSERVED_MAX;
use crate::types::Term;

/// A client needs this many refusals at least. A pipeline, or a retry before its metadata arrives, explains two.
const REFUSALS_MIN: u32 = 3;
/// After such a pause, a refusal has nothing to do with the one before. franz-go pauses for 5 s.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The refusals of one API in one term, without a served request between them.
#[derive(Clone, Copy, Debug)]
struct Series {
    key: ApiKey,
    term: Term,
    began: Instant,
    last: Instant,
    count: u32,
}

/// One connection's refusals. They are kept by API, because a follower does serve Metadata and some fetches.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Refusals(Arc<Mutex<Vec<Series>>>);

impl Refusals {
    /// Notes that a request was refused, because this node is not the leader of `term`.
    pub fn note_refused(&self, key: ApiKey, term: Term, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|series| series.is_live(term, now));
        match all.iter_mut().find(|series| series.key == key) {
            Some(series) => (series.last, series.count) = (now, series.count.saturating_add(1)),
            None => all.push(Series { key, term, began: now, last: now, count: 1 }),
        }
    }

    pub fn note_served(&self, key: ApiKey) {
        self.0.lock().retain(|series| series.key != key);
    }

    /// Returns whether the requests of this API have been refused for too long.
    pub fn is_stuck(&self, key: ApiKey, term: Term, now: Instant) -> bool {
        let is_long = |it: &Series| it.count >= REFUSALS_MIN && it.last.duration_since(it.began) >= UNSERVED_MAX;
        self.0.lock().iter().any(|series| series.key == key && series.is_live(term, now) && is_long(series))
    }
}

impl Series {
    fn is_live(&self, term: Term, now: Instant) -> bool {
        self.term == term && now.duration_since(self.last) < PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays requests as (seconds, API, term), where term 0 is a served one. Returns whether the last one is stuck.
    fn is_stuck_after(requests: &[(u64, ApiKey, u64)]) -> bool {
        let (refusals, start, mut is_stuck) = (Refusals::default(), Instant::now(), false);
        for &(seconds, key, term) in requests {
            let now = start + Duration::from_secs(seconds);
            match term {
                0 => refusals.note_served(key),
                _ => refusals.note_refused(key, Term(term), now),
            }
            is_stuck = refusals.is_stuck(key, Term(term), now);
        }
        is_stuck
    }

    #[test]
    fn a_client_is_stuck_after_seconds_of_refusals_of_one_api_in_one_term() {
        use ApiKey::{Fetch, Metadata, Produce};
        assert!(is_stuck_after(&[(0, Produce, 2), (1, Metadata, 0), (2, Produce, 2), (2, Fetch, 0), (3, Produce, 2)]));
        assert!(is_stuck_after(&[(0, Fetch, 2), (5, Fetch, 2), (10, Fetch, 2)]));
        assert!(!is_stuck_after(&[(0, Produce, 2); 100]), "a pipeline at a leader change");
        assert!(!is_stuck_after(&[(0, Produce, 2), (5, Produce, 2)]), "one retry");
        assert!(!is_stuck_after(&[(0, Fetch, 2), (2, Fetch, 2), (2, Fetch, 0), (4, Fetch, 2)]), "a rack's reader");
        assert!(!is_stuck_after(&[(0, Produce, 2), (2, Produce, 3), (4, Produce, 4)]), "three leader changes");
        assert!(!is_stuck_after(&[(0, Fetch, 2), (30, Fetch, 2), (60, Fetch, 2)]), "a monitor that asks every node");
    }
}
