//! A recovery meets a paused leader, hung and full disks, and a further change of leader.

use super::super::super::faults::Sickness;
use super::*;

#[test]
fn a_pause_of_the_new_leader_during_the_collection_aborts_nothing() {
    // Raft then refuses the step of the open transaction, or the entry that revokes an idle producer's grant.
    // The longest pause exceeds the time after which a collection without progress is given up.
    let cases = |kind| [(kind, true, 1_100), (kind, false, 1_100), (kind, true, 3_000)];
    for (kind, is_open, pause_ms) in KINDS.into_iter().flat_map(cases) {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        if is_open {
            client.write(&mut stage, 0);
        }
        stage.kill(0);
        stage.hold_lane(Lane::Collection, 1, &[2]);
        stage.elect_unserved(1);
        stage.world.run_ms(100);
        stage.fault(Fault::Pause(1, pause_ms));
        stage.free_lane(Lane::Collection);
        stage.world.run_ms(pause_ms - 50);
        stage.hold_lane(Lane::Heartbeats, 2, &[1]);
        stage.world.run_ms(100);
        stage.free_lane(Lane::Heartbeats);
        client.follow(&mut stage, 1);
        stage.await_recovered(1, u64::from(is_open));
        client.must_finish(&mut stage);
    }
}

#[test]
fn a_new_leader_serves_before_it_has_logged_the_standby_and_the_next_one_repeats_that() {
    for kind in KINDS {
        let mut stage = Stage::build_with(settings(), &[Staging::Auto; 5], None, |_| ());
        let mut client = Client::busy(&mut stage, kind);
        client.write(&mut stage, 0);
        client.offset(&mut stage, nobody("g"), 7);
        stage.kill(0);
        stage.hold_lane(Lane::Collection, 1, &[2, 3, 4]);
        stage.elect_unserved(1);
        stage.hold_lane(Lane::Entries, 1, &[2, 3, 4]);
        stage.free_lane(Lane::Collection);
        client.follow(&mut stage, 1);
        let unstable = fetched(stage.ask(client.conn, fetch("g", stage.at(0), true)));
        assert_eq!(unstable, Some(Err(Refusal::UnstableOffsetCommit)));
        stage.world.run_ms(300);
        let standby = stage.standby(1);
        assert!(standby.recovered == 0 && !standby.is_protected, "the log does not have it yet: {standby:?}");
        stage.kill(1);
        client.follow(&mut stage, 2);
        stage.await_recovered(2, 1);
        client.must_finish(&mut stage);
        assert_eq!(stage.offset("g", stage.at(0)), Some(7));
    }
}

#[test]
fn a_follower_whose_disk_hangs_does_not_count_as_a_holder() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    stage.fault(Fault::Sick(2, Some(Sickness::HungDisk)));
    for _ in 0..40 {
        client.write(&mut stage, 0);
        client.commit(&mut stage);
        stage.world.run_ms(200);
    }
    client.write(&mut stage, 0);
    let standby = stage.standby(0);
    stage.kill(0);
    stage.world.start(0);
    client.follow(&mut stage, 1);
    client.write(&mut stage, 1);
    client.commit(&mut stage);
    assert!(standby.is_protected && !standby.is_ready, "{standby:?}");
    stage.fault(Fault::Sick(2, None));
    stage.await_standby(1);
    client.check(&mut stage);
}

#[test]
fn a_follower_that_is_only_behind_or_slow_stays_a_holder() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    stage.fault(Fault::Slow(2, true));
    for round in 0..40 {
        if round == 20 {
            stage.hold_lane(Lane::Entries, 0, &[2]);
        }
        client.write(&mut stage, 0);
        client.commit(&mut stage);
        assert!(!stage.world.run_until(200, |world| world.with(0, simulation::standby).is_some_and(|it| !it.is_ready)));
    }
    client.check(&mut stage);
}

#[test]
fn a_hung_disk_on_the_leader_aborts_nothing_if_that_leader_crashes() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    stage.fault(Fault::Sick(0, Some(Sickness::HungDisk)));
    client.write(&mut stage, 0);
    stage.world.run_ms(1_500);
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

#[test]
fn full_disks_abort_a_recovered_transaction_and_do_not_block_deletions() {
    for full in [&[0, 1, 2][..], &[0, 2]] {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, Kind::Worker);
        stage.create(client.conn, "b", 1);
        client.write(&mut stage, 0);
        stage.kill(0);
        full.iter().for_each(|node| stage.world.places[*node].disk.set_capacity(20 << 20));
        stage.world.start(0);
        client.follow(&mut stage, 1);
        stage.must(client.conn, fetch("worker", stage.at(0), true));
        let (topic, _) = stage.world.topics.remove("b").expect("it was created");
        stage.must(client.conn, Request::DeleteTopics(vec![topic]));
        assert_eq!(stage.standby(1).lost, 1);
        full.iter().for_each(|node| stage.world.places[*node].disk.set_capacity(u64::MAX));
        stage.world.run_ms(15_000);
        let (_, leader) = stage.world.serving().expect("a node leads");
        client.follow(&mut stage, leader);
        client.must_fail(&mut stage);
    }
}

#[test]
fn one_full_disk_does_not_abort_a_recovered_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    client.write(&mut stage, 0);
    stage.kill(0);
    stage.world.places[0].disk.set_capacity(20 << 20);
    stage.world.start(0);
    client.follow(&mut stage, 1);
    stage.await_recovered(1, 1);
    stage.world.places[0].disk.set_capacity(u64::MAX);
    client.must_finish(&mut stage);
}
