//! Plays random schedules of crashes, lost responses, restores and failovers against models of PostgreSQL and Katomic.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::cli::relay::history::History;
use crate::cli::relay::position::{Database, Position, Timeline};
use crate::testing::fuzz;

#[derive(Clone, Debug)]
enum Move {
    /// The application commits rows of these sizes.
    Write(Vec<usize>),
    /// The relay reads this many messages, and pauses.
    Read(usize),
    Wait(u64),
    Crash,
    /// The next commit fails, and takes effect or not.
    LoseResponse(bool),
    /// Katomic loses what it has committed in this many milliseconds.
    Restore(u64),
    /// Another program reads the slot to its end.
    AdvanceSlot,
    /// A standby with a copy of the slot is promoted, and lacks this many transactions.
    Failover(usize),
}

fn moves() -> impl Strategy<Value = Vec<Move>> {
    let sizes = vec(prop_oneof![9 => Just(8), 1 => Just(600_000)], 0..4);
    let one = prop_oneof![
        60 => sizes.prop_map(Move::Write),
        80 => (0..12_usize).prop_map(Move::Read),
        40 => (0..4_000_u64).prop_map(Move::Wait),
        10 => Just(Move::Crash),
        10 => any::<bool>().prop_map(Move::LoseResponse),
        6 => (0..8_000_u64).prop_map(Move::Restore),
        1 => Just(Move::AdvanceSlot),
        8 => (0..4_usize).prop_map(Move::Failover),
    ];
    vec(one, 0..120)
}

/// A row is its transaction's time and its number there.
type Row = (i64, usize);

#[derive(Default)]
struct World {
    now_ms: u64,
    /// Each transaction's time, and the sizes of its rows. The first commits at LSN 1.
    log: Vec<(i64, Vec<usize>)>,
    /// How many transactions any timeline has had.
    written: i64,
    /// The first LSN of each timeline after the first.
    forks: Vec<Lsn>,
    slot: Lsn,
    /// Katomic's commits, each with its time.
    commits: Vec<(u64, Position, Vec<Row>)>,
    /// The running attempt, with the LSN and the message of that transaction that come next, and its produced rows.
    attempt: Option<(Progress, (u64, usize), Vec<Row>)>,
    lost_response: Option<bool>,
    may_stop: bool,
    has_stopped: bool,
    /// The relayed rows that the database has lost.
    lost: Vec<Row>,
}

impl World {
    fn write(&mut self, sizes: Vec<usize>) {
        self.written += 1;
        self.log.push((self.written, sizes));
    }

    fn history(&self) -> History {
        History((1..).zip([Lsn(0)].iter().chain(&self.forks)).map(|(id, &first)| Timeline { id, first }).collect())
    }

    fn position(&self) -> Position {
        let first = || Position::new(Database { system: 1, oid: 1 }, Default::default(), Anchor::at(Lsn(0)));
        self.commits.last().map_or_else(first, |commit| commit.1.clone())
    }

    fn next_message(&mut self) -> Option<Event> {
        let (_, (lsn, at), _) = self.attempt.as_mut()?;
        let (time, sizes) = self.log.get(*lsn as usize - 1)?;
        *at += 1;
        if *at == 1 {
            return Some(Event::Begin(Anchor { lsn: Lsn(*lsn), time: Some(*time) }));
        }
        let Some(size) = sizes.get(*at - 2) else {
            (*lsn, *at) = (*lsn + 1, 0);
            return Some(Event::End);
        };
        Some(Event::Row(Record { id: Some(format!("{time} {}", *at - 2)), ..Record::of_value(vec![0; *size]) }))
    }

    fn read(&mut self, count: usize) {
        if self.attempt.is_none() && !self.has_stopped {
            let resumed = self.history().resume(&self.position(), self.slot, Lsn(self.log.len() as u64 + 1));
            if let Err(Stop { way_on: WayOn::Fork(fork), .. }) = resumed {
                // The operator follows the remedy, which is only printed if relayed rows were lost.
                assert!(!self.lost.is_empty());
                let mut position = Position::new(self.position().database, Default::default(), Anchor::at(fork));
                position.timelines = self.history().leading_to(fork);
                self.commits.push((self.now_ms, position, Vec::new()));
                return self.read(count);
            }
            self.has_stopped = resumed.is_err();
            // Like PostgreSQL, the model skips ahead to the slot.
            let next = |anchor: Anchor| (anchor.lsn.max(self.slot).0.max(1), 0);
            let start = |anchor| (Progress::start(anchor, &Caution::default(), self.now_ms), next(anchor), Vec::new());
            self.attempt = resumed.ok().map(start);
        }
        for _ in 0..count {
            let Some(event) = self.next_message() else { break };
            self.on(event);
        }
        self.on(Event::Pause);
    }

