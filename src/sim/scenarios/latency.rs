//! Bounds on how long a start, a leader change and a quorum check take. Time is virtual, so they hold for every try.

use super::*;

impl Stage {
    /// Returns a stage on which every node may stand for election.
    fn with_free_elections() -> Self {
        let mut stage = Self::new();
        stage.world.places.iter_mut().for_each(|place| place.may_stand = true);
        stage
    }

    /// Lets the followers catch up, and returns the leader. Each round ends at another point between two heartbeats.
    fn leader_after_pause(&mut self, round: u64) -> NodeId {
        self.world.run_ms(2_000 + 7 * round);
        self.world.serving().expect("a node leads").1
    }

    fn await_successor(&mut self, old: NodeId, within_ms: u64) -> NodeId {
        let successor = |world: &World| world.serving().map(|(_, node)| node).filter(|node| *node != old);
        self.world.run_until(within_ms, |world| successor(world).is_some());
        successor(&self.world).unwrap_or_else(|| panic!("no new leader in {within_ms} ms: {}", self.world.describe()))
    }
}

#[test]
fn a_single_node_on_an_empty_disk_serves_before_an_election_timeout() {
    for seed in 0..30 {
        let mut world = World::stopped(Setup {
            seed,
            mutant: Mutant::None,
            rough: false,
            settings: settings(),
            staging: vec![Staging::Auto],
            upgraded_ms: 0,
            proposal_timeout_ms: 1_500,
            has_store: false,
            kept_ms: None,
        });
        world.start_with(0, |options| (options.listener, options.seeds) = (None, Vec::new()));
        // The shortest election timeout is 400 ms.
        assert!(world.run_until(399, |world| world.serving().is_some()), "seed {seed}: {}", world.describe());
    }
}

#[test]
fn every_planned_leadership_transfer_ends_within_300_ms() {
    let mut stage = Stage::with_free_elections();
    for round in 0..30 {
        let old = stage.leader_after_pause(round);
        stage.fault(Fault::Transfer(old, None));
        stage.await_successor(old, 300);
    }
}

#[test]
fn a_write_is_acknowledged_within_3_s_of_every_leaders_death() {
    let mut stage = Stage::with_free_elections();
    let (conn, at) = (stage.open(0), stage.at(0));
    let (pair, mut written) = (stage.idempotent(conn), Vec::new());
    for round in 0..12 {
        let old = stage.leader_after_pause(round);
        let died_us = stage.world.now_us;
        stage.world.kill(old);
        let new = stage.await_successor(old, 3_000);
        let conn = stage.open(new);
        let (request, number) = stage.plain(pair, at, (round as i32, 1));
        stage.must(conn, request);
        let took_us = stage.world.now_us - died_us;
        assert!(took_us < 3_000_000, "round {round} took {took_us} us");
        written.push(number);
        stage.world.start(old);
    }
    assert_eq!(stage.log(at), written);
}

#[test]
fn an_end_txn_without_an_entry_waits_neither_for_the_next_heartbeat_nor_for_a_lost_quorum() {
    let mut stage = Stage::new();
    let conn = stage.open(0);
    let unknown = || end("nobody", Pair { producer_id: 77, epoch: 0 }, true, true);
    // Each request follows the heartbeat that confirmed the one before. The next regular one comes 80 ms later.
    for round in 0..50 {
        let sent_us = stage.world.now_us;
        assert_eq!(refused(stage.ask(conn, unknown())), Some(Refusal::InvalidProducerIdMapping));
        let took_us = stage.world.now_us - sent_us;
        assert!(took_us < 60_000, "round {round} took {took_us} us");
    }
    (1..NODES).for_each(|node| stage.world.kill(node));
    let ids = [unknown(), fetch("g", stage.at(0), false)].map(|request| stage.send(conn, request));
    assert!(stage.world.run_until(5_000, |world| ids.iter().all(|id| world.probed.contains_key(id))));
    assert_eq!(refused(stage.answer(ids[0])), Some(Refusal::NotLeader));
}
