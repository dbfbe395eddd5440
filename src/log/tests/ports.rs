//! Ports for the nodes of tests that run at the same time.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

const FIRST: u32 = 10_000;
const COUNT: u32 = 20_000;

/// Listens on a port that no other test has had, below those that the system assigns by itself.
///
/// A cluster keeps calling the address of its killed node. If another test's new node listened there, it would refuse
/// to start a second cluster.
pub(super) fn peer_listener() -> TcpListener {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id().wrapping_mul(101).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
    let mut tries = (0..COUNT).map(|_| TcpListener::bind(format!("127.0.0.1:{}", FIRST + next() % COUNT)));
    tries.find_map(Result::ok).expect("a free port")
}

/// Returns the address of such a port, with nothing listening on it.
pub(super) fn peer_address() -> String {
    peer_listener().local_addr().unwrap().to_string()
}
