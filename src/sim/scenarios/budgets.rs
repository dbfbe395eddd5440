//! Scenarios in which the budgets for producers and transactional ids are always used up.

use super::*;

/// How long sequences are safe from eviction. Transactional ids are safe for twice as long.
const KEPT_MS: u64 = 8_000;

impl Stage {
    fn evicting() -> Self {
        Self::build(settings(), [Staging::Auto; NODES], Some(KEPT_MS as i64))
    }

    fn has_sequences(&self, pair: Pair) -> bool {
        self.state(|machine| machine.producers().at(pair.producer_id, self.at(0)).is_some())
    }

    /// Begins a transaction with one record.
    fn send_one(&mut self, conn: ConnId, id: &str, pair: Pair, sequence: i32, tv2: bool) -> BatchNumber {
        if !tv2 {
            self.must(conn, add(id, pair, &[self.at(0)]));
        }
        let (request, number) = self.batch(id, pair, self.at(0), (sequence, 1), tv2);
        // A first batch that does not start at 0 may be refused once.
        if refused(self.ask(conn, request.clone())) == Some(Refusal::Overloaded) {
            self.must(conn, request);
        }
        number
    }

    fn fail_over(&mut self) -> ConnId {
        self.world.crash(0);
        self.elect(1);
        self.open(1)
    }
}

#[test]
fn a_retry_is_stored_once_while_finished_producers_fill_the_budget() {
    let mut stage = Stage::evicting();
    let (old, at) = (stage.open(0), stage.at(0));
    let (finished, live) = (stage.init(old, "finished", None), stage.idempotent(old));
    let first = stage.send_one(old, "finished", finished, 0, false);
    stage.end(old, "finished", finished, true, false);
    stage.world.run_ms(KEPT_MS - 1_000);
    let (request, second) = stage.plain(live, at, (0, 1));
    stage.must(old, request.clone());
    let new = stage.fail_over();
    stage.world.run_ms(2_000);
    assert!(!stage.has_sequences(finished));
    stage.must(new, request);
    assert_eq!(stage.log(at), [first, second]);
}

#[test]
fn a_producer_whose_sequences_were_evicted_repeats_its_last_commit_and_goes_on() {
    for tv2 in [false, true] {
        let mut stage = Stage::evicting();
        let old = stage.open(0);
        let pair = stage.init(old, "idle", None);
        let first = stage.send_one(old, "idle", pair, 0, tv2);
        let next = stage.end(old, "idle", pair, true, tv2);
        stage.world.run_ms(KEPT_MS + 1_000);
        let new = stage.fail_over();
        assert!(!stage.has_sequences(pair));
        assert_eq!(stage.end(new, "idle", pair, true, tv2), next);
        let second = stage.send_one(new, "idle", next, i32::from(!tv2), tv2);
        stage.end(new, "idle", next, true, tv2);
        assert_eq!(stage.log(stage.at(0)), [first, second]);
    }
}

#[test]
fn a_pending_transaction_outlasts_the_eviction_of_newer_ids_and_a_leader_change() {
    let mut stage = Stage::evicting();
    let old = stage.open(0);
    let pair = stage.init(old, "pending", None);
    let first = stage.send_one(old, "pending", pair, 0, false);
    stage.end(old, "pending", pair, true, false);
    let second = stage.send_one(old, "pending", pair, 1, false);
    let full = (0..100).find_map(|number| refused(stage.ask(old, init(&format!("id-{number}"), None))));
    assert_eq!(full, Some(Refusal::Overloaded));
    let new = stage.fail_over();
    stage.world.run_ms(2 * KEPT_MS);
    stage.init(new, "newest", None);
    assert!(stage.has_sequences(pair) && stage.state(|machine| machine.transactions().get("id-0").is_none()));
    stage.end(new, "pending", pair, true, false);
    assert_eq!(stage.log(stage.at(0)), [first, second]);
}
