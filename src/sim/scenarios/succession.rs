//! Scenarios of who leads next: after a crash, a silence and a planned stop, and when a preferred node has failed.

use super::unfit::{cluster, leader, must_stay, name_rack, set, write_until_relieved};
use super::*;

fn restart(stage: &mut Stage, node: NodeId) {
    stage.world.kill(node);
    stage.world.start_with(node, name_rack);
    stage.world.run_ms(3_000);
}

/// Ends the leader's term in one of three ways, and returns its successor.
fn successor_after(stage: &mut Stage, fault: fn(NodeId) -> Fault) -> NodeId {
    let old = leader(stage);
    stage.fault(fault(old));
    let has_successor = stage.world.run_until(1_400, |world| world.serving().is_some_and(|(_, node)| node != old));
    assert!(has_successor, "{}", stage.world.describe());
    leader(stage)
}

const ENDS: [fn(NodeId) -> Fault; 3] =
    [|node| Fault::Transfer(node, None), |node| Fault::Isolate(node, true), |node| Fault::Pause(node, 60_000)];

#[test]
fn a_node_that_has_just_restarted_leads_last_however_the_leader_goes() {
    for restarted in [1, 2] {
        for end in ENDS {
            let mut stage = cluster(3);
            restart(&mut stage, restarted);
            assert_eq!(successor_after(&mut stage, end), 3 - restarted, "{:?}", end(0));
        }
    }
}

#[test]
fn leaders_that_die_and_return_take_turns() {
    let mut stage = cluster(3);
    let leaders = [(); 6].map(|()| {
        let dead = leader(&stage);
        stage.world.kill(dead);
        assert!(stage.world.run_until(1_000, |world| world.serving().is_some()));
        stage.world.start_with(dead, name_rack);
        stage.world.run_ms(4_000);
        leader(&stage)
    });
    assert_eq!(leaders, [1, 2, 0, 1, 2, 0]);
}

#[test]
fn of_two_restarted_nodes_the_one_that_has_not_just_led_is_the_successor() {
    for (first, second) in [(1, 2), (2, 1)] {
        let mut stage = cluster(3);
        stage.fault(Fault::Transfer(0, Some(first)));
        stage.world.run_ms(1_000);
        restart(&mut stage, 0);
        restart(&mut stage, second);
        assert_eq!(successor_after(&mut stage, ENDS[0]), second);
    }
}

#[test]
fn a_crash_takes_the_leadership_straight_to_the_preferred_rack() {
    let mut stage = cluster(3);
    set(&mut stage, "default_leaders_preference", "ordered_racks:a,c");
    stage.world.run_ms(500);
    stage.world.kill(0);
    assert!(stage.world.run_until(1_000, |world| world.serving().is_some()));
    assert_eq!(leader(&stage), 2);
}

#[test]
fn a_preferred_node_whose_network_keeps_failing_leads_only_after_a_quiet_minute() {
    let mut stage = cluster(3);
    set(&mut stage, "default_leaders_preference", "racks:a");
    let mut next = None;
    for _ in 0..8 {
        stage.fault(Fault::Isolate(0, true));
        stage.world.run_ms(3_000);
        stage.fault(Fault::Isolate(0, false));
        assert_eq!(*next.get_or_insert(stage.world.serving()), stage.world.serving());
        must_stay(&mut stage, 9_000);
    }
    must_stay(&mut stage, 50_000);
    let other = leader(&stage);
    assert_eq!(write_until_relieved(&mut stage, other, 5_000), 0);
}

#[test]
fn a_preferred_node_that_crashes_whenever_it_leads_waits_twice_as_long_each_time() {
    let mut stage = cluster(3);
    set(&mut stage, "default_leaders_preference", "racks:a");
    for wait_ms in [60_000, 120_000, 240_000] {
        stage.world.run_ms(1_000);
        stage.world.kill(0);
        stage.world.run_ms(1_500);
        stage.world.start_with(0, name_rack);
        let is_back = stage.world.poll_until(wait_ms, |world| world.serving().is_some_and(|(_, node)| node == 0));
        assert!(!is_back, "it leads within {wait_ms} ms");
        let other = leader(&stage);
        assert_eq!(write_until_relieved(&mut stage, other, 4_000), 0);
    }
}

#[test]
fn a_preferred_node_that_is_cut_off_after_its_restart_does_not_lead_within_the_minute() {
    let mut stage = cluster(3);
    set(&mut stage, "default_leaders_preference", "racks:b");
    write_until_relieved(&mut stage, 0, 6_000);
    stage.fault(Fault::Transfer(1, Some(0)));
    stage.world.run_ms(500);
    restart(&mut stage, 1);
    for cut_ms in (2_000..3_000).step_by(100) {
        stage.fault(Fault::Isolate(1, true));
        must_stay(&mut stage, 2_000);
        stage.world.run_ms(cut_ms - 2_000);
        stage.fault(Fault::Isolate(1, false));
        must_stay(&mut stage, 2_000);
    }
    assert_eq!(leader(&stage), 0);
}

#[test]
fn a_killed_or_stopping_follower_is_out_of_sync_at_once_and_gets_no_leadership() {
    let mut stage = cluster(3);
    stage.world.kill(1);
    stage.world.spawn(2, |log| async move { log.step_aside().await });
    stage.world.run_ms(200);
    let members = stage.world.with(0, |log| log.status().members).expect("it runs");
    assert_eq!(members.iter().map(|member| member.in_sync).collect::<Vec<_>>(), [true, false, false]);
    let stop = stage.world.spawn(0, |log| async move { log.step_aside().await }).expect("it runs");
    assert!(stage.world.run_until(100, |_| stop.is_finished()));
    assert_eq!(leader(&stage), 0);
}
