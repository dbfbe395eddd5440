//! Decides from a sequence of ticks how fast readers may be served, and whether the network is full. It reads no clock.
//!
//! - Without a queue, only the operator's limit applies.
//! - A lasting queue shows the network's capacity. The rate then drops by a tenth whenever the queue is back, and
//!   otherwise rises slowly.
//! - Pacing ends when the network turns out to be wider, when readers need less, or when it does not remove the queue.
//! - Both limits are for all of the node's bytes. Readers get what the others leave, and at least a tenth.

use std::collections::VecDeque;
use std::time::Duration;

use super::signal::Signal;

/// The time between two adjustments.
pub(crate) const TICK: Duration = Duration::from_millis(50);
const TICKS_A_SECOND: u32 = 20;
/// Rates are averaged over this many ticks.
const MEAN_TICKS: usize = 10;
/// Pacing begins after a queue in this many ticks.
const QUEUE_TICKS: u32 = 6;
/// A lower rate gets this many ticks to show its effect.
const CUT_TICKS: u32 = 4;
const DOWN: f64 = 0.9;
const UP: f64 = 1.007;
/// The lowest rate, as a part of the capacity. It bounds the loss if the queue has another cause.
const RATE_MIN: f64 = 0.8;
/// Delivering this multiple of the capacity without a queue disproves it.
const WIDER: f64 = 1.15;
const DRAINING: f64 = 1.1;
const READERS_PART_MIN: f64 = 0.1;
/// Readers with less of the network are not the cause of its queue.
const CROWD_USE: f64 = 0.3;
/// A network or a limit is full above this use.
const FULL_USE: f64 = 0.8;
/// The longest wait for the sockets to empty when pacing begins.
const DRAIN_SECONDS_MAX: f64 = 1.0;
const UNNEEDED_TICKS: u32 = 5 * TICKS_A_SECOND;
const USELESS_TICKS: u32 = 3 * TICKS_A_SECOND;
/// After pacing was of no use, it stays off for this long.
const REST_TICKS: u32 = 20 * TICKS_A_SECOND;

/// The measurements of one tick. The rates are in bytes per second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tick {
    /// All that arrived, as far as this node can tell.
    pub delivered: f64,
    /// All that was passed to the kernel.
    pub written: f64,
    /// The part of `written` in fetch responses.
    pub fetched: f64,
    /// The part of `written` that never waits for the bucket.
    pub unpaced: f64,
    /// The part of `written` in responses that are watched, but not large.
    pub watched: f64,
    pub has_waited: bool,
    /// The operator's limit.
    pub limit: Option<f64>,
    pub signal: Signal,
}

#[derive(Debug, Default)]
pub(super) struct Control {
    /// The newest comes first.
    ticks: VecDeque<Tick>,
    pacing: Option<Pacing>,
    queue_score: u32,
    rest_ticks: u32,
    full_score: u32,
    is_full: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pacing {
    capacity: f64,
    rate: f64,
    /// The ticks until the rate may drop again.
    hold: u32,
    /// The ticks in a row with a queue although readers could give up more, without any queue, and without a wait.
    queued: u32,
    clear: u32,
    unneeded: u32,
    /// Watched responses make up most of the readers' bytes.
    has_crowd: bool,
}

/// Counts evidence. It rises only if that shows in more than two ticks of three.
fn score(score: u32, shows: bool) -> u32 {
    if shows { score + 1 } else { score.saturating_sub(2) }
}

fn in_a_row(count: u32, holds: bool) -> u32 {
    if holds { count.saturating_add(1) } else { 0 }
}

impl Control {
    /// Takes a tick. Returns for how long large responses are to pause.
    pub fn after(&mut self, tick: &Tick) -> Duration {
        self.ticks.truncate(MEAN_TICKS - 1);
        self.ticks.push_front(*tick);
        let mut pause = Duration::ZERO;
        match self.pacing {
            Some(pacing) => self.pacing = self.pace(pacing, tick),
            None => pause = self.begin(tick),
        }
        let is_full = tick.signal.is_congested
            || tick.limit.is_some_and(|limit| self.mean(MEAN_TICKS, |it| it.written) >= FULL_USE * limit)
            || self.pacing.is_some_and(|it| it.clear == 0 || self.delivered() >= FULL_USE * it.rate.min(it.capacity));
        self.full_score = score(self.full_score, is_full).min(2 * TICKS_A_SECOND);
        self.is_full = self.full_score >= TICKS_A_SECOND;
        pause
    }

