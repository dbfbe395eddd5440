//! Scenarios in which leadership moves.

use katomic::types::Refusal;

use super::super::faults::Fault;
use super::*;

#[test]
fn a_deposed_leader_does_not_answer_for_a_commit_it_never_saw() {
    let mut stage = Stage::new();
    let (old, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(old, "x", None);
    stage.must(old, add("x", pair, &[at]));
    let first = stage.stage(old, "x", pair, at, (0, 1), false);
    stage.end(old, "x", pair, true, false);
    // Cut off from the others, not from the client.
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let new = stage.open(1);
    stage.must(new, add("x", pair, &[at]));
    let second = stage.stage(new, "x", pair, at, (1, 1), false);
    let flipped = stage.ask(old, end("x", pair, true, false));
    assert!(claims_nothing(flipped.as_ref()), "L1 answers {flipped:?} from the commit before");
    stage.end(new, "x", pair, true, false);
    assert_eq!(stage.log(at), [first, second]);
}

#[test]
fn a_deposed_leader_does_not_fence_a_tv2_producer_with_a_newer_epoch() {
    let mut stage = Stage::new();
    let (old, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(old, "x", None);
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let new = stage.open(1);
    // Lost with the term, aborted: the epoch is bumped at L2 only.
    stage.stage(new, "x", pair, at, (0, 1), true);
    assert_eq!(refused(stage.ask(new, end("x", pair, true, true))), Some(Refusal::TransactionLost));
    let pair = stage.end(new, "x", pair, false, true);
    let kept = stage.stage(new, "x", pair, at, (0, 1), true);
    for flipped in [end("x", pair, true, true), stage.batch("x", pair, at, (1, 1), true).0] {
        let answer = stage.ask(old, flipped);
        assert!(claims_nothing(answer.as_ref()), "L1 answers {answer:?}: a needless fatal");
    }
    stage.end(new, "x", pair, true, true);
    assert_eq!(stage.log(at), [kept]);
}

#[test]
fn a_timed_out_end_txn_is_applied_once_and_its_retry_succeeds() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    let number = stage.stage(conn, "x", pair, at, (0, 1), true);
    // The leader hears no follower, so nothing commits. The followers hear it, so it keeps leading.
    stage.fault(Fault::OneWay(0, true, true));
    let first = stage.send(conn, end("x", pair, true, true));
    stage.world.run_ms(4_000);
    let answer = stage.answer(first);
    assert_eq!(refused(answer.clone()), Some(Refusal::FateUnknown), "{answer:?}");
    assert!(claims_nothing(stage.ask(conn, end("x", pair, true, true)).as_ref()), "it is not proposed again");
    stage.fault(Fault::OneWay(0, true, false));
    stage.world.run_ms(500);
    let next = stage.end(conn, "x", pair, true, true);
    assert_eq!(next.epoch, pair.epoch + 1, "one bump");
    assert_eq!(stage.log(at), [number]);
}

#[test]
fn a_transaction_that_outgrew_one_entry_outlives_its_leader() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    let batches: Vec<_> = (0..20).map(|batch| stage.stage(conn, "x", pair, at, (batch, 1), true)).collect();
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let new = stage.open(1);
    assert!(stage.log(at).is_empty());
    stage.end(new, "x", pair, true, true);
    assert_eq!(stage.log(at), batches);
}

