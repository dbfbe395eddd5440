//! A batch is synced on a majority of the disks before any node applies it (Raft, sections 5.3 and 5.4). Nothing is
//! acknowledged before it is applied, so the same holds for acknowledged batches.

use katomic::log::simulation::Applied;

use super::super::records::record;
use super::super::world::Place;

/// Checks an entry that is applied for the first time.
pub fn applied(places: &[Place], voters: usize, applied: &Applied) {
    let numbers = applied.effects.appended.iter().map(|appended| record(appended).number);
    for number in numbers.filter(|number| number.is_sent()) {
        let count = places.iter().filter(|place| place.behaviour.lock().synced.contains(&number)).count();
        let index = applied.index.0;
        assert!(count * 2 > voters, "not durable: entry {index} is applied, and {number:?} is on {count} disks");
    }
}
