//! Keeps a response that lists a whole table from stalling the other connections of its network thread.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Up to this many items take about a millisecond.
const INLINE_ITEMS_MAX: usize = 2_000;

/// Runs `list`, which describes about this many items. For many, the other connections move to another thread first.
pub(in crate::api) fn if_many<T>(items: usize, list: impl FnOnce() -> T) -> T {
    let can_move = || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if items > INLINE_ITEMS_MAX && can_move() { tokio::task::block_in_place(list) } else { list() }
}
