//! A reader of `__consumer_offsets` gets rising record offsets. Whenever it reaches the end, it knows the offsets and
//! the members that the state has, also after a restore. `replicas_agree` shows that every node has the same records.

use katomic::log::simulation::{Applied, OffsetsFollower};
use katomic::state::Machine;

/// The reader lags, so that records are replaced before it gets to them.
const READS_EVERY: u64 = 8;
const CATCHES_UP_EVERY: u64 = 64;

/// Follows an entry when it is first applied.
pub fn applied(reader: &mut OffsetsFollower, applied: &Applied) {
    let index = applied.index.0;
    if index.is_multiple_of(READS_EVERY) {
        reader.read(&applied.machine, if index.is_multiple_of(CATCHES_UP_EVERY) { usize::MAX } else { 2 });
    }
}

/// Takes a reader from the state that was backed up to the restored one.
pub fn restored(then: &Machine, now: &Machine) {
    let mut reader = OffsetsFollower::default();
    reader.read(then, usize::MAX);
    reader.read(now, usize::MAX);
}
