//! Which threads go first.

use std::io;
use std::sync::Once;

/// Lets the calling thread run before all that compute, and not those that it starts: the lowest real-time priority (`SCHED_RR`, sched(7)).
/// For threads that mostly wait, and for which others wait: where every core is busy, one that comes back from a sync of 0.2 ms gets its
/// turn some milliseconds later otherwise.
///
/// Without CAP_SYS_NICE or a limit for it (`RLIMIT_RTPRIO`) it is not permitted. That is logged once, and the thread is as before.
pub fn run_first() {
    static TOLD: Once = Once::new();
    if let Err(error) = set_realtime() {
        TOLD.call_once(|| {
            tracing::info!(%error, "no real-time priority: where all cores are busy, writes wait for their turn of one");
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
