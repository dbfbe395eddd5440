//! One schedule for each rule of the standby. `scripts/sim.sh --mutants` removes the rules one at a time.

use super::*;

#[test]
fn a_transaction_commits_once_after_the_leader_dies_at_any_acknowledgement() {
    for (kind, has_offsets) in KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        for dies_after in 0..=3 {
            let mut stage = Stage::auto();
            let mut client = Client::busy(&mut stage, kind);
            let next = 1 + dies_after % 2;
            for request in 0..=3 {
                if request == dies_after {
                    assert!(!stage.is_logged(&client.id));
                    stage.kill(0);
                    client.follow(&mut stage, next);
                }
                match request {
                    0 | 1 => client.write(&mut stage, request),
                    2 if has_offsets => client.offset(&mut stage, nobody("g"), 7),
                    2 => client.write(&mut stage, 0),
                    _ => client.commit(&mut stage),
                }
            }
            let standby = stage.standby(next);
            assert_eq!((standby.recovered, standby.lost), (u64::from(dies_after > 0), 0), "{kind:?}");
            assert_eq!(stage.offset("g", stage.at(0)), has_offsets.then_some(7));
            client.must_finish(&mut stage);
        }
    }
}

#[test]
fn a_busy_producers_transaction_takes_one_entry_besides_its_begin_marker() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        let before = stage.world.oracle.canon.len();
        for offset in 0..10 {
            (0..2).for_each(|partition| client.write(&mut stage, partition));
            client.offset(&mut stage, nobody("g"), offset);
            client.commit(&mut stage);
        }
        assert_eq!(stage.world.oracle.canon.len() - before, if kind == Kind::Tv1 { 20 } else { 10 });
        stage.world.run_ms(500);
        assert!(stage.world.nodes().all(|node| stage.standby(node).bytes == 0), "an ended stage stays in a standby");
    }
}

#[test]
fn a_write_is_not_acknowledged_until_a_majority_or_the_log_has_it() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.hold_lane(Lane::Standby, 0, &[1, 2]);
    let request = client.next(&mut stage, 0);
    let sent = stage.send(client.conn, request);
    stage.world.run_ms(700);
    assert!(!stage.world.probed.contains_key(&sent), "only the leader has the write");
    assert!(!stage.is_logged(&client.id), "the wait is not the client's silence");
    assert!(matches!(stage.answer(sent), Some(Response::Produced(parts)) if parts[0].is_ok()));
    assert!(stage.is_logged(&client.id));
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

#[test]
fn a_follower_that_applies_a_commit_late_keeps_the_next_transactions_write() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv1);
    stage.hold_lane(Lane::Entries, 0, &[1]);
    client.write(&mut stage, 0);
    client.commit(&mut stage);
    stage.hold_lane(Lane::Standby, 0, &[2]);
    client.write(&mut stage, 0);
    stage.free_lane(Lane::Entries);
    stage.world.run_ms(30);
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

#[test]
fn a_stage_whose_commit_was_applied_is_not_recovered() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Restartable);
    client.offset(&mut stage, nobody("g"), 7);
    stage.hold_lane(Lane::Standby, 0, &[1, 2]);
    // To the client, this response is lost.
    stage.must(client.conn, client.ending());
    stage.kill(0);
    assert!(stage.standby(1).bytes > 0);
    client.follow(&mut stage, 1);
    let before = stage.world.oracle.canon.len();
    client.commit(&mut stage);
    assert_eq!(stage.world.oracle.canon.len(), before, "the offsets are committed twice");
    assert_eq!(stage.offset("g", stage.at(0)), Some(7));
    client.must_finish(&mut stage);
}

#[test]
fn a_transaction_that_dropped_a_send_is_not_recovered() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        client.write(&mut stage, 0);
        // Other data under the same sequences aborts it. The next send is acknowledged and dropped.
        let (at, first) = (stage.at(0), client.sequences[0] - 1);
        stage.stage(client.conn, &client.id, client.pair, at, (first, 2), client.tv2);
        client.write(&mut stage, 0);
        stage.kill(0);
        client.follow(&mut stage, 1);
        client.must_fail(&mut stage);
    }
}

#[test]
fn a_transaction_whose_offset_the_next_owner_has_read_is_not_recovered() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    let conn = stage.open(0);
    let member = stage.join(conn, "g", "first");
    client.offset(&mut stage, member.clone(), 7);
    stage.leave(conn, &member);
    stage.join(conn, "g", "next");
    assert!(!stage.is_logged(&client.id));
    assert_eq!(fetched(stage.ask(conn, fetch("g", stage.at(0), false))), Some(Ok(None)));
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_fail(&mut stage);
    assert_eq!(stage.offset("g", stage.at(0)), None);
}