    /// Begins pacing if a queue has lasted. The sockets are then full, and must empty first.
    fn begin(&mut self, tick: &Tick) -> Duration {
        self.rest_ticks = self.rest_ticks.saturating_sub(1);
        self.queue_score = score(self.queue_score, tick.signal.has_queue && self.rest_ticks == 0);
        if self.queue_score < QUEUE_TICKS {
            return Duration::ZERO;
        }
        self.queue_score = 0;
        let capacity = self.mean(QUEUE_TICKS as usize - 1, |it| it.delivered).max(1.0);
        let pause = (tick.signal.underway as f64 / capacity).min(DRAIN_SECONDS_MAX);
        let hold = CUT_TICKS + (pause / TICK.as_secs_f64()) as u32;
        self.pacing = Some(Pacing { capacity, rate: DOWN * capacity, hold, ..Pacing::default() });
        tracing::debug!(bytes_per_second = capacity as u64, "a queue shows on the network: large responses are paced");
        Duration::from_secs_f64(pause)
    }

    /// Adjusts the rate. Returns None to end the pacing.
    fn pace(&mut self, mut pacing: Pacing, tick: &Tick) -> Option<Pacing> {
        let (has_queue, delivered) = (tick.signal.has_queue, self.delivered());
        let can_give = self.left_of(pacing.rate) > READERS_PART_MIN * pacing.rate;
        if self.fetched() > CROWD_USE * pacing.rate {
            pacing.has_crowd = self.mean(MEAN_TICKS, |it| it.watched) > self.fetched() / 2.0;
        }
        pacing.hold = pacing.hold.saturating_sub(1);
        // If more arrives than is written, the queue comes from bytes that the sockets took earlier.
        let is_draining = delivered > DRAINING * self.mean(MEAN_TICKS, |it| it.written);
        pacing.queued = in_a_row(pacing.queued, has_queue && can_give && !is_draining);
        pacing.clear = in_a_row(pacing.clear, !has_queue);
        pacing.unneeded = in_a_row(pacing.unneeded, !tick.has_waited && !has_queue);
        // The first estimate is too high if many clients have just connected, because their handshakes count as
        // delivered at once. Even the lowest rate could then keep the queue full, so draining corrects the estimate.
        if has_queue && (delivered > pacing.capacity || !can_give || is_draining) {
            pacing.capacity += (delivered - pacing.capacity) / MEAN_TICKS as f64;
        }
        if has_queue && pacing.hold == 0 {
            pacing.rate = (DOWN * pacing.rate.min(pacing.capacity)).max(RATE_MIN * pacing.capacity);
            pacing.hold = CUT_TICKS;
        } else if !has_queue && tick.has_waited {
            pacing.rate *= UP;
        }
        tracing::trace!(?pacing, ?tick, "a paced tick");
        let is_wider = pacing.clear >= TICKS_A_SECOND && delivered.max(pacing.rate / 2.0) > WIDER * pacing.capacity;
        let is_useless = pacing.queued >= USELESS_TICKS;
        if !is_wider && !is_useless && pacing.unneeded < UNNEEDED_TICKS {
            return Some(pacing);
        }
        // If less arrives than is allowed, the network has become narrower, and is measured again at once.
        if is_useless && delivered >= 0.97 * pacing.rate {
            self.rest_ticks = REST_TICKS;
        }
        tracing::debug!(is_wider, is_useless, "large responses are no longer paced");
        None
    }

    fn mean(&self, ticks: usize, of: fn(&Tick) -> f64) -> f64 {
        self.ticks.iter().take(ticks).map(of).sum::<f64>() / ticks as f64
    }

    /// Returns what the other bytes leave of a rate.
    fn left_of(&self, rate: f64) -> f64 {
        rate - self.mean(MEAN_TICKS, if self.paces_watched() { |it| it.unpaced } else { |it| it.unpaced + it.watched })
    }

    /// Returns whether smaller responses wait too, because they fill the queue. Otherwise a thousand of them would
    /// overflow it, and some sockets would lose every retransmission until their clients time out.
    pub fn paces_watched(&self) -> bool {
        self.pacing.is_some_and(|pacing| pacing.has_crowd)
    }

    /// Returns the bytes per second for large responses, if they are limited.
    pub fn readers_rate(&self) -> Option<f64> {
        let limits = [self.ticks.front()?.limit, self.pacing.map(|pacing| pacing.rate)];
        let rate = limits.into_iter().flatten().reduce(f64::min)?;
        Some(self.left_of(rate).max(READERS_PART_MIN * rate))
    }

    /// Returns whether the network, or the operator's limit, has been used up for a second.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn delivered(&self) -> f64 {
        self.mean(MEAN_TICKS, |it| it.delivered)
    }

    pub fn fetched(&self) -> f64 {
        self.mean(MEAN_TICKS, |it| it.fetched)
    }

