//! Tests of the stream between two standbys, without a network.

use proptest::prelude::*;

use super::*;
use crate::state::command::{Batch, StampedStep, TxnStep};
use crate::testing::fuzz::{cases, damage, damaged, held_by};
use crate::types::record_batch::sample;
use crate::types::{LogIndex, ProducerIdAndEpoch, TopicId, TopicPartition};

const TERM: Term = Term(3);

fn step(id: &str, records: &[u8]) -> StampedStep {
    let to = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
    let step = TxnStep {
        transactional_id: id.to_owned(),
        producer: ProducerIdAndEpoch { producer_id: 7, epoch: 1 },
        stage_id: None,
        number: 0,
        doomed: false,
        partitions: vec![to],
        groups: vec!["g".to_owned()],
        offsets: Vec::new(),
        batches: vec![Batch::new(to, &sample::batch((7, 1), 0, 1, true, records))],
    };
    StampedStep { step, offsets: Vec::new(), partial: false }
}

fn add(id: &str, records: &[u8]) -> StandbyChange {
    StandbyChange::Add(id.into(), LogIndex(9), step(id, records))
}

fn joined(pieces: Option<Vec<Bytes>>) -> Bytes {
    pieces.unwrap().concat().into()
}

fn leader(voters: u64) -> Standbys {
    let leader = Standbys::new(1);
    leader.set_voters(vec![(1..=voters).collect()]);
    leader.begin(TERM);
    leader
}

/// Returns a follower that has the leader's copy, and has acknowledged it.
fn follower(leader: &Standbys, node: u64) -> (Standbys, Arc<Subscription>) {
    let (follower, (subscription, copy)) = (Standbys::new(node), leader.subscribe(TERM, node).unwrap());
    leader.acknowledged(&subscription, follower.receive_copy(joined(Some(copy)), TERM).unwrap());
    (follower, subscription)
}

/// Delivers the queued messages, and returns the number that a majority newly holds.
fn deliver(leader: &Standbys, (follower, subscription): &(Standbys, Arc<Subscription>)) -> Option<u64> {
    leader.acknowledged(subscription, follower.receive_changes(joined(leader.take_queued(subscription))).unwrap())
}

#[test]
fn a_follower_gets_the_leaders_stages_from_the_copy_and_the_changes() {
    let leader = leader(3);
    leader.send(TERM, [add("a", b"one"), add("b", b"two")].into_iter(), &mut Vec::new());
    let follower = follower(&leader, 2);
    leader.send(TERM, [add("a", b"three"), StandbyChange::Drop("b".into())].into_iter(), &mut Vec::new());
    assert_eq!(deliver(&leader, &follower), Some(4));
    assert_eq!(follower.0.bytes(), leader.bytes());
    let stages = Standby::decode(joined(follower.0.answer(TERM))).unwrap().into_stages().unwrap();
    assert_eq!(Vec::from_iter(stages.keys().map(|id| &**id)), ["a"]);
    assert_eq!(
        (stages["a"].name, &stages["a"].steps[..]),
        (LogIndex(9), &[step("a", b"one"), step("a", b"three")][..])
    );
}

#[test]
fn a_message_is_held_by_three_of_five_voters_and_memory_needs_four() {
    let leader = leader(5);
    let followers = [2, 3].map(|node| follower(&leader, node));
    assert_eq!(leader.holders(TERM), (vec![1, 2, 3], Cover::Incomplete));
    let fourth = follower(&leader, 4);
    assert_eq!(leader.holders(TERM).1, Cover::Complete);
    assert_eq!(leader.send(TERM, [add("a", b"one")].into_iter(), &mut Vec::new()), None);
    assert_eq!(followers.each_ref().map(|follower| deliver(&leader, follower)), [None, Some(1)]);
    leader.unsubscribe(&fourth.1);
    assert_eq!(leader.holders(TERM).1, Cover::Incomplete);
}

#[test]
fn a_node_that_has_answered_a_collection_takes_no_more_of_that_term() {
    let leader = leader(3);
    let (follower, subscription) = follower(&leader, 2);
    leader.send(TERM, [add("a", b"one")].into_iter(), &mut Vec::new());
    follower.answer(TERM).unwrap();
    let refused = follower.receive_changes(joined(leader.take_queued(&subscription)));
    assert!(matches!(refused, Err(StandbyError::Stale)));
    let copy = joined(leader.answer(TERM));
    assert!(matches!(follower.receive_copy(copy.clone(), TERM), Err(StandbyError::Stale)));
    // After a restart, the durable vote has the same effect.
    assert!(matches!(Standbys::new(2).receive_copy(copy.clone(), Term(4)), Err(StandbyError::Stale)));
    // The deposed leader's own standby is sealed too.
    leader.send(TERM, [add("a", b"two")].into_iter(), &mut Vec::new());
    assert_eq!((joined(leader.answer(TERM)), leader.take_queued(&subscription)), (copy, None));
}

#[test]
fn a_follower_refuses_a_gap_and_skips_what_another_connection_has_brought() {
    let leader = leader(3);
    let (follower, subscription) = follower(&leader, 2);
    let frames = [b"one", b"two"].map(|records| {
        leader.send(TERM, [add("a", records)].into_iter(), &mut Vec::new());
        joined(leader.take_queued(&subscription))
    });
    assert!(matches!(follower.receive_changes(frames[1].clone()), Err(StandbyError::Gap)));
    assert_eq!([0, 1, 0].map(|at| follower.receive_changes(frames[at].clone()).unwrap()), [1, 2, 1]);
    assert_eq!(follower.bytes(), leader.bytes());
}

#[test]
fn a_followers_standby_and_its_queue_on_the_leader_are_bounded() {
    let leader = leader(3);
    let ((follower, subscription), slow) = (follower(&leader, 2), follower(&leader, 3));
    let received = [(); 8].map(|()| {
        leader.send(TERM, [add("a", &vec![0; STANDBY_BYTES_MAX / 4])].into_iter(), &mut Vec::new());
        follower.receive_changes(joined(leader.take_queued(&subscription)))
    });
    assert!(received[2].is_ok() && matches!(received[3], Err(StandbyError::TooLarge)));
    assert!(follower.bytes() <= STANDBY_BYTES_MAX);
    assert_eq!(leader.take_queued(&slow.1), None);
    assert!(matches!(Standby::decode(joined(leader.answer(TERM))), Err(StandbyError::TooLarge)));
}

proptest! {
    #![proptest_config(cases(2_000))]

    #[test]
    fn a_damaged_frame_of_the_standby_is_refused_or_leaves_stages_that_can_be_recovered(damage in damage()) {
        let leader = leader(3);
        let (follower, subscription) = follower(&leader, 2);
        leader.send(TERM, [add("a", b"one"), add("b", b"two"), StandbyChange::Drop("a".into())].into_iter(), &mut Vec::new());
        let body = Bytes::from(damaged(&joined(leader.take_queued(&subscription)), &damage));
        let (_, held) = held_by(|| {
            let _ = follower.receive_changes(body.clone());
            let _ = Standbys::new(3).receive_copy(body.clone(), TERM);
        });
        // Serde reserves up to 1 MiB on the word of a list's length.
        prop_assert!(held < 4 << 20, "{held} bytes held for {}", body.len());
        prop_assert!(Standby::decode(joined(follower.answer(TERM))).unwrap().into_stages().is_ok());
    }
}
