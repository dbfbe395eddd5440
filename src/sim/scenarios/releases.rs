//! Scenarios of a node without a leader: when it sends its clients away, and what it must not report meanwhile.

use katomic::log::simulation;

use super::super::faults::Sickness;
use super::super::lasting::must_write_bulk;
use super::unfit::{cluster, leader, name_rack};
use super::*;

/// Returns the running nodes that send their clients away.
fn releasing(world: &World) -> Vec<NodeId> {
    world.nodes().filter(|node| world.with(*node, simulation::lacks_leader) == Some(true)).collect()
}

fn must_keep_clients(stage: &mut Stage, ms: u64, case: &str) {
    assert!(!stage.world.poll_until(ms, |world| !releasing(world).is_empty()), "{case}: {}", stage.world.describe());
}

#[test]
fn a_node_that_is_cut_off_sends_its_clients_away_within_3_s_until_it_has_a_leader() {
    for node in [0, 1] {
        let mut stage = cluster(3);
        stage.fault(Fault::Isolate(node, true));
        must_keep_clients(&mut stage, 2_200, "too early");
        stage.world.run_ms(600);
        assert_eq!(releasing(&stage.world), [node]);
        stage.fault(Fault::Isolate(node, false));
        assert!(stage.world.poll_until(3_000, |world| releasing(world).is_empty()));
    }
}

#[test]
fn a_follower_that_is_cut_off_with_its_leader_sends_its_clients_away_too() {
    let mut stage = cluster(5);
    for (one, other) in [0, 1].into_iter().flat_map(|one| (2..5).map(move |other| (one, other))) {
        [Fault::Cut(one, other, true), Fault::Cut(other, one, true)].into_iter().for_each(|fault| stage.fault(fault));
    }
    stage.world.run_ms(4_600);
    assert_eq!(releasing(&stage.world), [0, 1]);
}

#[test]
fn no_node_sends_its_clients_away_during_an_election_a_start_or_a_pause() {
    let mut stage = cluster(3);
    for is_silent in [false, true, false, true] {
        let dead = leader(&stage);
        if is_silent {
            stage.world.crash(dead)
        } else {
            stage.world.kill(dead)
        }
        must_keep_clients(&mut stage, 4_000, "an election");
        stage.world.start_with(dead, name_rack);
        must_keep_clients(&mut stage, 6_000, "a restart");
    }
    (0..3).for_each(|node| stage.fault(Fault::Pause(node, 20_000)));
    must_keep_clients(&mut stage, 26_000, "a pause of all nodes");
    (0..3).for_each(|node| stage.world.kill(node));
    for node in 0..3 {
        stage.world.start_with(node, name_rack);
        must_keep_clients(&mut stage, 3_000, "nodes that start one after another");
    }
}

#[test]
fn no_node_sends_its_clients_away_while_it_catches_up_or_elects_on_slow_disks() {
    let mut stage = cluster(3);
    stage.world.kill(1);
    (0..6).for_each(|_| must_write_bulk(&mut stage.world, 5_000));
    stage.world.links.bandwidth[1] = Some(1);
    stage.world.start_with(1, name_rack);
    must_keep_clients(&mut stage, 7_000, "a follower that is behind");
    assert_eq!(stage.world.with(0, |log| log.status().members[1].in_sync), Some(false));
    stage.world.links.bandwidth[1] = None;
    must_keep_clients(&mut stage, 12_000, "a follower that catches up");
    (1..3).for_each(|node| stage.world.places[node].behaviour.lock().sync_ms = (700, 700));
    stage.world.kill(0);
    must_keep_clients(&mut stage, 12_000, "slow syncs");
    assert!(stage.world.serving().is_some());
}

#[test]
fn a_single_node_never_sends_its_clients_away() {
    let mut stage = cluster(1);
    for fault in [Fault::Pause(0, 8_000), Fault::Sick(0, Some(Sickness::HungDisk))] {
        stage.fault(fault);
        must_keep_clients(&mut stage, 15_000, "a single node");
    }
}

/// Returns a stage whose leader, node 0, has an open transaction with a timeout of a minute, and that transaction.
fn with_open_transaction() -> (Stage, Pair) {
    let mut stage = cluster(3);
    let (conn, at) = (stage.open(0), stage.at(0));
    let mut pair = stage.init(conn, "x", None);
    for _ in 0..3 {
        stage.stage(conn, "x", pair, at, (0, 1), true);
        pair = stage.end(conn, "x", pair, true, true);
    }
    stage.stage(conn, "x", pair, at, (0, 1), true);
    stage.world.run_ms(50);
    (stage, pair)
}

#[test]
fn a_deposed_leader_reports_no_abort_of_a_transaction_that_its_successor_commits() {
    for fault in [Fault::Isolate(0, true), Fault::Pause(0, 70_000)] {
        let (mut stage, pair) = with_open_transaction();
        stage.fault(fault);
        stage.world.run_ms(2_000);
        let conn = stage.open(leader(&stage));
        stage.end(conn, "x", pair, true, true);
        stage.world.run_ms(70_000);
        stage.fault(Fault::Isolate(0, false));
        stage.world.run_ms(5_000);
        assert_eq!(stage.world.with(0, simulation::reported_aborts), Some(0), "{fault:?}");
        assert_eq!(stage.log(stage.at(0)).len(), 4);
    }
}

#[test]
fn a_leader_reports_an_abort_once_its_quorum_is_back() {
    let (mut stage, _) = with_open_transaction();
    (1..3).for_each(|node| stage.world.places[node].may_stand = false);
    stage.fault(Fault::Isolate(0, true));
    stage.world.run_ms(70_000);
    assert_eq!(stage.world.with(0, simulation::reported_aborts), Some(0));
    stage.fault(Fault::Isolate(0, false));
    stage.world.run_ms(5_000);
    assert_eq!((leader(&stage), stage.world.with(0, simulation::reported_aborts)), (0, Some(1)));
}