    pub fn readers_part(&self) -> f64 {
        let others = self.mean(MEAN_TICKS, |it| it.written - it.fetched);
        (1.0 - others / self.delivered().max(1.0)).max(READERS_PART_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::egress::signal::QUEUE_MAX;

    const NETWORK: f64 = 10e6;

    /// A network with a queue of 100 ms, which Raft and readers use at these rates if they may.
    #[derive(Default)]
    struct Model {
        control: Control,
        network: f64,
        readers: f64,
        raft: f64,
        queued: f64,
        /// The fields that every tick has.
        given: Tick,
    }

    impl Model {
        fn new(readers: f64) -> Self {
            Self { network: NETWORK, readers, ..Self::default() }
        }

        /// Returns the readers' mean rate as a share of the capacity, and the mean wait in milliseconds.
        fn run(&mut self, seconds: u32) -> (f64, f64) {
            let (ticks, length) = (seconds * TICKS_A_SECOND, TICK.as_secs_f64());
            let (mut read, mut waited) = (0.0, 0.0);
            for _ in 0..ticks {
                let allowed = self.control.readers_rate().unwrap_or(f64::MAX);
                let room = self.network + (0.1 * self.network - self.queued) / length - self.raft;
                let fetched = self.readers.min(allowed).min(room).max(0.0);
                let written = fetched + self.raft;
                let delivered = self.network.min(written + self.queued / length);
                self.queued += (written - delivered) * length;
                let (unpaced, has_waited) = (self.raft, allowed < self.readers);
                let mut tick = Tick { delivered, written, fetched, unpaced, has_waited, ..self.given };
                tick.signal.has_queue |= self.queued / self.network > QUEUE_MAX.as_secs_f64();
                self.control.after(&tick);
                (read, waited) = (read + fetched / self.network, waited + 1e3 * self.queued / self.network);
            }
            (read / f64::from(ticks), waited / f64::from(ticks))
        }
    }

    #[test]
    fn pacing_keeps_the_queue_short_and_the_network_used_as_its_capacity_changes() {
        let mut model = Model::new(f64::MAX);
        for network in [NETWORK, 100.0 * NETWORK, NETWORK] {
            (model.network, model.queued) = (network, 0.0);
            model.run(8);
            let (read, waited_ms) = model.run(20);
            assert!(read > 0.9 && waited_ms < 2.0 && model.control.is_full(), "{network}: {read} {waited_ms}");
        }
        model.readers = 0.5 * NETWORK;
        model.run(6);
        assert_eq!((model.control.readers_rate(), model.control.is_full()), (None, false));
    }

    #[test]
    fn a_queue_that_pacing_cannot_remove_costs_readers_little() {
        let mut model = Model::new(0.3 * NETWORK);
        model.given.signal.has_queue = true;
        let (read, _) = model.run(120);
        assert!(read > 0.95 * 0.3, "{read}");
    }

    #[test]
    fn pacing_goes_on_while_the_sockets_of_a_crowd_empty() {
        let (mut control, signal) = (Control::default(), Signal { has_queue: true, ..Signal::default() });
        for _ in 0..10 * TICKS_A_SECOND {
            let written = control.readers_rate().unwrap_or(NETWORK);
            control.after(&Tick {
                delivered: NETWORK,
                written,
                fetched: written,
                watched: written,
                signal,
                ..Tick::default()
            });
        }
        assert_eq!((control.readers_rate().map(f64::round), control.paces_watched()), (Some(RATE_MIN * NETWORK), true));
    }

    #[test]
    fn the_sockets_of_a_crowd_empty_although_the_first_estimate_of_the_capacity_is_too_high() {
        let (mut control, mut underway, mut pause) = (Control::default(), 0.7 * NETWORK, Duration::ZERO);
        for count in 0..5 * TICKS_A_SECOND {
            let fetched = if pause.is_zero() { control.readers_rate().unwrap_or(NETWORK) } else { 0.0 };
            let delivered = NETWORK.min(fetched + underway / TICK.as_secs_f64());
            underway += (fetched - delivered) * TICK.as_secs_f64();
            let handshakes = if count < QUEUE_TICKS { 0.4 * NETWORK } else { 0.0 };
            let has_queue = underway / NETWORK > QUEUE_MAX.as_secs_f64();
            let tick = Tick {
                delivered: delivered + handshakes,
                written: fetched + handshakes,
                fetched,
                unpaced: handshakes,
                watched: fetched,
                has_waited: count >= QUEUE_TICKS,
                signal: Signal { has_queue, underway: underway as u64, ..Signal::default() },
                limit: None,
            };
            pause = pause.saturating_sub(TICK).max(control.after(&tick));
            let wait = Duration::from_secs_f64(underway.max(0.0) / NETWORK);
            assert!(count < 3 * TICKS_A_SECOND || wait < Duration::from_millis(20), "tick {count}: {wait:?}");
        }
        assert!(control.paces_watched() && control.fetched() > 0.85 * NETWORK, "{}", control.fetched());
    }

    #[test]
    fn the_fixed_limit_counts_rafts_bytes_and_leaves_readers_a_tenth() {
        for (readers, raft, expected) in
            [(1e9, 0.0, (5e6, true)), (1e9, 2e6, (3e6, true)), (1e9, 6e6, (5e5, true)), (1e6, 1e6, (4e6, false))]
        {
            let mut model = Model { raft, ..Model::new(readers) };
            model.given.limit = Some(5e6);
            model.run(10);
            assert_eq!((model.control.readers_rate().unwrap(), model.control.is_full()), expected);
        }
    }
}