#[test]
fn a_write_that_a_majority_holds_is_not_acknowledged_without_its_begin_marker() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv1);
    stage.hold_lane(Lane::Entries, 0, &[1, 2]);
    let request = client.next(&mut stage, 0);
    let early = stage.ask(client.conn, request.clone());
    assert!(claims_nothing(early.as_ref()) && stage.standby(1).bytes > 0, "{early:?}");
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.must(client.conn, request);
    client.must_finish(&mut stage);
}

#[test]
fn a_copy_has_the_stages_whose_commit_or_move_is_in_flight() {
    for commits in [true, false] {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, Kind::Tv2);
        client.write(&mut stage, 0);
        stage.hold_lane(Lane::Entries, 0, &[1, 2]);
        if commits {
            stage.send(client.conn, client.ending());
        }
        // A silent client's transaction begins to move meanwhile. Then both followers get a copy.
        stage.world.run_ms(200);
        stage.fault(Fault::ResetLinks(0));
        stage.world.run_ms(200);
        stage.kill(0);
        client.follow(&mut stage, 1);
        stage.await_recovered(1, 1);
        if commits {
            client.commit(&mut stage);
        }
        client.must_finish(&mut stage);
    }
}

#[test]
fn the_late_copy_of_an_old_connection_does_not_replace_a_later_standby() {
    let mut stage = Stage::auto();
    stage.hold_lane(Lane::Standby, 0, &[1]);
    stage.fault(Fault::ResetLinks(1));
    stage.world.run_ms(500);
    stage.world.links.holds[0].below = stage.world.network.opened();
    stage.await_standby(0);
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.hold_lane(Lane::Standby, 0, &[2]);
    client.write(&mut stage, 0);
    stage.world.links.holds.remove(0);
    stage.world.run_ms(10);
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

#[test]
fn a_deposed_leader_answers_with_the_standby_of_its_term() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.hold_lane(Lane::Standby, 0, &[1]);
    client.write(&mut stage, 0);
    stage.depose_first();
    stage.hold_lane(Lane::Collection, 1, &[0, 2]);
    stage.elect_unserved(1);
    stage.fault(Fault::Isolate(0, false));
    assert!(stage.world.run_until(1_500, |world| world.with(0, |log| log.status().leader) == Some(Some(2))));
    stage.world.run_ms(20);
    stage.world.links.holds.retain(|hold| hold.hosts != (1, 0));
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

#[test]
fn a_second_crash_that_takes_the_only_other_copy_aborts_the_whole_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.hold_lane(Lane::Standby, 0, &[1]);
    client.write(&mut stage, 0);
    [0, 2].into_iter().for_each(|node| stage.kill(node));
    stage.world.start(2);
    client.follow(&mut stage, 1);
    let standby = stage.standby(1);
    client.must_fail(&mut stage);
    assert_eq!((standby.recovered, standby.lost), (0, 1));
}

#[test]
fn a_voter_that_still_follows_the_old_leader_does_not_answer_a_collection() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto; 5], None, |_| ());
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    // Node 4 stays with the old leader, and hears nothing from the new one but the collection.
    stage.depose_first();
    [(0, 4), (4, 0)].into_iter().for_each(|(from, to)| stage.fault(Fault::Cut(from, to, false)));
    [Lane::Votes, Lane::Heartbeats, Lane::Entries].into_iter().for_each(|lane| stage.hold_lane(lane, 1, &[4]));
    stage.hold_lane(Lane::Collection, 1, &[3]);
    stage.elect_unserved(1);
    stage.world.run_ms(300);
    assert!(!stage.serves(1), "node 4 has answered, and can still acknowledge the old leader's writes");
    let request = client.next(&mut stage, 0);
    assert!(claims_nothing(stage.ask(client.conn, request.clone()).as_ref()));
    stage.world.links.holds.retain(|hold| hold.hosts != (1, 4));
    client.follow(&mut stage, 1);
    stage.must(client.conn, request);
    client.must_finish(&mut stage);
}

#[test]
fn transactions_are_logged_until_every_follower_has_the_standby() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        stage.hold_lane(Lane::Standby, 0, &[2]);
        stage.kill(2);
        stage.world.start(2);
        stage.world.run_ms(1_000);
        let mut client = Client::new(&mut stage, kind);
        client.commit_some(&mut stage);
        client.write(&mut stage, 0);
        let standby = stage.standby(0);
        stage.kill(0);
        client.follow(&mut stage, 1);
        client.must_finish(&mut stage);
        assert!(standby.is_protected && !standby.is_ready);
    }
}

#[test]
fn an_idle_cluster_keeps_its_standby_complete() {
    let mut stage = Stage::auto();
    let ended = stage.world.run_until(40_000, |world| !world.with(0, simulation::standby).expect("it runs").is_ready);
    assert!(!ended);
}

