//! Decides when a follower sends a moved consumer back to the leader.
//!
//! A quiet consumer is better off there: it sees commits sooner, and a follower that fails silently would cost it a
//! timeout of up to a minute.

use std::time::{Duration, Instant};

use crate::egress::MoveReason;
use crate::types::{Offset, TopicPartition};

const LIGHT_FOR: Duration = Duration::from_secs(60);
/// A fresh follower reaches any offset that the leader has shown within this time.
const PAST_END_FOR: Duration = Duration::from_secs(2);
/// A connection that is sent back is refused for this long, because a fetch may lack some of its partitions.
const REFUSED_FOR: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(in crate::api) struct Visit {
    /// When it last fetched, unless it was sent back then.
    served_at: Option<Instant>,
    heavy_at: Option<Instant>,
    /// The last position that this follower had not reached, and when the consumer first asked for it.
    past_end: Option<((TopicPartition, Offset), Instant)>,
    refused: Option<(MoveReason, Instant)>,
}

impl Visit {
    /// Returns why a fetch of a moved consumer is to be refused, if it is.
    pub fn reason_to_end(&mut self, now: Instant) -> Option<MoveReason> {
        if !self.is_active(now) {
            (self.heavy_at, self.past_end) = (Some(now), None);
        }
        if self.heavy_at.is_some_and(|at| at + LIGHT_FOR <= now) {
            self.refused = Some((MoveReason::Light, now + REFUSED_FOR));
        }
        self.refused.filter(|(_, until)| now < *until).map(|(reason, _)| reason)
    }

    /// Returns whether this follower has served the connection lately.
    pub fn is_active(&self, now: Instant) -> bool {
        self.served_at.is_some_and(|at| now < at + LIGHT_FOR)
    }

    /// Records a fetch that was served, with a position of it that this follower has not reached.
    pub fn served(&mut self, past_end: Option<(TopicPartition, Offset)>, now: Instant) {
        self.served_at = Some(now);
        let Some(position) = past_end else { return };
        let since = self.past_end.filter(|(last, _)| *last == position).map_or(now, |(_, since)| since);
        self.past_end = Some((position, since));
        if since + PAST_END_FOR <= now {
            self.refused = Some((MoveReason::PastEnd, now + REFUSED_FOR));
        }
    }

    pub fn note_heavy(&mut self, now: Instant) {
        self.heavy_at = Some(now);
    }

    /// Records a refusal. Returns whether it ends a stay.
    pub fn end(&mut self, now: Instant) -> bool {
        let was_active = self.is_active(now);
        self.served_at = None;
        was_active
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TopicId;

    /// Fetches once a second, and returns the first refusals.
    fn refusals(heavy_seconds: u64, past_end: fn(u64) -> Option<i64>) -> Vec<(u64, MoveReason)> {
        let (mut visit, start) = (Visit::default(), Instant::now());
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let fetch = |second| {
            let now = start + Duration::from_secs(second);
            if second <= heavy_seconds {
                visit.note_heavy(now);
            }
            let reason = visit.reason_to_end(now);
            match reason {
                Some(_) => _ = visit.end(now),
                None => visit.served(past_end(second).map(|offset| (partition, Offset(offset))), now),
            }
            reason.map(|reason| (second, reason))
        };
        (0..200).filter_map(fetch).collect()
    }

    #[test]
    fn a_connection_is_sent_back_after_a_light_minute_and_may_come_again() {
        assert_eq!(refusals(100, |_| None), [160, 161, 162].map(|second| (second, MoveReason::Light)));
    }

    #[test]
    fn only_an_offset_that_stays_past_the_end_sends_a_connection_back() {
        assert_eq!(refusals(200, |second| Some(second as i64)), []);
        assert_eq!(refusals(200, |second| second.is_multiple_of(2).then_some(9))[0], (3, MoveReason::PastEnd));
    }
}