#[test]
fn a_memory_staging_leader_continues_logged_transactions_but_loses_its_own() {
    // Nodes differ: 0 stages in the log, 1 in memory, 2 in the log again.
    let mut stage = Stage::staging([Staging::Replicated, Staging::Memory, Staging::Replicated]);
    let (conn, at) = (stage.open(0), stage.at(0));
    let (kept, idle) = (stage.init(conn, "kept", None), stage.init(conn, "idle", None));
    let first = stage.stage(conn, "kept", kept, at, (0, 1), true);
    // On its way when node 0 is cut off: never acknowledged, and sent again.
    stage.fault(Fault::Isolate(0, true));
    let (request, second) = stage.batch("kept", kept, at, (1, 1), true);
    let unheard = stage.ask(conn, request.clone());
    assert!(claims_nothing(unheard.as_ref()), "no ack before the log has it: {unheard:?}");
    stage.elect(1);
    let new = stage.open(1);
    stage.must(new, request);
    stage.stage(new, "idle", idle, at, (0, 1), true);
    stage.fault(Fault::Isolate(0, false));
    stage.fault(Fault::Isolate(1, true));
    stage.elect(2);
    let newest = stage.open(2);
    let third = stage.stage(newest, "kept", kept, at, (2, 1), true);
    stage.stage(newest, "idle", idle, at, (1, 1), true);
    assert_eq!(refused(stage.ask(newest, end("idle", idle, true, true))), Some(Refusal::TransactionLost));
    stage.end(newest, "idle", idle, false, true);
    stage.end(newest, "kept", kept, true, true);
    assert_eq!(stage.log(at), [first, second, third]);
}

#[test]
fn a_replicated_tv1_transaction_survives_two_leaders_and_a_power_loss() {
    let mut stage = Stage::staging([Staging::Replicated; 3]);
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    stage.must(conn, add("x", pair, &[at]));
    stage.must(conn, add_group("x", pair, "g"));
    let first = stage.stage(conn, "x", pair, at, (0, 2), false);
    stage.must(conn, txn_offsets("x", pair, nobody("g"), at, 7, false));
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let conn = stage.open(1);
    let second = stage.stage(conn, "x", pair, at, (2, 1), false);
    stage.fault(Fault::Isolate(0, false));
    (0..NODES).for_each(|node| stage.world.crash(node));
    (0..NODES).for_each(|node| stage.world.start(node));
    stage.elect(2);
    let conn = stage.open(2);
    assert_eq!(stage.offset("g", at), None, "nothing is visible before the commit");
    stage.end(conn, "x", pair, true, false);
    stage.end(conn, "x", pair, true, false);
    assert_eq!(stage.offset("g", at), Some(7));
    assert_eq!(stage.log(at), [first, second]);
}

#[test]
fn a_leader_stages_nothing_after_its_hand_over_entry_even_if_the_transfer_fails() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let (open, clean) = (stage.init(conn, "open", None), stage.init(conn, "clean", None));
    let moved = stage.stage(conn, "open", open, at, (0, 1), true);
    // Other data under the same sequences aborts this one in memory alone: only the list knows of it.
    let aborted = stage.init(conn, "aborted", None);
    stage.stage(conn, "aborted", aborted, at, (0, 1), true);
    stage.stage(conn, "aborted", aborted, at, (0, 2), true);
    let applied = |world: &World| world.places[0].node.as_ref().expect("it runs").applied;
    let before = applied(&stage.world);
    stage.fault(Fault::Transfer(0, Some(1)));
    // The step of the open transaction and the list are applied. Then the leader's messages are lost.
    let listed = stage.world.run_until(WITHIN_MS, |world| applied(world) == before + 2);
    assert!(listed);
    stage.fault(Fault::OneWay(0, false, true));
    let (request, _) = stage.batch("clean", clean, at, (0, 1), true);
    let late = stage.ask(conn, request);
    assert!(claims_nothing(late.as_ref()), "it stages nothing more: {late:?}");
    stage.elect(1);
    let new = stage.open(1);
    let kept = stage.stage(new, "clean", clean, at, (0, 1), true);
    stage.end(new, "clean", clean, true, true);
    stage.end(new, "open", open, true, true);
    let other = stage.at(1);
    stage.stage(new, "aborted", aborted, other, (0, 1), true);
    assert_eq!(refused(stage.ask(new, end("aborted", aborted, true, true))), Some(Refusal::TransactionLost));
    assert_eq!(stage.log(at), [kept, moved]);
}