#[test]
fn a_new_leader_without_the_last_write_takes_it_from_another_voter() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    stage.hold_lane(Lane::Standby, 0, &[1]);
    client.write(&mut stage, 0);
    stage.kill(0);
    client.follow(&mut stage, 1);
    client.must_finish(&mut stage);
}

/// Returns a cluster whose new leader, node 1, waits for the standby of a transaction with offset 7.
fn collecting_an_offset() -> (Stage, Client, ConnId) {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.offset(&mut stage, nobody("g"), 7);
    stage.kill(0);
    stage.hold_lane(Lane::Collection, 1, &[2]);
    stage.elect_unserved(1);
    let conn = stage.open(1);
    (stage, client, conn)
}

#[test]
fn no_offset_is_stable_while_the_standby_is_collected() {
    let (mut stage, mut client, conn) = collecting_an_offset();
    let at = stage.at(0);
    let early = stage.ask(conn, fetch("g", at, true));
    assert!(claims_nothing(early.as_ref()), "the next owner starts before a transaction that can commit: {early:?}");
    stage.free_lane(Lane::Collection);
    client.follow(&mut stage, 1);
    assert_eq!(fetched(stage.ask(conn, fetch("g", at, true))), Some(Err(Refusal::UnstableOffsetCommit)));
    client.commit(&mut stage);
    assert_eq!(fetched(stage.ask(conn, fetch("g", at, true))), Some(Ok(Some(7))));
}

#[test]
fn a_plain_commit_at_the_new_leader_wins_over_a_recovered_offset() {
    let (mut stage, mut client, conn) = collecting_an_offset();
    let at = stage.at(0);
    let early = stage.ask(conn, commit(nobody("g"), at, 0));
    stage.free_lane(Lane::Collection);
    client.follow(&mut stage, 1);
    if claims_nothing(early.as_ref()) {
        stage.must(conn, commit(nobody("g"), at, 0));
    }
    client.commit(&mut stage);
    assert_eq!(stage.offset("g", at), Some(0));
}

#[test]
fn a_begin_marker_without_a_write_becomes_an_empty_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv1);
    stage.hold_lane(Lane::Standby, 0, &[1, 2]);
    let request = client.next(&mut stage, 0);
    stage.send(client.conn, request.clone());
    stage.world.run_ms(30);
    assert!(stage.state(|machine| machine.transactions().get("x").is_some_and(|id| id.open_begin.is_some())));
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.must(client.conn, request);
    client.must_finish(&mut stage);
}

#[test]
fn a_standby_outlasts_a_leader_that_is_deposed_before_it_has_recovered() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    stage.depose_first();
    stage.hold_lane(Lane::Collection, 1, &[2]);
    stage.elect_unserved(1);
    stage.world.run_ms(600);
    stage.fault(Fault::Isolate(1, true));
    [(0, 2), (2, 0)].into_iter().for_each(|(from, to)| stage.fault(Fault::Cut(from, to, false)));
    client.follow(&mut stage, 2);
    client.must_finish(&mut stage);
}

#[test]
fn a_transaction_that_one_leader_has_given_up_is_not_recovered_by_the_next() {
    let mut stage = Stage::staging([Staging::Auto, Staging::Replicated, Staging::Auto]);
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    stage.depose_first();
    stage.hold_lane(Lane::Collection, 1, &[2]);
    client.follow(&mut stage, 1);
    // This send is acknowledged and dropped.
    client.write(&mut stage, 0);
    stage.fault(Fault::Isolate(1, true));
    [(0, 2), (2, 0)].into_iter().for_each(|(from, to)| stage.fault(Fault::Cut(from, to, false)));
    client.follow(&mut stage, 2);
    client.must_fail(&mut stage);
}

#[test]
fn a_transaction_survives_a_crash_between_two_steps_of_its_move() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        // One of these writes makes the transaction larger than an entry.
        let unanswered = (0..20).find_map(|_| {
            let request = client.next(&mut stage, 0);
            let sent = stage.send(client.conn, request.clone());
            let moves = |world: &World| world.oracle.counts.partial_steps > 0;
            stage.world.run_until(WITHIN_MS, |world| world.probed.contains_key(&sent) || moves(world));
            moves(&stage.world).then_some(request)
        });
        stage.kill(0);
        client.follow(&mut stage, 1);
        stage.await_recovered(1, 1);
        stage.must(client.conn, unanswered.expect("the move has two steps"));
        client.must_finish(&mut stage);
    }
}

#[test]
fn the_grant_of_a_lost_transaction_does_not_keep_the_voters_from_changing() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    stage.cut_power();
    stage.elect(1);
    stage.await_standby(1);
    assert_eq!(stage.standby(1).lost, 1);
    stage.remove(1, 2);
}
