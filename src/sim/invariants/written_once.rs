//! No object in the store is replaced, whatever leaders change and requests come late. Only the empty markers of nodes
//! and tenures may be written again.

use super::super::world::World;

/// Checks all PUTs of a run.
pub fn finish(world: &World) {
    let objects = &world.store.as_ref().expect("the run has a store").objects;
    let mut replaced = objects.overwritten();
    replaced.retain(|key| !key.contains("/members/") && !key.contains("/tenures/"));
    replaced.extend(objects.changed());
    assert!(replaced.is_empty(), "overwritten: {replaced:?}");
}
