//! DescribeTopicPartitions and its pagination.

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::Broker;

type Page = (Vec<(m::TopicName, i16, Vec<i32>)>, Option<(m::TopicName, i32)>);

fn page(client: &mut Client, names: &[&m::TopicName], limit: i32, from: Option<(&m::TopicName, i32)>) -> Page {
    let topics = names.iter().map(|name| TopicRequest::default().with_name((*name).clone())).collect();
    let cursor = from.map(|(name, at)| Cursor::default().with_topic_name(name.clone()).with_partition_index(at));
    let request = m::DescribeTopicPartitionsRequest::default()
        .with_topics(topics)
        .with_response_partition_limit(limit)
        .with_cursor(cursor);
    let response = client.ask(&request, 0).expect("an answer");
    let mut told: Vec<_> = response
        .topics
        .into_iter()
        .map(|topic| {
            let numbers = topic.partitions.iter().map(|part| part.partition_index).collect();
            (topic.name.expect("a name"), topic.error_code, numbers)
        })
        .collect();
    told.sort();
    (told, response.next_cursor.map(|next| (next.topic_name, next.partition_index)))
}

#[test]
fn describe_topic_partitions_continues_each_page_at_the_returned_cursor() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let (a, b) = (broker.topic(2), broker.topic(3));
    let unknown = m::TopicName(fresh("wire"));
    let names = [&unknown, &b, &a, &b];
    let (first, next) = page(&mut client, &names, 3, None);
    assert_eq!(first, [(a.clone(), 0, vec![0, 1]), (b.clone(), 0, vec![0])]);
    assert_eq!(next, Some((b.clone(), 1)));
    let (second, next) = page(&mut client, &names, 2, Some((&b, 1)));
    assert_eq!((second, next), (vec![(b.clone(), 0, vec![1, 2])], Some((unknown.clone(), 0))));
    let (third, next) = page(&mut client, &names, 2, Some((&unknown, 0)));
    assert_eq!((third, next), (vec![(unknown.clone(), 3, vec![])], None));
    let (all, next) = page(&mut client, &names, 2_000, None);
    assert_eq!((all.len(), next), (3, None));
    assert_eq!(page(&mut client, &[&a], 0, None), (vec![(a.clone(), 0, vec![0])], Some((a.clone(), 1))));
    assert_eq!(page(&mut client, &[&a], 9, Some((&a, 7))), (vec![(a.clone(), 0, vec![])], None));
}

#[test]
fn describe_topic_partitions_refuses_a_cursor_outside_the_requested_topics() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let (a, b) = (broker.topic(1), broker.topic(1));
    assert_eq!(page(&mut client, &[&b], 9, Some((&a, 0))), (vec![(b.clone(), 42, vec![])], None));
    assert_eq!(page(&mut client, &[&a], 9, Some((&b, 0))), (vec![(a.clone(), 42, vec![])], None));
    assert_eq!(page(&mut client, &[&a], 9, Some((&a, -1))), (vec![(a.clone(), 42, vec![])], None));
    let wrong = m::TopicName(StrBytes::from_static_str("not allowed"));
    assert_eq!(page(&mut client, &[&wrong], 9, None), (vec![(wrong.clone(), 17, vec![])], None));
}

#[test]
fn describe_topic_partitions_without_names_pages_through_all_topics() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let (a, b) = (broker.topic(1), broker.topic(2));
    let mut seen = Vec::new();
    let mut from = Some((a.clone(), 0));
    while let Some((name, at)) = from.take() {
        let (topics, next) = page(&mut client, &[], 1, Some((&name, at)));
        seen.extend(
            topics.into_iter().flat_map(|(name, _, numbers)| numbers.into_iter().map(move |at| (name.clone(), at))),
        );
        from = next.filter(|(next, _)| *next <= b);
    }
    seen.retain(|(name, _)| [&a, &b].contains(&name));
    assert_eq!(seen, [(a, 0), (b.clone(), 0), (b, 1)]);
}

#[test]
fn describe_topic_partitions_returns_the_topic_id_and_replicas() {
    let broker = Broker::start();
    let name = broker.topic(1);
    let topics = vec![TopicRequest::default().with_name(name.clone())];
    let request = m::DescribeTopicPartitionsRequest::default().with_topics(topics).with_response_partition_limit(9);
    let topic = broker.connect().ask(&request, 0).expect("an answer").topics.remove(0);
    assert_eq!(topic.topic_id, broker.topic_id(&name));
    assert_eq!((topic.is_internal, topic.topic_authorized_operations), (false, 3576));
    let part = &topic.partitions[0];
    assert!(part.leader_id.0 >= 0 && part.leader_epoch >= 0);
    assert_eq!((&part.replica_nodes, &part.isr_nodes), (&vec![part.leader_id], &vec![part.leader_id]));
    let none = Some(Vec::new());
    assert_eq!((&part.eligible_leader_replicas, &part.last_known_elr, part.offline_replicas.len()), (&none, &none, 0));
}