    fn on(&mut self, event: Event) {
        let Some((progress, ..)) = &mut self.attempt else { return };
        for step in progress.on(event, self.now_ms).unwrap() {
            let Some((_, _, produced)) = &mut self.attempt else { return };
            if let Step::Produce(piece) | Step::Commit(piece) = &step {
                let row = |(lsn, number): (&str, &str)| (lsn.parse().unwrap(), number.parse().unwrap());
                produced.extend(piece.records.iter().map(|it| row(it.id.as_ref().unwrap().split_once(' ').unwrap())));
            }
            match step {
                Step::Produce(_) => {}
                Step::Commit(piece) => {
                    let (rows, mut position) = (std::mem::take(produced), self.position());
                    (position.anchor, position.last_row) = (piece.anchor, piece.last_row.or(position.last_row));
                    position.timelines = self.history().leading_to(piece.anchor.lsn);
                    let (commit, lost) = ((self.now_ms, position, rows), self.lost_response.take());
                    self.commits.extend(lost.unwrap_or(true).then_some(commit));
                    if lost.is_some() { self.attempt = None } else { self.on(Event::Committed) }
                }
                Step::Marker => self.write(Vec::new()),
                Step::Status(lsn) => self.slot = self.slot.max(lsn.unwrap_or_default()),
                Step::Stop(_) => (self.attempt, self.has_stopped) = (None, true),
            }
        }
    }

    fn play(&mut self, next: Move) {
        match next {
            Move::Write(sizes) => self.write(sizes),
            Move::Read(count) => self.read(count),
            Move::Wait(ms) => self.now_ms += ms,
            Move::Crash => self.attempt = None,
            Move::LoseResponse(takes_effect) => self.lost_response = Some(takes_effect),
            Move::Restore(ms) => {
                self.commits.retain(|(at_ms, ..)| at_ms + ms < self.now_ms);
                self.may_stop |= ms >= CONFIRM_AFTER_MS;
                self.attempt = None;
            }
            Move::AdvanceSlot => (self.attempt, self.slot, self.may_stop) = (None, Lsn(self.log.len() as u64), true),
            Move::Failover(count) => {
                // A standby's copy of the slot is never past its log, and a promotion cannot take back an earlier one.
                let least = self.slot.max(self.forks.last().copied().unwrap_or_default()).0.saturating_sub(1);
                self.log.truncate(self.log.len().saturating_sub(count).max(least as usize));
                self.forks.push(Lsn(self.log.len() as u64 + 1));
                let kept = self.rows();
                self.lost.extend(self.stored().into_iter().filter(|row| !kept.contains(row)));
                self.attempt = None;
            }
        }
    }

    fn rows(&self) -> Vec<Row> {
        self.log.iter().flat_map(|(time, sizes)| (0..sizes.len()).map(|number| (*time, number))).collect()
    }

    /// Returns the rows of the topics that the database has not lost.
    fn stored(&self) -> Vec<Row> {
        self.commits.iter().flat_map(|commit| commit.2.clone()).filter(|row| !self.lost.contains(row)).collect()
    }
}

proptest! {
    #![proptest_config(fuzz::cases(300))]

    #[test]
    fn the_topics_have_whole_transactions_once_and_in_order_and_only_a_gap_stops_the_relay(moves in moves()) {
        let mut world = World::default();
        for next in moves {
            world.play(next);
            let (stored, rows) = (world.stored(), world.rows());
            prop_assert!(rows.starts_with(&stored) && rows.get(stored.len()).is_none_or(|next| next.1 == 0));
        }
        world.lost_response = None;
        world.read(usize::MAX);
        prop_assert!(world.may_stop || !world.has_stopped);
        prop_assert!(world.has_stopped || world.stored() == world.rows());
    }
}
