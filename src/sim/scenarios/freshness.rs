//! Scenarios of followers that must stop serving consumers. A node's id is one more than its number.

use katomic::log::simulation;

use super::*;

fn is_fresh(world: &World, node: NodeId) -> bool {
    world.with(node, simulation::is_fresh).expect("it runs")
}

fn gets_readers(world: &World, node: NodeId) -> bool {
    world.with(0, simulation::fresh_followers).expect("it runs").contains(&(node as u64 + 1))
}

#[test]
fn a_follower_on_a_slow_link_leaves_the_isr_and_is_stale_within_3_s_and_gets_no_readers_for_a_minute() {
    let mut stage = Stage::new();
    let conn = stage.open(0);
    // The processes and the term must be old enough for the invariant's tightest bound.
    stage.world.run_ms(8_000);
    assert!((1..NODES).all(|node| is_fresh(&stage.world, node) && gets_readers(&stage.world, node)));

    // The follower receives a fifth of what is written, and so is 2 s behind after 2.5 s.
    stage.world.links.bandwidth[2] = Some(1);
    for elapsed_ms in (0..3_000).step_by(20) {
        assert!(elapsed_ms > 1_800 || is_fresh(&stage.world, 2), "it is stale after {elapsed_ms} ms");
        stage.send_bytes(conn, 100_000);
        stage.world.run_ms(20);
    }
    let world = &mut stage.world;
    for node in [0, 2] {
        assert_eq!(world.with(node, |log| log.status().members.iter().filter(|it| it.in_sync).count()), Some(2));
    }
    assert_eq!([1, 2].map(|node| (is_fresh(world, node), gets_readers(world, node))), [(true, true), (false, false)]);

    world.links.heal();
    assert!(!world.poll_until(59_500, |world| gets_readers(world, 2)), "it gets readers within a minute");
    assert!(is_fresh(world, 2), "it has not caught up: {}", world.describe());
    assert!(world.poll_until(30_000, |world| gets_readers(world, 2)));
}

#[test]
fn a_follower_that_is_cut_off_is_stale_after_2_s_although_it_lacks_no_entry() {
    let mut stage = Stage::new();
    assert!(is_fresh(&stage.world, 2));
    stage.fault(Fault::Isolate(2, true));
    stage.world.run_ms(2_200);
    assert!(!is_fresh(&stage.world, 2) && !gets_readers(&stage.world, 2));
    stage.fault(Fault::Isolate(2, false));
    assert!(stage.world.poll_until(3_000, |world| is_fresh(world, 2)));
}
