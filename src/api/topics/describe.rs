//! DescribeTopicPartitions (key 75, version 0; KIP-966): topic metadata in pages.
//!
//! - An empty topic list means all topics. Topics are sorted by name.
//! - A page holds at most the requested number of partitions, capped at [`DESCRIBED_PARTITIONS_MAX`]. Its cursor names
//!   the first partition that was left out. An unknown topic gets an error and does not count towards the limit.
//! - If the cursor's topic is not among those requested, or its partition is negative, each topic gets INVALID_REQUEST.
//! - `eligible_leader_replicas` and `last_known_elr` are always empty.
//! - As with Metadata, any node answers from its applied state. The leader id is −1 while no leader is known.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as PartitionOut, DescribeTopicPartitionsResponseTopic as TopicOut,
};
use kafka_protocol::messages::{ApiKey, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::api::errors::told;
use crate::api::resources::TOPIC_OPERATIONS;
use crate::api::resources::faults::check_name;
use crate::api::resources::replicas::Listing;
use crate::api::view::View;
use crate::api::{Call, Malformed, Reply};
use crate::config::limits::DESCRIBED_PARTITIONS_MAX;
use crate::log::LogStatus;
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::types::TopicId;
use crate::types::trees::CollectTree;

/// Answers DescribeTopicPartitions.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeTopicPartitionsRequest = call.decode("DescribeTopicPartitions")?;
    let status = call.api.cluster.status();
    let view = call.api.cluster.view_of(&status);
    let response = page(&request, &call.api.log.state(), &view, &status);
    Ok(Reply::now(&response, call.version))
}

fn page(
    request: &DescribeTopicPartitionsRequest,
    machine: &Machine,
    view: &View,
    status: &LogStatus,
) -> DescribeTopicPartitionsResponse {
    let from = request
        .cursor
        .as_ref()
        .map_or((String::new(), 0), |cursor| (cursor.topic_name.to_string(), cursor.partition_index));
    let all = request.topics.is_empty();
    let named: BTreeSet<&str> = if all {
        machine.topics().all_readable().map(|topic| topic.name.as_str()).collect_tree()
    } else {
        request.topics.iter().map(|topic| topic.name.as_str()).collect_tree()
    };
    if from.1 < 0 || !all && request.cursor.is_some() && !named.contains(from.0.as_str()) {
        return all_invalid(&named, all);
    }
    let remaining = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, DESCRIBED_PARTITIONS_MAX);
    let mut page = Page { view, listing: Listing::new(view, status), remaining, topics: Vec::new(), next: None };
    for name in named.range(from.0.as_str()..) {
        let first = if **name == *from.0 { usize::try_from(from.1).unwrap_or(0) } else { 0 };
        match machine.topics().readable_named(name) {
            _ if page.remaining == 0 => page.next = Some((name, 0)),
            Some(topic) => page.add(topic, machine.topics().public_id(topic.id), first),
            None => page.topics.push(unknown(name)),
        }
        if page.next.is_some() {
            break;
        }
    }
    let next = page.next.map(|(name, at)| Cursor::default().with_topic_name(topic_name(name)).with_partition_index(at));
    DescribeTopicPartitionsResponse::default().with_topics(page.topics).with_next_cursor(next)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

fn all_invalid(named: &BTreeSet<&str>, all: bool) -> DescribeTopicPartitionsResponse {
    let code = told(E::InvalidRequest, ApiKey::DescribeTopicPartitions);
    let one = |name: &&str| TopicOut::default().with_name(Some(topic_name(name))).with_error_code(code);
    // A request for all topics names none that could carry the error.
    let topics = if all { Vec::new() } else { named.iter().map(one).collect() };
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(None)
}

fn unknown(name: &str) -> TopicOut {
    let error = if check_name(name).is_ok() { E::UnknownTopicOrPartition } else { E::InvalidTopicException };
    TopicOut::default()
        .with_name(Some(topic_name(name)))
        .with_error_code(told(error, ApiKey::DescribeTopicPartitions))
        .with_topic_authorized_operations(TOPIC_OPERATIONS)
}

/// The page that is being built.
struct Page<'a> {
    view: &'a View,
    listing: Listing,
    /// How many more partitions fit.
    remaining: usize,
    topics: Vec<TopicOut>,
    /// Where the next page begins.
    next: Option<(&'a str, i32)>,
}

