//! Scenarios of automatic handovers: a sick leader, a preferred rack and a dead process, and where nothing may happen.

use katomic::log::cluster::membership::Change;
use katomic::log::simulation;
use katomic::state::command::{ConfigChange, ConfigResource};

use super::super::faults::Sickness;
use super::super::lasting::{must_read_old_records, must_write, must_write_bulk};
use super::*;

/// Returns a cluster that node 0 leads, in which every node may stand. The racks are `a`, `b`, `c` and so on.
pub(super) fn cluster(nodes: usize) -> Stage {
    let mut stage = Stage::build_with(settings(), &vec![Staging::Auto; nodes], None, name_rack);
    let conn = stage.open(0);
    stage.create(conn, "out", 1);
    stage.world.places.iter_mut().for_each(|place| place.may_stand = true);
    must_write(&mut stage.world, 1_000);
    stage
}

pub(super) fn name_rack(options: &mut LogOptions) {
    options.me.rack = Some(char::from(b'a' + options.me.node_id as u8 - 1).to_string());
}

pub(super) fn leader(stage: &Stage) -> NodeId {
    stage.world.serving().expect("a node leads").1
}

fn unfit(stage: &Stage, node: NodeId) -> Vec<(u64, &'static str)> {
    stage.world.with(node, simulation::unfit_nodes).expect("it runs")
}

pub(super) fn set(stage: &mut Stage, name: &str, value: &str) {
    let conn = stage.open(leader(stage));
    let change = ConfigChange { resource: ConfigResource::Broker, name: name.into(), value: Some(value.into()) };
    stage.must(conn, Request::AlterConfigs(vec![change]));
}

/// Writes twice a second until a node other than `node` serves, which must happen in time. Returns that node.
pub(super) fn write_until_relieved(stage: &mut Stage, node: NodeId, within_ms: u64) -> NodeId {
    for _ in 0..within_ms / 500 {
        let conn = stage.world.open(PROBE, node);
        stage.send_bytes(conn, 0);
        if stage.world.run_until(500, |world| world.serving().is_some_and(|(_, serving)| serving != node)) {
            return leader(stage);
        }
    }
    panic!("node {node} still leads: {}", stage.world.describe());
}

/// Writes twice a second, and demands that the leader and the term stay.
pub(super) fn must_stay(stage: &mut Stage, ms: u64) {
    let (term, node) = stage.world.serving().expect("a node leads");
    for _ in 0..ms / 500 {
        let conn = stage.world.open(PROBE, node);
        stage.send_bytes(conn, 0);
        stage.world.run_ms(500);
    }
    let status = stage.world.with(node, |log| log.status()).expect("it runs");
    assert_eq!((status.term.0, status.leader), (term, Some(node as u64 + 1)), "{}", stage.world.describe());
}

#[test]
fn a_sick_leader_hands_over_in_time_and_keeps_an_open_transaction() {
    for (nodes, sickness, cause, within_ms) in [
        (3, Sickness::HungDisk, "disk_stalled", 5_000),
        (5, Sickness::HungDisk, "disk_stalled", 5_000),
        (3, Sickness::FullDisk, "disk_full", 3_000),
        (3, Sickness::StarvedCpu, "cpu_starved", 16_000),
    ] {
        let mut stage = cluster(nodes);
        let conn = stage.open(0);
        let at = stage.at(0);
        let mut pair = stage.init(conn, "x", None);
        let mut kept = Vec::new();
        for _ in 0..3 {
            kept.push(stage.stage(conn, "x", pair, at, (0, 1), true));
            pair = stage.end(conn, "x", pair, true, true);
        }
        kept.push(stage.stage(conn, "x", pair, at, (0, 1), true));
        stage.fault(Fault::Sick(0, Some(sickness)));
        let next = write_until_relieved(&mut stage, 0, within_ms);
        let conn = stage.open(next);
        kept.push(stage.stage(conn, "x", pair, at, (1, 1), true));
        stage.end(conn, "x", pair, true, true);
        must_write_bulk(&mut stage.world, 1_000);
        must_read_old_records(&mut stage.world, 100);
        must_stay(&mut stage, 2_000);
        assert_eq!([unfit(&stage, 0), unfit(&stage, next)], [[(1, cause)], [(1, cause)]]);
        assert_eq!(stage.world.leader_hint(0), Some(next), "{sickness:?}: the sick node names the new leader");
        assert_eq!(stage.log(at), kept, "{sickness:?}");
    }
}