#[test]
fn a_transaction_whose_begin_was_lost_can_be_aborted() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    // The last EndTxn in the log is a commit, which an abort would otherwise contradict.
    stage.must(conn, add("x", pair, &[at]));
    let committed = stage.stage(conn, "x", pair, at, (0, 1), false);
    stage.end(conn, "x", pair, true, false);
    stage.fault(Fault::Isolate(0, true));
    let (produce, _) = stage.batch("x", pair, at, (1, 1), false);
    for request in [add("x", pair, &[at]), produce] {
        let answer = stage.ask(conn, request);
        assert!(claims_nothing(answer.as_ref()), "nothing is acknowledged before the marker: {answer:?}");
    }
    stage.elect(1);
    let new = stage.open(1);
    stage.must(new, add("x", pair, &[at]));
    stage.end(new, "x", pair, false, false);
    assert_eq!(stage.log(at), [committed]);
}

#[test]
fn a_commit_that_failed_on_a_deleted_topic_also_fails_at_the_next_leader() {
    let mut stage = Stage::new();
    let (conn, other, at) = (stage.open(0), stage.open(0), stage.at(0));
    stage.create(conn, "b", 1);
    let (id, gone) = (stage.world.topics["b"].0, stage.world.partition("b", 0));
    let pair = stage.init(conn, "x", None);
    stage.stage(conn, "x", pair, at, (0, 1), true);
    stage.stage(conn, "x", pair, gone, (0, 1), true);
    // The deletion stands in front of the commit in the log, and was not applied when the commit was decided.
    stage.fault(Fault::OneWay(0, true, true));
    stage.send(other, Request::DeleteTopics(vec![id]));
    stage.world.run_ms(20);
    let lost = stage.send(conn, end("x", pair, true, true));
    stage.world.run_ms(20);
    stage.fault(Fault::CutClients(0, false, true));
    stage.fault(Fault::OneWay(0, true, false));
    stage.world.run_ms(300);
    assert!(stage.answer(lost).is_none(), "the answer is lost");
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let new = stage.open(1);
    assert_eq!(refused(stage.ask(new, end("x", pair, true, true))), Some(Refusal::TransactionLost));
    stage.end(new, "x", pair, false, true);
    assert!(stage.log(at).is_empty());
}

#[test]
fn a_deposed_leader_acknowledges_nothing() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    stage.stage(conn, "x", pair, at, (0, 1), true);
    stage.fault(Fault::Isolate(0, true));
    stage.elect(1);
    let (request, _) = stage.batch("x", pair, at, (1, 1), true);
    let answer = stage.ask(conn, request);
    assert!(claims_nothing(answer.as_ref()), "{answer:?}");
}

#[test]
fn an_acknowledged_commit_survives_power_loss_on_all_nodes() {
    let mut stage = Stage::new();
    let (conn, at) = (stage.open(0), stage.at(0));
    let pair = stage.init(conn, "x", None);
    let number = stage.stage(conn, "x", pair, at, (0, 1), true);
    stage.end(conn, "x", pair, true, true);
    for node in 0..3 {
        stage.world.crash(node);
    }
    (0..3).for_each(|node| stage.world.start(node));
    stage.elect(2);
    let conn = stage.open(2);
    let again = stage.end(conn, "x", pair, true, true);
    assert_eq!(again.epoch, pair.epoch + 1, "the retry finds the outcome");
    assert_eq!(stage.log(at), [number]);
}

/// A voter restarts within the lease that it promised the leader, while the third node asks for votes. The invariant
/// `stale_leader` checks that the lease has ended before that node leads.
#[test]
fn a_restarted_voter_elects_no_new_leader_during_the_old_leaders_lease() {
    // Node 1 asks every 400 to 800 ms, so some of these restarts come just before it does.
    for delay_ms in (3_000..3_800).step_by(100) {
        let mut stage = Stage::new();
        for (from, to) in [(0, 1), (1, 0)] {
            stage.fault(Fault::Cut(from, to, true));
        }
        stage.world.places[1].may_stand = true;
        stage.world.run_ms(delay_ms);
        stage.world.kill(2);
        stage.world.start(2);
        // Node 2 compares logs with the others. It is cut off before the next heartbeat renews its promise.
        stage.world.run_ms(20);
        stage.fault(Fault::Cut(0, 2, true));
        assert_eq!(stage.world.with(0, |log| log.leased().is_some()), Some(true));
        stage.elect(1);
    }
}
