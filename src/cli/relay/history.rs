//! Decides where a relay goes on in a log that a failover or a restore may have replaced. It is pure.
//!
//! A promotion begins a new *timeline* at the end of the standby's log. That LSN is the *fork*: whatever the old
//! primary had from there on is lost, and the new one uses those LSNs again.

use super::failure::{Stop, WayOn};
use super::position::{Anchor, Lsn, Position, Timeline};

/// A position has this many timelines. With fewer, the fork of a server that has missed a promotion would be unknown.
const TIMELINES_KEPT: usize = 4;

/// A server's timelines, from the first to the present one.
#[derive(Clone, Debug)]
pub(super) struct History(pub Vec<Timeline>);

impl History {
    /// Reads a history file, whose lines have an earlier timeline, its end and a reason.
    pub fn parse(present: u32, file: &str) -> Self {
        let ended = file.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
        });
        let mut first = Lsn(0);
        let timeline = |(id, end)| Timeline { id, first: std::mem::replace(&mut first, end) };
        Self(ended.chain([(present, Lsn(0))]).map(timeline).collect())
    }

    /// Returns the timelines for a position at `lsn`.
    pub fn leading_to(&self, lsn: Lsn) -> Vec<Timeline> {
        let count = self.0.partition_point(|timeline| timeline.first <= lsn);
        self.0[count.saturating_sub(TIMELINES_KEPT)..count].to_vec()
    }

    /// Returns the fork, if this history has left that of the position before its anchor.
    pub fn fork(&self, position: &Position) -> Option<Lsn> {
        let known = &position.timelines;
        let shared = |(at, timeline)| Some((at, self.0.iter().position(|it| it == timeline)?));
        let (theirs, ours) = known.iter().enumerate().rev().find_map(shared)?;
        let ends = [known.get(theirs + 1), self.0.get(ours + 1)].into_iter().flatten().map(|next| next.first);
        ends.min().filter(|fork| position.anchor.is_beyond(*fork))
    }

    /// Returns where the stream must start, given the slot's confirmed LSN and the end of the log.
    ///
    /// # Errors
    /// If rows may be missing, or if the topics have rows that the database has lost. PostgreSQL would skip ahead
    /// without an error.
    pub fn resume(&self, position: &Position, slot: Lsn, log_end: Lsn) -> Result<Anchor, Stop> {
        let fork = self.fork(position);
        let anchor = fork.map_or(position.anchor, Anchor::at);
        let lsn = anchor.lsn;
        if slot > lsn {
            let why = "it was created again or read by another program, or Katomic has returned to older data";
            return Err(Stop::gap(format!("the slot is at {slot}, past the position {lsn}: {why}"), WayOn::Gap));
        }
        if fork.is_some() && position.last_row.is_some_and(|row| row.is_beyond(lsn)) {
            let evidence =
                format!("the server's timeline parts from the position's at {lsn}, before the last relayed row");
            return Err(other_history(&evidence, WayOn::Fork(lsn)));
        }
        if anchor.is_beyond(log_end) {
            return Err(other_history(
                &format!("the log ends at {log_end}, before the position {lsn}"),
                WayOn::Restored,
            ));
        }
        Ok(anchor)
    }
}

pub(super) fn other_history(evidence: &str, way_on: WayOn) -> Stop {
    let cause = format!(
        "{evidence}: PostgreSQL was restored, or a lagging standby was promoted, so the topics may have rows that the \
         database has lost"
    );
    Stop::gap(cause, way_on)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::fuzz;

    const FILE: &str = "1\t0/A\tno recovery target specified\n\n# remark\n3\t1/0\tbefore 2027-01-09 12:00:00+00\n";

    #[test]
    fn a_history_file_gives_each_timeline_its_first_lsn() {
        let timelines = Vec::from_iter(History::parse(4, FILE).0.iter().map(|it| (it.id, it.first.0)));
        assert_eq!(timelines, [(1, 0), (3, 10), (4, 1 << 32)]);
        assert_eq!(History::parse(4, FILE).leading_to(Lsn(10)).len(), 2);
    }

    proptest! {
        #![proptest_config(fuzz::cases(1_000))]

        #[test]
        fn a_damaged_history_file_still_ends_in_the_present_timeline(damage in fuzz::damage(), lsn: u64) {
            let history = History::parse(9, &String::from_utf8_lossy(&fuzz::damaged(FILE.as_bytes(), &damage)));
            prop_assert_eq!(history.0.last().map(|it| it.id), Some(9));
            prop_assert!(history.leading_to(Lsn(lsn)).len() <= TIMELINES_KEPT);
        }
    }
}
