//! librdkafka's transactions without a begin marker, and what their producers hear after lost responses, double
//! faults and planned stops.

use super::*;

const FENCED: Option<Refusal> = Some(Refusal::ProducerFenced);

impl Client {
    fn aborting(&self) -> Request {
        end(&self.id, self.pair, false, self.tv2)
    }

    /// Checks that nothing tells the producer whether its last commit succeeded.
    fn must_be_fenced(&self, stage: &mut Stage) {
        for request in [self.ending(), self.aborting(), init(&self.id, Some(self.pair))] {
            assert_eq!(refused(stage.ask(self.conn, request.clone())), FENCED, "{request:?}");
        }
    }

    /// Checks that the commit gets the abortable error, and that the producer can go on as librdkafka does.
    fn must_repeat(mut self, stage: &mut Stage) {
        assert_eq!(refused(stage.ask(self.conn, self.ending())), Some(Refusal::TransactionLost));
        stage.must(self.conn, self.aborting());
        (self.pair, self.sequences) = (stage.init(self.conn, &self.id, Some(self.pair)), [0; 2]);
        self.open.clear();
        self.must_finish(stage);
    }
}

#[test]
fn an_abort_after_a_commit_whose_response_was_lost_fails_under_the_next_leader() {
    for (kind, is_busy) in KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let mut stage = Stage::auto();
        let mut client = if is_busy { Client::busy(&mut stage, kind) } else { Client::new(&mut stage, kind) };
        client.write(&mut stage, 0);
        let abort = client.aborting();
        client.commit(&mut stage);
        stage.kill(0);
        client.follow(&mut stage, 1);
        let answer = refused(stage.ask(client.conn, abort));
        assert_eq!(answer, Some(Refusal::InvalidTxnState), "{kind:?} would repeat a committed transaction");
        client.check(&mut stage);
    }
}

#[test]
fn java_can_abort_a_transaction_that_had_only_an_add_request_at_a_crash() {
    for is_busy in [false, true] {
        let mut stage = Stage::auto();
        let mut client = Client::new(&mut stage, Kind::Restartable);
        for _ in 0..if is_busy { 4 } else { 1 } {
            client.write(&mut stage, 0);
            client.commit(&mut stage);
        }
        stage.must(client.conn, add(&client.id, client.pair, &[stage.at(0)]));
        stage.kill(0);
        client.follow(&mut stage, 1);
        stage.must(client.conn, client.aborting());
        client.must_finish(&mut stage);
    }
}

#[test]
fn a_power_cut_fences_no_producer_that_could_not_resume_from_its_offsets() {
    let cases = [
        (LIBRDKAFKA, "rdkafka", false),
        (LIBRDKAFKA, "waterdrop", true),
        ("librdkafka-before-2", "rdkafka", true),
        (JAVA, "producer-1", true),
    ];
    for (software, client_id, has_offsets) in cases {
        let mut stage = Stage::auto();
        let mut client = Client::new(&mut stage, if has_offsets { Kind::Worker } else { Kind::Tv1 });
        stage.world.software.insert(PROBE, software);
        stage.world.client_ids.insert(PROBE, client_id.into());
        client.conn = stage.open(0);
        client.become_busy(&mut stage);
        stage.cut_power();
        client.follow(&mut stage, 1);
        // The response was lost, so the client repeats the commit.
        client.send_commit(&mut stage);
        client.must_finish(&mut stage);
    }
}

#[test]
fn a_worker_is_fenced_after_a_double_fault_until_it_shows_a_later_transaction() {
    // Its first request retries a commit, or commits a lost transaction.
    for has_lost_write in [false, true] {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, Kind::Worker);
        if has_lost_write {
            client.write(&mut stage, 0);
        }
        [0, 2].into_iter().for_each(|node| stage.kill(node));
        stage.world.start(2);
        client.follow(&mut stage, 1);
        client.must_be_fenced(&mut stage);
        stage.init(client.conn, &client.id, None);
        client.check(&mut stage);
    }
}

#[test]
fn the_retry_of_a_committed_batch_shows_no_later_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    let request = client.next(&mut stage, 0);
    stage.must(client.conn, request.clone());
    client.commit(&mut stage);
    stage.cut_power();
    client.follow(&mut stage, 1);
    stage.must(client.conn, request);
    client.must_be_fenced(&mut stage);
}

#[test]
fn a_worker_that_adds_to_a_lost_transaction_gets_the_abortable_error() {
    for first in 0..4 {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, Kind::Worker);
        client.write(&mut stage, 0);
        let at = stage.at(1);
        let request = match first {
            0 => add(&client.id, client.pair, &[at]),
            1 => add_group(&client.id, client.pair, "worker"),
            2 => txn_offsets(&client.id, client.pair, nobody("worker"), at, 7, false),
            _ => client.next(&mut stage, 1),
        };
        stage.cut_power();
        client.follow(&mut stage, 1);
        stage.must(client.conn, request);
        client.must_repeat(&mut stage);
        assert_eq!(stage.offset("worker", at), None);
    }
}

