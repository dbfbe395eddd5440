//! Scenarios in which a producer's epochs run out. The last EndTxn takes a new producer id while leadership moves.

use katomic::state::transactions::EPOCH_MAX;
use katomic::types::Refusal;

use super::super::faults::Fault;
use super::*;

impl Stage {
    /// Uses up the epochs of a transactional id at node 0. Returns its first and its last producer id and epoch.
    fn worn_out(&mut self, id: &str) -> (Pair, Pair) {
        let conn = self.open(0);
        let first = self.init(conn, id, None);
        super::super::trace::set_verbose(false);
        let last = (first.epoch..EPOCH_MAX).fold(first, |pair, _| self.end(conn, id, pair, false, true));
        super::super::trace::set_verbose(true);
        assert_eq!(last, Pair { epoch: EPOCH_MAX, ..first });
        (first, last)
    }
}

#[test]
fn an_end_txn_retry_at_the_maximum_epoch_gets_the_new_producer_id_without_ending_its_transaction() {
    let mut stage = Stage::new();
    let (first, last) = stage.worn_out("x");
    let (old, one, two) = (stage.open(0), stage.at(0), stage.at(1));
    let (a, b) = (stage.stage(old, "x", last, one, (0, 2), true), stage.stage(old, "x", last, two, (0, 1), true));
    stage.must(old, txn_offsets("x", last, nobody("g"), one, 7, true));
    // The commit succeeds, and the response with the next id is lost. The planned transfer aborts nothing.
    stage.fault(Fault::CutClients(0, false, true));
    let lost = stage.send(old, end("x", last, true, true));
    stage.world.run_ms(50);
    stage.fault(Fault::Transfer(0, Some(2)));
    stage.elect(2);
    assert_eq!(stage.answer(lost), None);
    // The client tries again, and again: what it sent first is read last. So is an abort, which it never asked for.
    let (late, later, new) = (stage.open(2), stage.open(2), stage.open(2));
    [late, later].into_iter().for_each(|conn| stage.hold(conn, true));
    let committing = stage.send(late, end("x", last, true, true));
    let aborting = stage.send(later, end("x", last, false, true));
    let next = stage.end(new, "x", last, true, true);
    assert!(next.producer_id != last.producer_id && next.epoch == 0, "{next:?} follows {last:?}");
    let c = stage.stage(new, "x", next, one, (0, 1), true);
    [late, later].into_iter().for_each(|conn| stage.hold(conn, false));
    assert_eq!(stage.answer(committing), Some(Response::Ended(next)));
    assert_eq!(refused(stage.answer(aborting)), Some(Refusal::InvalidTxnState));
    // A zombie has the epoch that is current now, of another id.
    let (zombie, _) = stage.batch("x", first, one, (1, 1), true);
    assert_eq!(refused(stage.ask(new, zombie)), Some(Refusal::InvalidProducerEpoch));
    for commit in [true, false] {
        assert_eq!(refused(stage.ask(new, end("x", first, commit, true))), Some(Refusal::InvalidProducerIdMapping));
    }
    let d = stage.stage(new, "x", next, one, (1, 1), true);
    stage.end(new, "x", next, true, true);
    assert_eq!((stage.offset("g", one), stage.log(one), stage.log(two)), (Some(7), vec![a, c, d], vec![b]));
}

#[test]
fn a_transaction_lost_at_the_maximum_epoch_is_stored_once_under_the_next_producer_id() {
    let mut stage = Stage::new();
    let (_, last) = stage.worn_out("x");
    let (old, at) = (stage.open(0), stage.at(0));
    stage.stage(old, "x", last, at, (0, 1), true);
    // The commit is in the log of a leader that has lost its followers.
    stage.fault(Fault::Isolate(0, true));
    let vain = stage.send(old, end("x", last, true, true));
    stage.world.run_ms(50);
    stage.elect(1);
    let new = stage.open(1);
    assert_eq!(refused(stage.ask(new, end("x", last, true, true))), Some(Refusal::TransactionLost));
    let next = stage.end(new, "x", last, false, true);
    assert!(next.producer_id != last.producer_id && next.epoch == 0, "{next:?} follows {last:?}");
    let again = stage.stage(new, "x", next, at, (0, 1), true);
    stage.fault(Fault::Isolate(0, false));
    assert!(claims_nothing(stage.answer(vain).as_ref()));
    assert_eq!(refused(stage.ask(new, end("x", last, true, true))), Some(Refusal::InvalidTxnState));
    stage.end(new, "x", next, true, true);
    assert_eq!(stage.log(at), [again]);
}
