//! In-memory and recovered transactions meet restarts, changes of the cluster, and the causes of an abort.

use futures_util::FutureExt;
use katomic::log::cluster::membership::Changed;
use katomic::state::command::FeatureLevel;

use super::*;

impl Stage {
    /// Has `leader` remove a voter, and ends that node.
    pub(super) fn remove(&mut self, leader: NodeId, node: NodeId) {
        let task = self.world.spawn(leader, |log| async move { log.remove_node(node as u64 + 1).await });
        let task = task.expect("the leader runs");
        self.world.run_until(10_000, |_| task.is_finished());
        assert_eq!(task.now_or_never().and_then(Result::ok), Some(Ok(Changed::Gone)));
        self.world.voters -= 1;
        self.kill(node);
    }

    /// Stops a node cleanly, and starts it again.
    fn restart(&mut self, node: NodeId) {
        self.world.restarts_nodes = false;
        self.fault(Fault::Stop(node));
        assert!(self.world.run_until(10_000, |world| world.places[node].node.is_none()), "node {node} does not stop");
        self.world.start(node);
        self.world.run_ms(1_500);
    }

    fn leader(&self) -> NodeId {
        self.world.serving().expect("a node leads").1
    }
}

/// Makes the producer busy at the present leader, kills that node during a transaction, and commits at another.
fn must_survive_a_crash(stage: &mut Stage, mut client: Client, next: NodeId) {
    let leader = stage.leader();
    stage.await_standby(leader);
    client.conn = stage.open(leader);
    client.become_busy(stage);
    client.write(stage, 0);
    stage.kill(leader);
    client.follow(stage, next);
    stage.await_recovered(next, 1);
    client.write(stage, 1);
    client.commit(stage);
    let stored = |partition| stage.world.oracle.logs[&stage.at(partition)].iter().map(|it| it.number).collect();
    assert_eq!([0, 1].map::<_, Vec<BatchNumber>>(stored), client.committed);
}

/// Returns a cluster whose leader, node 1, has recovered a transaction with a batch.
fn recovered(kind: Kind) -> (Stage, Client) {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, kind);
    client.write(&mut stage, 0);
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.await_recovered(1, 1);
    (stage, client)
}

#[test]
fn a_transaction_survives_a_rolling_restart_and_the_next_one_a_crash() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    client.write(&mut stage, 0);
    [2, 1, 0].into_iter().for_each(|node| stage.restart(node));
    client.conn = stage.open(stage.leader());
    client.commit(&mut stage);
    must_survive_a_crash(&mut stage, client, 0);
}

#[test]
fn a_hung_follower_delays_no_write_and_makes_the_leader_log() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.fault(Fault::Pause(2, 3_000));
    let until_us = stage.world.now_us + 1_500_000;
    while stage.world.now_us < until_us {
        let began_us = stage.world.now_us;
        client.write(&mut stage, 0);
        client.commit(&mut stage);
        assert!(stage.world.now_us - began_us < 30_000, "a transaction waits for the hung follower");
    }
    client.write(&mut stage, 0);
    assert!(stage.is_logged(&client.id) && stage.standby(0).is_protected);
    client.commit(&mut stage);
    must_survive_a_crash(&mut stage, client, 2);
}

#[test]
fn a_pause_of_the_leader_without_an_election_aborts_no_transaction() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        client.write(&mut stage, 0);
        // The leader wakes without a lease, and at once tries to log the transaction.
        stage.fault(Fault::Pause(0, 1_000));
        stage.world.run_ms(1_200);
        assert!(stage.is_logged(&client.id));
        client.must_finish(&mut stage);
    }
}

#[test]
fn a_transaction_is_logged_before_the_voters_change() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto; 5], None, |_| ());
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    // Only the two voters that are removed get this write.
    stage.hold_lane(Lane::Standby, 0, &[3, 4]);
    client.write(&mut stage, 0);
    let removing = stage.world.spawn(0, |log| async move { log.remove_node(2).await }).expect("it runs");
    let before = stage.world.oracle.canon.len();
    stage.world.run_until(WITHIN_MS, |world| world.oracle.canon.len() > before);
    assert!(stage.is_logged(&client.id), "the voters change while a transaction is in memory");
    stage.world.run_until(WITHIN_MS, |_| removing.is_finished());
    stage.world.voters -= 1;
    stage.kill(1);
    stage.remove(0, 2);
    stage.free_lane(Lane::Standby);
    client.commit(&mut stage);
    must_survive_a_crash(&mut stage, client, 3);
}

#[test]
fn two_voters_log_every_transaction() {
    let mut stage = Stage::auto();
    stage.remove(0, 2);
    stage.world.run_ms(1_000);
    let mut client = Client::new(&mut stage, Kind::Tv2);
    client.commit_some(&mut stage);
    client.write(&mut stage, 0);
    assert!(stage.is_logged(&client.id) && stage.standby(0).is_protected);
    // A single development node uses memory again.
    client.commit(&mut stage);
    stage.remove(0, 1);
    stage.world.run_ms(1_000);
    client.become_busy(&mut stage);
    assert!(!stage.standby(0).is_protected);
}

