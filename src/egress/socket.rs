//! Asks the kernel how a client's socket has fared since the last tick (`TCP_INFO`). Only Linux answers.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::signal::Sample;
use super::{ResponseSize, TICK};

/// Counters that are older say nothing about the last tick.
const COUNTERS_VALID_FOR: Duration = Duration::from_secs(2);
/// For this long after its window was half closed, a socket's round trips may include the client's own delay.
const SLOW_CLIENT_FOR: Duration = Duration::from_millis(500);
/// A socket that fills a network loses a segment at least this often.
const LOSSY_FOR: Duration = Duration::from_secs(2);
/// A receiver may hold back the acknowledgement of this many segments.
const DELAYED_SEGMENTS: u32 = 2;
/// A receiver that reads slowly but steadily may be a proxy before a slow path. Its responses may take this many times
/// as long as on a slow network, which is still below the clients' timeouts.
const SLOW_READER_FACTOR: u32 = 5;
/// A receiver that has read nothing for this long is busy with other work, and that time does not count.
const READING_FOR: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Socket(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// None once the connection has ended.
    fd: Option<RawFd>,
    /// It is in the node's list of sockets to sample.
    is_listed: bool,
    last: Option<(Instant, Info)>,
    window_max: u32,
    narrow_at: Option<Instant>,
    lost_at: Option<Instant>,
    delivered_at: Option<Instant>,
    size: Arc<ResponseSize>,
}

/// The fields of `tcp_info` that are used. An old kernel leaves the newer ones at 0.
#[derive(Clone, Copy, Debug)]
struct Info {
    acknowledged: u64,
    retransmitted: u32,
    window_limited: Duration,
    round_trip: Duration,
    round_trip_min: Duration,
    segments_in_flight: u32,
    segment_bytes: u32,
    unsent: u32,
    window: u32,
}

impl Socket {
    /// Returns None if the system has no information on this socket.
    pub fn new(fd: RawFd, size: Arc<ResponseSize>) -> Option<Self> {
        let first = info(fd)?;
        size.begin();
        let (last, window_max) = (Some((Instant::now(), first)), first.window);
        Some(Self(Mutex::new(State { fd: Some(fd), last, window_max, size, ..State::default() })))
    }

    /// Ends the sampling. Returns whether the socket is still in the list.
    pub fn close(&self) -> bool {
        std::mem::take(&mut *self.0.lock()).is_listed
    }

    /// Returns true if the caller must add the socket to the list.
    pub fn enlist(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().is_listed, true)
    }

    /// Appends a sample, and returns whether the socket stays in the list.
    pub fn sample(&self, now: Instant, samples: &mut Vec<Sample>) -> bool {
        let mut state = self.0.lock();
        let Some(new) = state.fd.and_then(info) else { return false };
        state.is_listed = new.segments_in_flight > 0 || new.unsent > 0;
        state.window_max = state.window_max.max(new.window);
        if new.window < state.window_max / 2 {
            state.narrow_at = Some(now);
        }
        if let Some((then, old)) = state.last.replace((now, new)).filter(|(at, _)| now - *at < COUNTERS_VALID_FOR) {
            if new.retransmitted != old.retransmitted {
                state.lost_at = Some(now);
            }
            if new.acknowledged != old.acknowledged {
                state.delivered_at = Some(now);
            }
            let is_within = |at: Option<Instant>, time| at.is_some_and(|at| now - at < time);
            let in_flight = new.segments_in_flight.saturating_sub(DELAYED_SEGMENTS);
            let sample = Sample {
                delivered: new.acknowledged.saturating_sub(old.acknowledged),
                in_flight: u64::from(in_flight) * u64::from(new.segment_bytes),
                unsent: new.unsent.into(),
                round_trip: new.round_trip,
                round_trip_min: new.round_trip_min,
                is_client_slow: is_within(state.narrow_at, SLOW_CLIENT_FOR),
                is_window_limited: new.window_limited.saturating_sub(old.window_limited) > (now - then) / 4,
                has_lost: is_within(state.lost_at, LOSSY_FOR),
            };
            state.size.add(0, time_underway(&sample, is_within(state.delivered_at, READING_FOR)));
            samples.push(sample);
        }
        state.is_listed
    }
}

/// Returns how much of a tick counts as the time that the network took for a response.
fn time_underway(sample: &Sample, is_reading: bool) -> Duration {
    // With bytes in flight, a small window only means that they wait in the network.
    let is_held_by_client = sample.is_client_slow || (sample.is_window_limited && sample.in_flight == 0);
    match (sample.in_flight + sample.unsent > 0, is_held_by_client, is_reading) {
        (true, false, _) => TICK,
        (true, true, true) => TICK / SLOW_READER_FACTOR,
        (true, true, false) | (false, ..) => Duration::ZERO,
    }
}

/// Returns the round trip of a socket, once its handshake has ended.
pub(super) fn round_trip(fd: RawFd) -> Option<Duration> {
    info(fd).map(|info| info.round_trip).filter(|took| !took.is_zero())
}

#[cfg(target_os = "linux")]
fn info(fd: RawFd) -> Option<Info> {
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `tcp_info` holds only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `length` bytes to `info`, and changes nothing of the descriptor.
    let result =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut length) };
    (result == 0).then(|| Info {
        // Without the selective acknowledgements, the count would stand still after a loss, and then jump.
        acknowledged: info.tcpi_bytes_acked + u64::from(info.tcpi_sacked) * u64::from(info.tcpi_snd_mss),
        retransmitted: info.tcpi_total_retrans,
        window_limited: Duration::from_micros(info.tcpi_rwnd_limited),
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
        round_trip_min: Duration::from_micros(info.tcpi_min_rtt.into()),
        segments_in_flight: (info.tcpi_unacked + info.tcpi_retrans).saturating_sub(info.tcpi_sacked + info.tcpi_lost),
        segment_bytes: info.tcpi_snd_mss,
        unsent: info.tcpi_notsent_bytes,
        window: info.tcpi_snd_wnd,
    })
}

#[cfg(not(target_os = "linux"))]
fn info(_: RawFd) -> Option<Info> {
    None
}
