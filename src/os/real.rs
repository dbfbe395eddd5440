//! The operating system's own threads, clocks and sockets.

pub(crate) use std::sync::mpsc;
pub(crate) use std::thread;
pub(crate) use std::time::Instant;
use std::time::SystemTime;

pub(crate) use parking_lot::Condvar;
use rustix::time::{ClockId, clock_gettime};
pub(crate) use tokio::runtime::Runtime;
use tokio::runtime::{Builder, Handle};
pub(crate) use tokio::task::spawn_blocking;

/// The monotonic clock that keeps counting while the machine sleeps. No other system is listed, so that the build fails
/// there rather than base leases on a clock that stops.
#[cfg(target_os = "linux")]
const LEASE_CLOCK: ClockId = ClockId::Boottime;
/// On macOS, CLOCK_MONOTONIC counts sleep. std's `Instant` uses CLOCK_UPTIME_RAW, which does not.
#[cfg(target_vendor = "apple")]
const LEASE_CLOCK: ClockId = ClockId::Monotonic;

/// Returns the microseconds since boot, suspension included.
pub(crate) fn boot_us() -> u64 {
    let time = clock_gettime(LEASE_CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let micros = u64::try_from(time.tv_nsec).unwrap_or(0) / 1000;
    seconds * 1_000_000 + micros
}

/// Returns the time of the wall clock.
pub(crate) fn wall_time() -> SystemTime {
    SystemTime::now()
}

/// Starts a runtime.
pub(crate) fn runtime(builder: &mut Builder) -> std::io::Result<Runtime> {
    builder.build()
}

/// Blocks this thread, which is none of the runtime's workers, until `future` is ready.
pub(crate) fn block_on<F: Future>(runtime: &Handle, future: F) -> F::Output {
    runtime.block_on(future)
}

pub(crate) mod net {
    pub(crate) use std::net::TcpListener as StdTcpListener;

    pub(crate) use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
    pub(crate) use tokio::net::{TcpListener, TcpStream};

    /// Returns the descriptor of a socket, for `TCP_INFO`.
    pub(crate) fn descriptor(stream: &TcpStream) -> Option<std::os::fd::RawFd> {
        Some(std::os::fd::AsRawFd::as_raw_fd(stream))
    }

    /// Returns the address from which a connection comes.
    pub(crate) fn peer_ip(stream: &TcpStream) -> Option<std::net::IpAddr> {
        Some(stream.peer_addr().ok()?.ip().to_canonical())
    }

    /// Turns SO_KEEPALIVE on.
    pub(crate) fn keep_alive(stream: &TcpStream) -> std::io::Result<()> {
        socket2::SockRef::from(stream).set_keepalive(true)
    }
}
