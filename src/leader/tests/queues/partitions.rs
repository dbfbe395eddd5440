//! A partition that appears under a group is queued from its first record.

use super::*;
use crate::state::command::{FeatureLevel, NewTopic};
use crate::state::queues::AWAITED_MAX;

const LATER: TopicPartition = first_of(9);

fn subscription(topics: impl IntoIterator<Item = String>) -> ShareRequest {
    let topics = Some(topics.into_iter().map(Into::into).collect());
    ShareRequest::Heartbeat(ShareHeartbeat { member: "1".into(), epoch: 0, rack: None, topics })
}

#[test]
fn a_subscription_to_a_missing_topic_takes_one_entry_and_outlasts_its_member_and_the_leader() {
    let mut rig = Rig::without_group();
    let before = rig.entries;
    (0..3).for_each(|_| drop(rig.call(subscription(["later".to_owned()]))));
    assert_eq!(rig.entries, before + 1);
    rig.elect(0);
    rig.create("later", LATER);
    rig.produce(LATER, 4);
    assert_eq!((rig.lag(), rig.stored().awaits("later")), (4, false));
}

#[test]
fn a_topic_whose_creation_is_in_flight_at_the_subscription_is_queued_from_its_start() {
    let mut rig = Rig::without_group();
    rig.send(A, subscription(["later".to_owned()]));
    rig.create("later", LATER);
    rig.produce(LATER, 4);
    rig.apply_all();
    assert_eq!(rig.lag(), 4);
}

#[test]
fn a_deleted_group_awaits_nothing_and_a_restored_topic_is_an_old_one() {
    let mut rig = Rig::new(&[ATOMIC], 0);
    rig.write(Command::DeleteTopics(vec![JOBS.topic]));
    assert!(rig.stored().awaits("jobs"));
    rig.call(ShareRequest::Delete);
    assert!(!rig.stored().awaits("jobs"));

    rig.call(heartbeat(A, 0));
    let configs = vec![(crate::types::restore::RESTORE_STATE.into(), "1".into())];
    rig.write(Command::CreateTopics(vec![NewTopic { id: LATER.topic, name: "jobs".into(), partitions: 1, configs }]));
    assert_eq!((rig.stored().queues.len(), rig.stored().awaits("jobs")), (0, false));
}

#[test]
fn a_group_forgets_the_topics_that_it_has_awaited_longest() {
    let mut rig = Rig::without_group();
    rig.call(subscription(["oldest".to_owned()]));
    rig.call(subscription((0..2 * AWAITED_MAX).map(|number| format!("missing-{number:04}"))));
    let awaited = ["oldest", "missing-0000", "missing-0999", "missing-1000"].map(|name| rig.stored().awaits(name));
    assert_eq!(awaited, [false, true, true, false]);
}

#[test]
fn below_feature_level_4_nothing_is_queued_early_and_the_rise_makes_up_for_that() {
    let (mut rig, added) = (Rig::new(&[], 0), TopicPartition { partition: 2, ..JOBS });
    rig.machine.set_feature_level(FeatureLevel::QUEUES);
    rig.call(subscription(["later".to_owned()]));
    rig.write(Command::CreatePartitions(vec![NewPartitions { topic: JOBS.topic, count: 3 }]));
    rig.produce(added, 3);
    assert_eq!((rig.lag(), rig.machine.to_bytes()[0]), (0, 13));
    rig.write(Command::RaiseFeatureLevel(FeatureLevel::EARLY_QUEUES));
    rig.call(subscription(["later".to_owned()]));
    assert_eq!((rig.lag(), rig.machine.to_bytes()[0]), (3, 14));
}