#[test]
fn a_transaction_survives_a_raise_of_the_term_and_the_next_one_a_crash() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Restartable);
    client.write(&mut stage, 0);
    stage.world.spawn(0, |log| simulation::raise_term(log, 50));
    assert!(stage.world.run_until(5_000, |world| world.serving().is_some_and(|(term, _)| term >= 50)));
    client.conn = stage.open(0);
    client.commit(&mut stage);
    must_survive_a_crash(&mut stage, client, 1);
}

#[test]
fn a_node_that_has_installed_a_checkpoint_recovers_a_transaction() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto; NODES], None, |options| {
        (options.checkpoint_log_bytes, options.log_retained_bytes) = (4 << 10, 0);
    });
    stage.hold_lane(Lane::Entries, 0, &[1]);
    let mut client = Client::busy(&mut stage, Kind::Restartable);
    let applied = |world: &World| world.places[1].node.as_ref().expect("it runs").applied;
    let (before, until_us) = (applied(&stage.world), stage.world.now_us + 4_000_000);
    while stage.world.now_us < until_us {
        stage.must(client.conn, commit(nobody("other"), stage.at(0), 0));
    }
    stage.free_lane(Lane::Entries);
    let last = stage.state(Machine::applied);
    assert!(stage.world.poll_until(4_000, |world| world.with(1, |log| log.read(Machine::applied)) >= Some(last)));
    assert!(applied(&stage.world) - before < 400, "node 1 has applied the producer's commits itself");
    client.write(&mut stage, 0);
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.await_recovered(1, 1);
    client.write(&mut stage, 1);
    client.commit(&mut stage);
    client.check(&mut stage);
}

#[test]
fn transactions_are_logged_until_an_upgrade_has_raised_the_feature_level() {
    let mut stage = Stage::build_with(settings(), &[Staging::Auto; NODES], None, |options| {
        options.feature_level_max = FeatureLevel(4);
    });
    let mut client = Client::new(&mut stage, Kind::Tv2);
    client.commit_some(&mut stage);
    client.write(&mut stage, 0);
    assert!(stage.is_logged(&client.id) && stage.standby(0).is_protected);
    stage.kill(0);
    stage.world.start(0);
    client.follow(&mut stage, 0);
    // The level rises during this term.
    [1, 2].into_iter().for_each(|node| stage.restart(node));
    client.commit(&mut stage);
    must_survive_a_crash(&mut stage, client, 1);
}

#[test]
fn a_power_loss_on_all_nodes_aborts_the_whole_transaction() {
    for kind in KINDS {
        let mut stage = Stage::auto();
        let mut client = Client::busy(&mut stage, kind);
        client.write(&mut stage, 0);
        client.offset(&mut stage, nobody("g"), 7);
        stage.world.nodes().for_each(|node| stage.world.crash(node));
        stage.world.nodes().for_each(|node| stage.world.start(node));
        client.follow(&mut stage, 0);
        assert_eq!(stage.standby(0).lost, 1);
        if kind == Kind::Restartable {
            assert_eq!(refused(stage.ask(client.conn, client.ending())), Some(Refusal::ProducerFenced));
            client.check(&mut stage);
        } else {
            client.must_fail(&mut stage);
        }
        assert_eq!(stage.offset("g", stage.at(0)), None);
    }
}

#[test]
fn a_leader_with_any_staging_recovers_the_standby() {
    for staging in [Staging::Memory, Staging::Replicated] {
        let mut stage = Stage::staging([Staging::Auto, staging, Staging::Auto]);
        let mut client = Client::busy(&mut stage, Kind::Tv2);
        client.write(&mut stage, 0);
        stage.kill(0);
        client.follow(&mut stage, 1);
        client.must_finish(&mut stage);
    }
}

#[test]
fn a_recovered_transaction_times_out() {
    let (mut stage, client) = recovered(Kind::Tv2);
    stage.world.run_ms(61_000);
    client.must_fail(&mut stage);
}

#[test]
fn init_producer_id_aborts_a_recovered_transaction() {
    let (mut stage, client) = recovered(Kind::Tv1);
    stage.init(client.conn, &client.id, None);
    assert_eq!(refused(stage.ask(client.conn, client.ending())), Some(Refusal::ProducerFenced));
    client.check(&mut stage);
}

#[test]
fn a_deleted_topic_aborts_a_recovered_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    stage.create(client.conn, "b", 1);
    let gone = stage.world.partition("b", 0);
    client.write(&mut stage, 0);
    stage.stage(client.conn, &client.id, client.pair, gone, (0, 1), true);
    stage.must(client.conn, Request::DeleteTopics(vec![gone.topic]));
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.await_recovered(1, 1);
    client.must_fail(&mut stage);
}

#[test]
fn a_denied_batch_aborts_a_recovered_transaction() {
    let (mut stage, client) = recovered(Kind::Tv2);
    stage.must(client.conn, Request::AbortDenied(client.id.as_str().into(), client.pair));
    client.must_fail(&mut stage);
}

#[test]
fn an_expelled_member_aborts_its_recovered_transaction() {
    let mut stage = Stage::auto();
    let mut client = Client::busy(&mut stage, Kind::Tv2);
    let member = stage.join(client.conn, "g", "m");
    client.offset(&mut stage, member, 7);
    stage.kill(0);
    client.follow(&mut stage, 1);
    stage.await_recovered(1, 1);
    // The member's session ends.
    stage.world.run_ms(15_000);
    client.must_fail(&mut stage);
    assert_eq!(stage.offset("g", stage.at(0)), None);
}
