//! Real-time scheduling priority for threads on the write path.

use std::io;
use std::sync::Once;

/// Gives the calling thread the lowest real-time priority (`SCHED_RR`, see sched(7)). Threads that it starts do not
/// inherit the priority.
///
/// This is for threads that mostly sleep and that other work waits for. If all cores are busy, a normal thread can wait
/// milliseconds to be scheduled after a sync of 0.2 ms.
///
/// It needs CAP_SYS_NICE or an `RLIMIT_RTPRIO` limit. Otherwise the thread keeps its priority, and the failure is
/// logged once.
pub fn run_first() {
    static LOGGED: Once = Once::new();
    if let Err(error) = set_realtime() {
        LOGGED.call_once(|| {
            tracing::info!(%error, "no real-time priority: writes can be delayed when all cores are busy");
        });
    }
}

#[cfg(target_os = "linux")]
fn set_realtime() -> io::Result<()> {
    let lowest = libc::sched_param { sched_priority: 1 };
    // SAFETY: the structure lives through the call; 0 is the calling thread.
    let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, &lowest) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(not(target_os = "linux"))]
fn set_realtime() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
