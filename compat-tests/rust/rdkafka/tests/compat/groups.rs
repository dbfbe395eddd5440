//! Consumer groups.

use std::time::{Duration, Instant};

use rdkafka::admin::AdminOptions;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::types::RDKafkaErrorCode;

use crate::kit;

const PARTITIONS: i32 = 4;

async fn fill(topic: &str, label: &str) -> Vec<String> {
    let (producer, mut sent) = (kit::producer(&kit::main(), &[]), Vec::new());
    for partition in 0..PARTITIONS {
        let values = kit::numbered(&format!("{label}:{partition}:"), 5);
        kit::send_to(&producer, topic, partition, &values).await.expect("it is acknowledged");
        sent.extend(values);
    }
    sent
}

fn member(group: &str, topic: &str) -> StreamConsumer {
    let one = kit::consumer(&kit::main(), group, "read_committed");
    one.subscribe(&[topic]).unwrap();
    one
}

fn owned(member: &StreamConsumer) -> usize {
    member.assignment().map_or(0, |partitions| partitions.count())
}

/// Polls all members in turn, committing what each has processed, until done.
async fn until(members: &[&StreamConsumer], processed: &mut Vec<String>, what: &str, done: impl Fn(&[String]) -> bool) {
    let end = Instant::now() + kit::DEADLINE;
    while !done(processed) {
        assert!(Instant::now() < end, "{what}: {} processed", processed.len());
        for one in members {
            match tokio::time::timeout(Duration::from_millis(50), one.recv()).await {
                Ok(Ok(message)) => {
                    processed.push(kit::text(&message));
                    one.commit_message(&message, CommitMode::Sync).expect("it is committed");
                }
                // The client goes on by itself; the error matters only if nothing comes of that.
                Ok(Err(error)) => eprintln!("consumer: {error}"),
                Err(_) => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_rebalance() {
    let (topic, group) = (kit::topic_at(&kit::main(), "group", PARTITIONS).await, kit::unique("group"));
    let (mut processed, mut sent) = (Vec::new(), fill(&topic, "one").await);
    let first = member(&group, &topic);
    until(&[&first], &mut processed, "a single member reads all", |all| all.len() == 20).await;
    let second = member(&group, &topic);
    let share = |_: &[String]| owned(&first) == 2 && owned(&second) == 2;
    until(&[&first, &second], &mut processed, "two members share", share).await;
    sent.extend(fill(&topic, "two").await);
    until(&[&first, &second], &mut processed, "two members read all", |all| all.len() == 40).await;
    drop(second);
    until(&[&first], &mut processed, "the other takes over", |_| owned(&first) == 4).await;
    sent.extend(fill(&topic, "three").await);
    until(&[&first], &mut processed, "it reads all again", |all| all.len() == 60).await;
    drop(first);
    sent.extend(fill(&topic, "four").await);
    until(&[&member(&group, &topic)], &mut processed, "a later member resumes", |all| all.len() >= 80).await;
    // Committed after each record, and nobody died: so nothing was read twice either.
    processed.sort();
    sent.sort();
    assert_eq!(processed, sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn group_admin() {
    let (topic, group, admin) =
        (kit::topic_at(&kit::main(), "group", PARTITIONS).await, kit::unique("group"), kit::admin());
    let one = member(&group, &topic);
    until(&[&one], &mut Vec::new(), "it has its partitions", |_| owned(&one) == 4).await;
    one.commit(&kit::offsets(&topic, Some(3)), CommitMode::Sync).unwrap();
    let listed = |name: &str| {
        let all = one.fetch_group_list(None, kit::DEADLINE).expect("an answer");
        all.groups()
            .iter()
            .find(|group| group.name() == name)
            .map(|group| (group.state().to_owned(), group.members().len()))
    };
    assert_eq!(listed(&group), Some(("Stable".into(), 1)));
    let delete = async || admin.delete_groups(&[&group], &AdminOptions::new()).await.expect("an answer").remove(0);
    assert_eq!(delete().await, Err((group.clone(), RDKafkaErrorCode::NonEmptyGroup)));
    one.unsubscribe();
    let end = Instant::now() + kit::DEADLINE;
    while listed(&group) != Some(("Empty".into(), 0)) {
        assert!(Instant::now() < end, "it has left: {:?}", listed(&group));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(kit::committed(&one, &topic), Some(3));
    // `unsubscribe` does not wait until the member's removal is replicated, and this client does not retry.
    let mut deleted = delete().await;
    while deleted == Err((group.clone(), RDKafkaErrorCode::CoordinatorLoadInProgress)) && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(20)).await;
        deleted = delete().await;
    }
    assert_eq!(deleted, Ok(group.clone()));
    assert_eq!(listed(&group), None);
    assert_eq!(delete().await, Err((group.clone(), RDKafkaErrorCode::GroupIdNotFound)));
}
