//! How fast this node gives to those that catch up: as fast as its own writes bear.
//!
//! ```text
//!  how long writes took, every WINDOW ─▶ Pace::after ─▶ bytes a second ─▶ Giver::turn: when the next piece may go
//! ```
//!
//! - Writes that take more than twice as long as usual: three quarters of the rate. Else a quarter more. Usual is what
//!   they take while nothing is given, and at the least rate, where it is not the giving that slows them.
//! - At most `katomic.recovery.bytes.per.second`, over all who catch up together. At least 8 MiB, and twice what the log
//!   grows by: whoever gets less than is written pulls one checkpoint after another and never arrives.
//! - Given are pieces of checkpoints, and the log to learners. A voter's log is never held back: writes may wait for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::log_store::LogStore;
use super::sequencer::Sequencer;
use crate::os::Instant;

/// How often the rate is thought over: some hundred writes under load.
const WINDOW: Duration = Duration::from_millis(250);
/// Bytes a second that are given in any case, unless the setting is less: 1 TiB takes a day and a half then.
const LEAST: u64 = 8 << 20;
/// From how many times the usual on writes count as slow.
const SLOW: f64 = 2.0;
/// Nothing below counts as slow: nobody feels it.
const USUAL_MICROS_MIN: f64 = 1_000.0;
/// What the rate becomes when writes are slow, and when they are not.
const DOWN: f64 = 0.75;
const UP: f64 = 1.25;
/// Share of the newest window in what is usual, and in how fast the log grows: some four seconds count.
const NEWEST: f64 = 1.0 / 16.0;
/// How long a piece may wait for its turn, where many pull at a low rate: less than its asker waits for it.
const TURN_WITHIN: Duration = Duration::from_secs(4);

/// How writes ended, since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Felt {
    /// How many.
    pub writes: u64,
    /// How long they took together.
    pub micros: u64,
}

/// What happened in a quarter of a second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    /// Something was given.
    pub given: bool,
    /// Writes that ended.
    pub felt: Felt,
    /// Writes are under way.
    pub waiting: bool,
    /// Bytes a second by which the log grew.
    pub log_rate: u64,
}

/// Decides on the rate. Knows no clock: windows come one after another.
#[derive(Clone, Debug)]
pub struct Pace {
    most: f64,
    rate: f64,
    /// Of a write; None before the first.
    usual_micros: Option<f64>,
    log_rate: f64,
}

impl Pace {
    /// Never above `most` bytes a second; begins with the least.
    pub fn new(most: u64) -> Self {
        let most = most.max(1) as f64;
        Self { most, rate: most.min(LEAST as f64), usual_micros: None, log_rate: 0.0 }
    }

    /// Bytes a second.
    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// Never above that many bytes a second from now on.
    fn change_most(&mut self, most: u64) {
        self.most = most.max(1) as f64;
        self.rate = self.rate.clamp(self.least(), self.most);
    }

    fn least(&self) -> f64 {
        self.most.min((2.0 * self.log_rate).max(LEAST as f64))
    }

    /// A window is over.
    pub fn after(&mut self, window: &Window) {
        self.log_rate += NEWEST * (window.log_rate as f64 - self.log_rate);
        let least = self.least();
        let took = (window.felt.writes > 0).then(|| window.felt.micros as f64 / window.felt.writes as f64);
        let slow = match (took, self.usual_micros) {
            (Some(took), Some(usual)) => took > SLOW * usual.max(USUAL_MICROS_MIN),
            (Some(_), None) => false,
            // Not one has ended: they stand still.
            (None, _) => window.waiting,
        };
        if let Some(took) = took.filter(|_| !window.given || self.rate <= least) {
            let usual = self.usual_micros.unwrap_or(took);
            self.usual_micros = Some(usual + NEWEST * (took - usual));
        }
        let rate = match (window.given, slow) {
            (false, _) => least,
            (true, true) => self.rate * DOWN,
            (true, false) => self.rate * UP,
        };
        self.rate = rate.clamp(least, self.most);
    }
}

/// Gives turns at the pace.
pub struct Giver(Mutex<Turns>);

struct Turns {
    pace: Pace,
    /// When the next may go.
    next: Instant,
    /// Somebody asked since the last window.
    asked: bool,
    /// Bytes that turns were taken for.
    given: u64,
}

