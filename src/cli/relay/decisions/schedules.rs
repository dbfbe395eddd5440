//! Plays random schedules of crashes, lost responses and restores against models of PostgreSQL and Katomic.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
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
    ];
    vec(one, 0..120)
}

/// A row is its transaction's LSN and its number there.
type Row = (u64, usize);

#[derive(Default)]
struct World {
    now_ms: u64,
    /// The sizes of each transaction's rows. The first commits at LSN 1.
    log: Vec<Vec<usize>>,
    slot: Lsn,
    /// Katomic's commits, each with its time.
    commits: Vec<(u64, Anchor, Vec<Row>)>,
    /// The running attempt, with the LSN and the message of that transaction that come next, and its produced rows.
    attempt: Option<(Progress, (u64, usize), Vec<Row>)>,
    lost_response: Option<bool>,
    may_stop: bool,
    has_stopped: bool,
}

impl World {
    fn next_message(&mut self) -> Option<Event> {
        let (_, (lsn, at), _) = self.attempt.as_mut()?;
        let sizes = self.log.get(*lsn as usize - 1)?;
        *at += 1;
        if *at == 1 {
            return Some(Event::Begin(Anchor { lsn: Lsn(*lsn), time: Some(*lsn as i64) }));
        }
        let Some(size) = sizes.get(*at - 2) else {
            (*lsn, *at) = (*lsn + 1, 0);
            return Some(Event::End);
        };
        Some(Event::Row(Record { id: Some(format!("{lsn} {}", *at - 2)), ..Record::of_value(vec![0; *size]) }))
    }

    fn read(&mut self, count: usize) {
        if self.attempt.is_none() && !self.has_stopped {
            let anchor = self.commits.last().map_or(Anchor { lsn: Lsn(0), time: None }, |commit| commit.1);
            let ends = (self.slot, Lsn(self.log.len() as u64 + 1));
            let started = Progress::start(anchor, ends, &Caution::default(), self.now_ms);
            self.has_stopped = started.is_err();
            // Like PostgreSQL, the model skips ahead to the slot.
            self.attempt = started.ok().map(|it| (it, (anchor.lsn.max(self.slot).0.max(1), 0), Vec::new()));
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
                    let (commit, lost) =
                        ((self.now_ms, piece.anchor, std::mem::take(produced)), self.lost_response.take());
                    self.commits.extend(lost.unwrap_or(true).then_some(commit));
                    if lost.is_some() { self.attempt = None } else { self.on(Event::Committed) }
                }
                Step::Marker => self.log.push(Vec::new()),
                Step::Status(lsn) => self.slot = self.slot.max(lsn.unwrap_or_default()),
                Step::Stop(_) => (self.attempt, self.has_stopped) = (None, true),
            }
        }
    }

    fn play(&mut self, next: Move) {
        match next {
            Move::Write(sizes) => self.log.push(sizes),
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
        }
    }

    /// Returns the rows of the first `count` transactions.
    fn rows(&self, count: usize) -> Vec<Row> {
        let rows = |(lsn, sizes): (u64, &Vec<usize>)| (0..sizes.len()).map(move |number| (lsn, number));
        (1..).zip(&self.log[..count]).flat_map(rows).collect()
    }

    fn stored(&self) -> Vec<Row> {
        self.commits.iter().flat_map(|commit| commit.2.clone()).collect()
    }
}

proptest! {
    #![proptest_config(fuzz::cases(300))]

    #[test]
    fn the_topics_have_whole_transactions_once_and_in_order_and_only_a_gap_stops_the_relay(moves in moves()) {
        let mut world = World::default();
        for next in moves {
            world.play(next);
            let relayed = world.commits.last().map_or(0, |commit| commit.1.lsn.0 as usize);
            prop_assert_eq!(world.stored(), world.rows(relayed));
        }
        world.lost_response = None;
        world.read(usize::MAX);
        prop_assert!(world.may_stop || !world.has_stopped);
        prop_assert!(world.has_stopped || world.stored() == world.rows(world.log.len()));
    }
}