#[test]
fn java_with_a_listed_id_is_fenced_whatever_it_sends_after_a_double_fault() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Restartable);
    stage.cut_power();
    client.follow(&mut stage, 1);
    assert_eq!(refused(stage.ask(client.conn, add(&client.id, client.pair, &[stage.at(0)]))), FENCED);
    client.must_be_fenced(&mut stage);
}

#[test]
fn no_part_of_a_lost_transaction_commits_if_the_next_leader_crashes_between_two_sends() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    client.write(&mut stage, 0);
    stage.cut_power();
    client.follow(&mut stage, 1);
    client.write(&mut stage, 0);
    // A leader without a standby logs the aborts in its memory, but not this one.
    stage.kill(2);
    stage.world.run_ms(500);
    stage.world.start(2);
    stage.await_standby(1);
    assert!(!stage.is_logged(&client.id), "a step would remove the grant");
    stage.kill(1);
    client.follow(&mut stage, 0);
    client.write(&mut stage, 1);
    client.must_repeat(&mut stage);
}

#[test]
fn an_inherited_grant_outlasts_idle_time_and_further_leaders() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Worker);
    client.write(&mut stage, 0);
    stage.cut_power();
    stage.elect(1);
    stage.world.run_ms(30_000);
    stage.world.places[2].may_stand = true;
    stage.fault(Fault::Transfer(1, Some(2)));
    client.follow(&mut stage, 2);
    client.must_be_fenced(&mut stage);
    client.check(&mut stage);
}

impl Stage {
    /// Stops these nodes in this order, `apart_ms` apart, and starts them again once all have exited. Returns the next
    /// leader. Node 0 comes back last, so that a follower is elected.
    fn stop_all(&mut self, order: &[NodeId], apart_ms: u64) -> NodeId {
        self.world.restarts_nodes = false;
        for node in order {
            self.fault(Fault::Stop(*node));
            self.world.run_ms(apart_ms);
        }
        let have_exited = self.world.poll_until(20_000, |world| world.places.iter().all(|it| it.node.is_none()));
        assert!(have_exited, "{}", self.world.describe());
        self.world.places.iter_mut().for_each(|place| place.may_stand = true);
        self.world.nodes().filter(|node| *node > 0 || order.len() == 1).for_each(|node| self.world.start(node));
        assert!(self.world.poll_until(10_000, |world| world.serving().is_some()), "{}", self.world.describe());
        self.world.start(0);
        self.world.serving().expect("it was awaited").1
    }
}

#[test]
fn a_planned_stop_of_all_nodes_in_any_order_fences_and_aborts_nothing() {
    let orders: [&[NodeId]; 6] = [&[1, 2, 0], &[1, 0, 2], &[0, 1, 2], &[0], &[1, 2, 3, 4, 0], &[0, 1, 2, 3, 4]];
    for (order, apart_ms) in orders.into_iter().flat_map(|order| [0, 3, 200].map(|apart_ms| (order, apart_ms))) {
        for is_open in [false, true] {
            let mut stage = Stage::build_with(settings(), &vec![Staging::Auto; order.len()], None, |_| ());
            let mut client = Client::busy(&mut stage, Kind::Worker);
            if is_open {
                client.write(&mut stage, 0);
            }
            // The followers are gone before the leader's entries reach them, unless they wait.
            stage.world.links.latency_us = 10_000;
            let next = stage.stop_all(order, apart_ms);
            client.follow(&mut stage, next);
            assert_eq!(stage.standby(next).lost, 0, "stopped in the order {order:?}, {apart_ms} ms apart");
            client.send_commit(&mut stage);
            client.must_finish(&mut stage);
        }
    }
}

#[test]
fn a_follower_stops_at_once_if_the_standby_is_complete_without_it() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto; 5], None, |_| ());
    let mut client = Client::busy(&mut stage, Kind::Worker);
    stage.world.restarts_nodes = false;
    stage.fault(Fault::Stop(4));
    assert!(stage.world.run_until(100, |world| world.places[4].node.is_none()));
    client.write(&mut stage, 0);
    assert!(stage.standby(0).is_ready && !stage.is_logged(&client.id));
    client.must_finish(&mut stage);
}

#[test]
fn a_single_node_logs_an_aborted_transaction_before_it_stops() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto], None, |_| ());
    let mut client = Client::busy(&mut stage, Kind::Worker);
    client.write(&mut stage, 0);
    // Other data under the same sequences aborts it.
    stage.stage(client.conn, &client.id, client.pair, stage.at(0), (client.sequences[0] - 1, 2), false);
    stage.stop_all(&[0], 0);
    client.follow(&mut stage, 0);
    client.must_repeat(&mut stage);
}