impl Giver {
    /// Gives at most `most` bytes a second.
    pub fn new(most: u64) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Turns { pace: Pace::new(most), next: Instant::now(), asked: false, given: 0 })))
    }

    /// Gives at most `most` bytes a second from now on.
    pub fn change_most(&self, most: u64) {
        self.0.lock().pace.change_most(most);
    }

    /// Waits until so many bytes may be given.
    pub async fn give(&self, bytes: usize) {
        let wait = self.turn(bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Takes a turn for so many bytes; how long it must be waited for.
    fn turn(&self, bytes: usize) -> Duration {
        let now = Instant::now();
        let mut turns = self.0.lock();
        turns.asked = true;
        turns.given += bytes as u64;
        // Idle time is not made up for.
        let mine = turns.next.max(now).min(now + TURN_WITHIN);
        turns.next = mine + Duration::from_secs_f64(bytes as f64 / turns.pace.rate());
        mine - now
    }

    /// Bytes given since the node started.
    pub fn given(&self) -> u64 {
        self.0.lock().given
    }

    /// Bytes a second at the moment.
    pub fn rate(&self) -> f64 {
        self.0.lock().pace.rate()
    }

    fn after(&self, mut window: Window) {
        let mut turns = self.0.lock();
        // A large piece lasts longer than a window.
        window.given = std::mem::take(&mut turns.asked) || turns.next > Instant::now();
        turns.pace.after(&window);
    }

    /// Follows this node's writes, until the runtime ends.
    pub async fn run(self: Arc<Self>, sequencer: Arc<Sequencer>, store: LogStore) {
        let (mut felt, mut log_bytes, mut at) = (sequencer.felt(), store.appended_bytes(), Instant::now());
        loop {
            tokio::time::sleep(WINDOW).await;
            let (felt_now, log_now, now) = (sequencer.felt(), store.appended_bytes(), Instant::now());
            let seconds = (now - at).as_secs_f64().max(0.001);
            self.after(Window {
                given: false,
                felt: Felt { writes: felt_now.writes - felt.writes, micros: felt_now.micros - felt.micros },
                waiting: sequencer.proposals() > 0,
                log_rate: ((log_now - log_bytes) as f64 / seconds) as u64,
            });
            (felt, log_bytes, at) = (felt_now, log_now, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = 1_048_576.0;
    const MOST: u64 = 100 << 20;

    fn writes(given: bool, millis: u64) -> Window {
        Window { given, felt: Felt { writes: 100, micros: 100_000 * millis }, waiting: true, log_rate: 0 }
    }

    fn after(pace: &mut Pace, windows: usize, window: Window) -> f64 {
        (0..windows).for_each(|_| pace.after(&window));
        pace.rate()
    }

    /// One whose writes take 4 ms as a rule.
    fn used_to_it() -> Pace {
        let mut pace = Pace::new(MOST);
        after(&mut pace, 100, writes(false, 4));
        pace
    }

    #[test]
    fn the_rate_rises_to_the_bound_and_not_beyond_while_writes_are_as_usual() {
        let mut pace = used_to_it();
        assert_eq!(pace.rate(), LEAST as f64, "it begins with the least");
        assert!(after(&mut pace, 4, writes(true, 7)) < 30.0 * MIB, "not at once");
        assert_eq!(after(&mut pace, 12, writes(true, 7)), MOST as f64, "but within four seconds");
        assert_eq!(after(&mut pace, 50, writes(true, 7)), MOST as f64);
    }

    #[test]
    fn slow_writes_take_the_rate_down_to_the_least_and_not_further() {
        let mut pace = used_to_it();
        after(&mut pace, 20, writes(true, 4));
        assert_eq!(after(&mut pace, 1, writes(true, 9)), 75.0 * MIB);
        assert_eq!(after(&mut pace, 9, writes(true, 9)), LEAST as f64);
        // Once that has become usual it goes up again: it was not the giving that made them slow.
        assert!(after(&mut pace, 60, writes(true, 9)) > LEAST as f64);
    }

    #[test]
    fn what_writes_take_while_much_is_given_does_not_become_usual() {
        let mut pace = used_to_it();
        for _ in 0..200 {
            after(&mut pace, 12, writes(true, 6));
            after(&mut pace, 1, writes(true, 30));
        }
        let usual = pace.usual_micros.unwrap();
        assert!((3_900.0..4_500.0).contains(&usual), "{usual}");
    }

    #[test]
    fn writes_that_stand_still_are_slow_and_no_writes_are_not() {
        let mut pace = used_to_it();
        let none = Window { given: true, waiting: false, ..Window::default() };
        assert_eq!(after(&mut pace, 20, none), MOST as f64);
        assert_eq!(after(&mut pace, 1, Window { waiting: true, ..none }), 75.0 * MIB);
    }

    #[test]
    fn tiny_times_are_not_slow() {
        let mut pace = Pace::new(MOST);
        let quick = Window { felt: Felt { writes: 10, micros: 1_000 }, ..writes(false, 0) };
        after(&mut pace, 100, quick);
        let five_times = Window { given: true, felt: Felt { writes: 10, micros: 5_000 }, ..quick };
        assert_eq!(after(&mut pace, 20, five_times), MOST as f64);
    }

    #[test]
    fn twice_what_is_written_is_given_in_any_case_so_that_everybody_arrives() {
        let log_rate = 30 << 20;
        let mut pace = used_to_it();
        after(&mut pace, 100, Window { log_rate, ..writes(false, 4) });
        // 100 GiB, then what was written meanwhile, and so on; writes are slow throughout and never become usual.
        let (mut left, mut windows) = (100.0 * 1024.0 * MIB, 0);
        while left > 100.0 * MIB {
            after(&mut pace, 1, Window { log_rate, ..writes(true, 1 << (windows / 8).min(30)) });
            left += (log_rate as f64 - pace.rate()) / 4.0;
            windows += 1;
            assert!(windows < 20_000, "{left} bytes are left at {} a second", pace.rate());
        }
    }

    #[test]
    fn a_setting_below_the_least_is_kept() {
        let mut pace = Pace::new(1 << 20);
        assert_eq!(after(&mut pace, 50, Window { log_rate: 50 << 20, ..writes(true, 4) }), MIB);
    }

    #[test]
    fn turns_keep_to_the_rate_and_idle_time_is_not_made_up_for() {
        let giver = Giver::new(1_000_000);
        let began = Instant::now();
        assert_eq!(giver.turn(500_000), Duration::ZERO, "nobody is before the first");
        let second = giver.turn(500_000);
        let half = Duration::from_millis(500);
        assert!(second <= half && second + began.elapsed() >= half, "{second:?}");
        (0..20).for_each(|_| _ = giver.turn(1_000_000));
        assert!(giver.turn(1) <= TURN_WITHIN, "its asker would give up");
        giver.0.lock().next = Instant::now() - Duration::from_secs(9);
        let began = Instant::now();
        assert_eq!(giver.turn(100_000), Duration::ZERO);
        assert!(giver.turn(100_000) + began.elapsed() >= Duration::from_millis(100));
    }
}
