//! Replaces the system's random numbers with the seed's, for this test program.
//!
//! Hash maps, UUIDs, openraft's election timeouts and the order in which `select!` polls all start from `getrandom`.
//! Some also use a counter of the process, so a seed replays exactly only in a process of its own.

use std::cell::RefCell;

use super::rng::Rng;

thread_local! {
    static SOURCE: RefCell<Rng> = RefCell::new(Rng::new(0));
}

/// Seeds the random numbers of this thread.
pub fn seed(seed: u64) {
    SOURCE.set(Rng::new(!seed));
}

/// Takes the place of the C library's function.
///
/// # Safety
/// `buffer` must be valid for writes of `len` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    for at in 0..len {
        // SAFETY: the caller provides `len` bytes.
        unsafe { buffer.add(at).write(SOURCE.with_borrow_mut(Rng::next) as u8) };
    }
    len as isize
}