impl<'a> Page<'a> {
    fn add(&mut self, topic: &'a Topic, id: TopicId, first: usize) {
        let (count, replicas) = (topic.partitions.len(), self.listing.of(topic));
        let behind = count.min(first.saturating_add(self.remaining));
        let number = |at: usize| i32::try_from(at).expect("partition numbers are i32");
        let partition = |at| {
            PartitionOut::default()
                .with_partition_index(number(at))
                .with_leader_id(self.view.leader)
                .with_leader_epoch(self.view.leader_epoch)
                .with_replica_nodes(replicas.all.clone())
                .with_isr_nodes(replicas.in_sync.clone())
                .with_eligible_leader_replicas(Some(Vec::new()))
                .with_last_known_elr(Some(Vec::new()))
                .with_offline_replicas(replicas.offline.clone())
        };
        let partitions: Vec<PartitionOut> = (first..behind).map(partition).collect();
        self.remaining -= partitions.len();
        self.next = (behind < count).then(|| (topic.name.as_str(), number(behind)));
        self.topics.push(
            TopicOut::default()
                .with_name(Some(topic_name(&topic.name)))
                .with_topic_id(Uuid::from_bytes(id.0))
                .with_is_internal(id == offsets_topic::ID)
                .with_partitions(partitions)
                .with_topic_authorized_operations(TOPIC_OPERATIONS),
        );
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_topic_partitions_request::{Cursor as From, TopicRequest};
    use kafka_protocol::protocol::Decodable;

    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::api::encode;
    use crate::api::whole;

    /// The name, error code and partitions of each topic in the response, and the cursor.
    type Described = (Vec<(String, i16, Vec<i32>)>, Option<(String, i32)>);

    fn ask(topics: &[&str], limit: i32, from: Option<(&str, i32)>) -> Described {
        let machine = sample::machine(&[("b", 3, &[]), ("a", 2, &[]), ("c", 25, &[])]);
        let named = topics.iter().map(|name| TopicRequest::default().with_name(topic_name(name)));
        let cursor = from.map(|(name, at)| From::default().with_topic_name(topic_name(name)).with_partition_index(at));
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(named.collect())
            .with_response_partition_limit(limit)
            .with_cursor(cursor);
        let status = sample::status(3, Some(2));
        let response = page(&request, &machine, &sample::view(&status), &status);
        let mut bytes = whole(&encode(&response, 0));
        let read = DescribeTopicPartitionsResponse::decode(&mut bytes, 0).expect("own bytes are read");
        let topic = |topic: TopicOut| {
            let numbers = topic.partitions.iter().map(|part| part.partition_index).collect();
            (topic.name.map(|name| name.to_string()).unwrap_or_default(), topic.error_code, numbers)
        };
        let next = read.next_cursor.map(|next| (next.topic_name.to_string(), next.partition_index));
        (read.topics.into_iter().map(topic).collect(), next)
    }

    fn told(name: &str, numbers: std::ops::Range<i32>) -> (String, i16, Vec<i32>) {
        (name.to_owned(), 0, numbers.collect())
    }

    fn at(name: &str, number: i32) -> Option<(String, i32)> {
        Some((name.to_owned(), number))
    }

    #[test]
    fn describe_topic_partitions_pages_by_topic_name_without_gaps() {
        assert_eq!(ask(&[], 4, None), (vec![told("a", 0..2), told("b", 0..2)], at("b", 2)));
        assert_eq!(ask(&[], 4, Some(("b", 2))), (vec![told("b", 2..3), told("c", 0..3)], at("c", 3)));
        assert_eq!(ask(&[], 100, Some(("c", 3))), (vec![told("c", 3..23)], at("c", 23)), "our own bound");
        assert_eq!(ask(&[], 100, Some(("c", 23))), (vec![told("c", 23..25)], None));
        assert_eq!(ask(&[], 2, None), (vec![told("a", 0..2)], at("b", 0)), "full at the end of a topic");
        assert_eq!(ask(&[], 0, None), (vec![told("a", 0..1)], at("a", 1)), "a page has one at least");
        assert_eq!(ask(&[], -1, None), (vec![told("a", 0..1)], at("a", 1)));
    }

    #[test]
    fn a_describe_topic_partitions_cursor_past_a_topics_end_continues_with_the_next_topic() {
        assert_eq!(ask(&[], 4, Some(("b", 9))), (vec![told("b", 0..0), told("c", 0..4)], at("c", 4)));
        assert_eq!(ask(&[], 2, Some(("aa", 5))), (vec![told("b", 0..2)], at("b", 2)), "its topic was deleted");
        assert_eq!(ask(&[], 2, Some(("d", 0))), (vec![], None));
    }

    #[test]
    fn describe_topic_partitions_lists_topics_once_and_does_not_count_unknown_ones_toward_its_limit() {
        let unknown = |name: &str, code| (name.to_owned(), code, vec![]);
        let named = ask(&["b", "nobody", "b", "a", "not allowed"], 5, None);
        let topics = vec![told("a", 0..2), told("b", 0..3)];
        assert_eq!(named, (topics, at("nobody", 0)), "a page that is full ends before an unknown one too");
        let rest = ask(&["b", "nobody", "a", "not allowed"], 5, Some(("nobody", 0)));
        assert_eq!(rest, (vec![unknown("nobody", 3), unknown("not allowed", 17)], None));
    }

    #[test]
    fn an_invalid_describe_topic_partitions_cursor_gets_invalid_request() {
        assert_eq!(ask(&["b"], 5, Some(("a", 0))), (vec![("b".into(), 42, vec![])], None));
        assert_eq!(ask(&["b"], 5, Some(("b", -1))), (vec![("b".into(), 42, vec![])], None));
        assert_eq!(ask(&[], 5, Some(("b", -1))), (vec![], None));
    }

    #[test]
    fn describe_topic_partitions_lists_replicas_with_or_without_a_leader() {
        let machine = sample::machine(&[("a", 1, &[])]);
        let of = |leader| {
            let status = sample::status(3, leader);
            let view = sample::view(&status);
            let topic = page(&DescribeTopicPartitionsRequest::default(), &machine, &view, &status).topics.remove(0);
            let part = topic.partitions.into_iter().next().expect("its partition");
            assert_eq!((topic.topic_id.is_nil(), topic.is_internal, part.error_code), (false, false, 0));
            assert_eq!((part.replica_nodes.len(), part.isr_nodes.len(), part.offline_replicas.len()), (3, 3, 0));
            (part.leader_id.0, part.leader_epoch)
        };
        assert_eq!((of(Some(2)), of(None).0), ((2, 5), -1));
    }
}