#[test]
fn a_leader_whose_segment_writer_holds_producers_back_hands_over() {
    let mut stage = cluster(3);
    stage.fault(Fault::Sick(0, Some(Sickness::SlowSegments)));
    let conn = stage.open(0);
    for _ in 0..100 {
        stage.send_bytes(conn, 100_000);
    }
    let next = write_until_relieved(&mut stage, 0, 10_000);
    assert_eq!(unfit(&stage, 0), [(1, "disk_slow")]);
    must_write_bulk(&mut stage.world, 1_000);
    assert_eq!(leader(&stage), next);
}

#[test]
fn a_node_whose_disk_hangs_for_long_stays_named_and_recovers_with_its_disk() {
    let mut stage = cluster(3);
    stage.fault(Fault::Sick(0, Some(Sickness::HungDisk)));
    let next = write_until_relieved(&mut stage, 0, 5_000);
    must_stay(&mut stage, 15_000);
    let connections = |stage: &Stage| stage.world.with(0, |log| log.peer_connections()).expect("it runs");
    let before = connections(&stage);
    must_stay(&mut stage, 15_000);
    assert!(connections(&stage) <= before + 1, "connections pile up on the hung node");
    assert_eq!(unfit(&stage, next), [(1, "disk_stalled")]);
    stage.fault(Fault::Sick(0, None));
    must_stay(&mut stage, 10_000);
    assert_eq!(unfit(&stage, next), []);
    stage.fault(Fault::Sick(next, Some(Sickness::HungDisk)));
    write_until_relieved(&mut stage, next, 5_000);
    stage.settle();
}

#[test]
fn a_transfer_away_from_a_hung_disk_reports_the_new_leader() {
    let mut stage = cluster(3);
    stage.fault(Fault::Sick(0, Some(Sickness::HungDisk)));
    must_stay(&mut stage, 1_000);
    let transfer = stage.world.spawn(0, |log| async move { log.transfer_leadership(Some(3)).await }).expect("it runs");
    assert!(stage.world.run_until(500, |_| transfer.is_finished()));
    assert_eq!(futures_util::FutureExt::now_or_never(transfer).and_then(Result::ok), Some(Ok(3)));
    stage.settle();
}

#[test]
fn slow_syncs_on_the_leader_and_a_sick_follower_delay_no_write_and_change_no_leader() {
    for sickness in [None, Some(Sickness::HungDisk), Some(Sickness::FullDisk), Some(Sickness::StarvedCpu)] {
        let mut stage = cluster(3);
        let before = stage.world.serving();
        match sickness {
            None => stage.world.places[0].behaviour.lock().sync_ms = (300, 300),
            Some(_) => stage.fault(Fault::Sick(1, sickness)),
        }
        for _ in 0..24 {
            must_write(&mut stage.world, 20);
            stage.world.run_ms(500);
        }
        assert_eq!(stage.world.serving(), before, "{sickness:?}");
        assert_eq!(unfit(&stage, 0).len(), usize::from(sickness.is_some()), "{sickness:?}");
        assert_eq!(stage.world.with(0, simulation::fresh_followers).unwrap().contains(&2), sickness.is_none());
        stage.settle();
    }
}

#[test]
fn the_leader_stays_if_two_or_all_nodes_are_sick() {
    for (sick, sickness) in [(2, None), (3, None), (2, Some(Sickness::FullDisk)), (3, Some(Sickness::StarvedCpu))] {
        let mut stage = cluster(3);
        for node in 0..sick {
            stage.fault(Fault::Sick(node, sickness));
            if sickness.is_none() {
                stage.world.places[node].behaviour.lock().sync_ms = (2_900, 3_600);
            }
        }
        must_stay(&mut stage, 18_000);
        assert!(!unfit(&stage, 0).is_empty(), "{sick} with {sickness:?}");
        stage.settle();
    }
}

