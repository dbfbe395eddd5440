//! Tests which node answers DescribeProducers while another node leads. A single-node wire test cannot show that.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::api::cluster::metadata::sample;
use crate::api::tests::standing::{ask, name, node};
use crate::log::LogStatus;

/// Codes of `t` 0, of `t` 9 and of a topic that does not exist.
async fn codes(api: &Api) -> Vec<i16> {
    let topic =
        |of, numbers: &[i32]| TopicRequest::default().with_name(name(of)).with_partition_indexes(numbers.to_vec());
    let topics = vec![topic("t", &[0, 9, 0]), topic("u", &[0]), topic("t", &[9])];
    let request = DescribeProducersRequest::default().with_topics(topics);
    let response: DescribeProducersResponse = ask(api, ApiKey::DescribeProducers, &request, 0).await;
    response.topics.into_iter().flat_map(|topic| topic.partitions).map(|part| part.error_code).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_describes_producers_only_while_in_sync_and_for_known_partitions() {
    let mut api = node(sample::settings()).await;
    assert_eq!(codes(&api).await, [0, 3, 3], "what is named twice is answered once");
    let follower = LogStatus { serving: false, ..sample::status(3, Some(2)) };
    api.cluster.pretended = Some(follower.clone());
    assert_eq!(codes(&api).await, [0, 6, 6]);
    let mut away = follower;
    away.members[0].in_sync = false;
    api.cluster.pretended = Some(away);
    assert_eq!(codes(&api).await, [6, 6, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn list_transactions_is_empty_on_a_follower_and_retriable_without_a_serving_leader() {
    let mut api = node(sample::settings()).await;
    let asleep = StrBytes::from_static_str("Asleep");
    for (leader, code, unknown) in [(Some(2), 0, 1), (Some(1), 14, 0), (None, 14, 0)] {
        api.cluster.pretended = Some(LogStatus { serving: false, ..sample::status(3, leader) });
        let request = ListTransactionsRequest::default().with_state_filters(vec![asleep.clone()]);
        let response: ListTransactionsResponse = ask(&api, ApiKey::ListTransactions, &request, 2).await;
        assert_eq!((response.error_code, response.unknown_state_filters.len()), (code, unknown), "{leader:?}");
        assert_eq!(response.transaction_states, []);
    }
}

#[test]
fn a_transactional_id_pattern_is_size_limited_and_cannot_escape_its_anchors() {
    let whole = |pattern: &str| whole_match(pattern, Alphabet::Unicode, PATTERN_BYTES_MAX);
    let matches = |pattern: &str, id: &str| whole(pattern).is_ok_and(|pattern| pattern.is_match(id));
    assert!(matches("a|ab", "ab") && !matches("a", "ab") && !matches("b", "ab") && !matches("a", "a\n"));
    assert!(whole("a)|(?:b").is_err(), "it is two halves of what is around it");
    assert!(whole("(((a{99}){99}){99}){99}").is_err(), "too large once compiled");
}