#[test]
fn a_successor_that_is_starved_like_its_predecessor_stays_and_reports_overload() {
    let mut stage = cluster(3);
    stage.fault(Fault::Sick(0, Some(Sickness::StarvedCpu)));
    let next = write_until_relieved(&mut stage, 0, 16_000);
    stage.fault(Fault::Sick(0, None));
    stage.fault(Fault::Sick(next, Some(Sickness::StarvedCpu)));
    must_stay(&mut stage, 25_000);
    assert_eq!(unfit(&stage, next), [(next as u64 + 1, "cpu_starved")]);
    assert_eq!(stage.world.with(next, simulation::is_overloaded), Some(true));
    stage.fault(Fault::Sick(next, None));
    must_stay(&mut stage, 8_000);
    assert_eq!(stage.world.with(next, simulation::is_overloaded), Some(false));
}

#[test]
fn no_leader_hands_over_while_the_setting_is_off() {
    let mut stage = cluster(3);
    set(&mut stage, "katomic.leader.handover.enable", "false");
    set(&mut stage, "default_leaders_preference", "racks:c");
    stage.fault(Fault::Sick(0, Some(Sickness::HungDisk)));
    must_stay(&mut stage, 7_000);
    assert_eq!(unfit(&stage, 0), [(1, "disk_stalled")]);
    set(&mut stage, "katomic.leader.handover.enable", "true");
    assert_eq!(write_until_relieved(&mut stage, 0, 1_000), 2);
}

#[test]
fn a_preferred_rack_leads_unless_its_node_is_in_maintenance_or_has_just_restarted() {
    let mut stage = cluster(3);
    set(&mut stage, "default_leaders_preference", "ordered_racks:z,b,c");
    assert_eq!(write_until_relieved(&mut stage, 0, 6_000), 1);
    let maintain = |stage: &mut Stage, begins| {
        stage.world.spawn(0, |log| async move { log.change_members(Change::Maintain { id: 2, begins }).await });
    };
    maintain(&mut stage, true);
    assert_eq!(write_until_relieved(&mut stage, 1, 1_000), 2, "the next rack in the order");
    must_stay(&mut stage, 6_000);
    stage.world.kill(1);
    stage.world.start_with(1, name_rack);
    maintain(&mut stage, false);
    must_stay(&mut stage, 58_000);
    assert_eq!(write_until_relieved(&mut stage, 2, 4_000), 1);
}

#[test]
fn an_unfit_node_leaves_an_election_to_the_others_but_stands_if_no_other_can() {
    for is_alone in [false, true] {
        let mut stage = cluster(3);
        stage.fault(Fault::Sick(1, Some(Sickness::FullDisk)));
        stage.world.run_ms(2_500);
        stage.world.places[2].may_stand = !is_alone;
        stage.world.kill(0);
        assert!(stage.world.run_until(6_000, |world| world.serving().is_some()), "{}", stage.world.describe());
        assert_eq!(leader(&stage), if is_alone { 1 } else { 2 });
    }
}

#[test]
fn a_dead_leader_is_replaced_as_soon_as_the_promises_have_ended() {
    for nodes in [3, 5] {
        let mut stage = cluster(nodes);
        for _ in 0..4 {
            let dead = leader(&stage);
            stage.world.kill(dead);
            assert!(!stage.world.run_until(790, |world| world.serving().is_some()), "a promise was broken");
            must_write(&mut stage.world, 130);
            stage.world.start_with(dead, name_rack);
            stage.world.run_ms(2_000);
            must_write(&mut stage.world, 20);
        }
    }
}

#[test]
fn closed_connections_or_a_short_pause_of_a_living_leader_cause_no_election() {
    let mut stage = cluster(3);
    for fault in [Fault::ResetLinks(0), Fault::ResetLinks(1), Fault::Pause(0, 1_000)] {
        stage.fault(fault);
        must_stay(&mut stage, 3_000);
    }
    stage.fault(Fault::Cut(0, 1, true));
    stage.fault(Fault::ResetLinks(1));
    must_stay(&mut stage, 3_000);
}
