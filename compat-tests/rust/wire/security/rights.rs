//! ACLs where Katomic's design differs from Kafka's: staged transactions, fetch sessions, patterns and the outbox.

use std::time::{Duration, Instant};

use super::*;
use crate::client::{Writer, batch};
use crate::fetching::{self, read_all};
use crate::transactions::Producer;

const TOPIC_DENIED: i16 = 29;
const ID_DENIED: i16 = 53;

fn with_ann(settings: &[&str]) -> Secured {
    let node = Secured::start(settings);
    node.run(
        "user create ann; topic create open; topic create closed; \
         acl create --allow-principal ann --operation read,write --topic open --group g --transactional-id x",
    );
    node
}

fn producer(node: &Secured, user: &str, id: &str) -> Producer {
    Producer::over(node.log_in(user), &m::TransactionalId(text(id)))
}

#[test]
fn a_denied_batch_aborts_its_transaction() {
    for staging in ["memory", "replicated"] {
        let node = with_ann(&[&format!("katomic.txn.staging={staging}")]);
        for (produce, end) in [(11, 4), (12, 5)] {
            let mut ann = producer(&node, "ann", "x");
            if end == 4 {
                assert_eq!(ann.add(&[&name("open")], 3), [0]);
            }
            assert_eq!(ann.produce(&name("open"), batch(ann.writer, 0, &["a"]), produce).0, 0);
            assert_eq!(ann.produce(&name("closed"), batch(ann.writer, 0, &["b"]), produce).0, TOPIC_DENIED);
            assert_ne!(ann.end(true, end).error_code, 0, "{staging}, EndTxn v{end}");
            assert_eq!(ann.end(false, end).error_code, 0, "{staging}, EndTxn v{end}");
        }
        assert_eq!(read_all(&mut node.log_in("admin"), &name("open"), 0), []);
    }
}

#[test]
fn neither_another_principal_nor_a_revoked_acl_aborts_acknowledged_transactional_writes() {
    let node = with_ann(&[]);
    node.run("user create eve; acl create --allow-principal eve --operation write --topic open");
    let mut ann = producer(&node, "ann", "x");
    assert_eq!(ann.produce(&name("open"), batch(ann.writer, 0, &["a"]), 12).0, 0);
    let mut eve = Producer { client: node.log_in("eve"), id: ann.id.clone(), writer: ann.writer };
    for (topic, writer) in
        [("open", ann.writer), ("closed", ann.writer), ("open", Writer { transactional: false, ..ann.writer })]
    {
        assert_eq!(eve.produce(&name(topic), batch(writer, 1, &["e"]), 12).0, ID_DENIED);
    }
    assert_eq!(eve.end(false, 5).error_code, ID_DENIED);
    node.run("acl delete --allow-principal ann --topic open");
    assert_eq!(ann.end(true, 5).error_code, 0);
    assert_eq!(read_all(&mut node.log_in("admin"), &name("open"), 0), [(0, "a".to_owned())]);
}

#[test]
fn one_principals_open_transactions_are_limited_together() {
    let node = with_ann(&["katomic.txn.principal.bytes.max=100000"]);
    let value = "v".repeat(60_000);
    let stage = |producer: &mut Producer| producer.produce(&name("open"), batch(producer.writer, 0, &[&value]), 12).0;
    let [mut first, mut second, mut third] = ["a", "b", "c"].map(|id| producer(&node, "admin", id));
    assert_eq!([stage(&mut first), stage(&mut second), stage(&mut producer(&node, "ann", "x"))], [0, 44, 0]);
    assert_eq!((first.end(true, 5).error_code, stage(&mut third)), (0, 0));
}

#[test]
fn a_fetch_session_is_checked_at_every_fetch_and_belongs_to_its_principal() {
    let node = with_ann(&[]);
    let (mut ann, mut admin) = (node.log_in("ann"), node.log_in("admin"));
    let mut full = fetching::request(&name("open"), &[(0, 0)]).with_session_epoch(0);
    full.topics.extend(fetching::request(&name("closed"), &[(0, 0)]).topics);
    let codes = |response: m::FetchResponse| -> Vec<i16> {
        response.responses.iter().flat_map(|topic| &topic.partitions).map(|part| part.error_code).collect()
    };
    let began = Instant::now();
    let opened = ann.ask(&full.clone().with_max_wait_ms(300), 11).unwrap();
    assert!(began.elapsed() >= Duration::from_millis(300), "a denied topic must not make the client spin");
    let next = m::FetchRequest::default().with_session_id(opened.session_id).with_session_epoch(1);
    assert_eq!(codes(opened), [0, TOPIC_DENIED]);

    assert_eq!(admin.ask(&next, 11).unwrap().error_code, 70, "FETCH_SESSION_ID_NOT_FOUND");
    admin.ask(&next.clone().with_session_epoch(-1), 11).unwrap();
    node.run("acl delete --allow-principal ann --topic open");
    assert_eq!(codes(ann.ask(&next, 11).unwrap()), [TOPIC_DENIED; 2]);
}

#[test]
fn a_regex_subscription_matches_only_topics_that_the_member_may_describe() {
    let node = with_ann(&[]);
    let mut ann = node.log_in("ann");
    let mut beat = m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(m::GroupId(text("g")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_regex(Some(text(".*")))
        .with_topic_partitions(Some(Vec::new()));
    let mut assigned = || {
        let response = ann.ask(&beat, 1).unwrap();
        assert_eq!(response.error_code, 0);
        beat.member_epoch = response.member_epoch;
        response.assignment.unwrap().topic_partitions.len()
    };
    assert_eq!(assigned(), 1);
    node.run("acl create --allow-principal ann --operation describe --topic closed");
    assert_eq!(assigned(), 2);
    node.run("acl delete --allow-principal ann --topic open,closed");
    assert_eq!(assigned(), 0);
}

#[test]
fn a_fused_commit_is_denied_as_a_whole() {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let node = with_ann(&["outbox.fused.enabled=true"]);
    let topic = |topic| {
        OffsetCommitRequestTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![OffsetCommitRequestPartition::default()])
    };
    let commit = m::OffsetCommitRequest::default()
        .with_group_id(m::GroupId(text("g")))
        .with_topics(vec![topic("open"), topic("closed")]);
    for (client_id, expected) in [("outbox.worker", [TOPIC_DENIED; 2]), ("other", [0, TOPIC_DENIED])] {
        let response = node.log_in("ann").named(client_id).ask(&commit, 8).unwrap();
        assert_eq!(response.topics.iter().map(|topic| topic.partitions[0].error_code).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn acl_audit_mode_logs_denials_without_enforcing_them() {
    let node = with_ann(&["katomic.acl.audit=true"]);
    node.run("topic produce open --user ann");
    assert!(!node.metrics().contains("katomic_acl_denials_total{"), "the CLI itself asks for nothing more");
    assert_eq!(node.run("topic produce closed --user ann; topic consume closed --user ann").trim(), PASSWORD);
    assert!(node.metrics().contains(r#"katomic_acl_denials_total{resource="topic",operation="write"} 1"#));
    assert!(node.log().lines().any(|line| line.contains("access denied") && line.contains("enforced=false")));
}

#[test]
fn a_rehearsal_needs_write_on_the_id_and_a_stuck_producer_is_listed_only_with_describe() {
    let node = with_ann(&[]);
    node.run(
        "user create eve; user create joe; acl create --allow-principal joe --operation describe --transactional-id x",
    );
    let run = |user: &str, words: &str| node.command(words).env("KATOMIC_USER", user).run();
    let mut ann = producer(&node, "ann", "x");
    let denied = run("joe", "txn abort x --next-commit").failed().err;
    assert!(denied.to_lowercase().contains("authoriz"), "{denied}");
    crate::open_transactions::send(&mut ann, &name("open"), "a");
    crate::open_transactions::commit(&mut ann);
    run("ann", "txn abort x --next-commit").ok();
    crate::open_transactions::send(&mut ann, &name("open"), "b");
    assert_eq!(ann.end(true, 5).error_code, kafka_protocol::error::ResponseError::TransactionAbortable.code());
    crate::harness::until("it is stuck", || node.log().contains("a producer is stuck"));
    assert!(run("joe", "txn list").ok().contains("stuck"));
    assert_eq!(run("eve", "txn list --json").ok().trim(), "[]");
}

#[test]
fn a_denial_says_why_wherever_the_response_has_a_message() {
    fn check<R: kafka_protocol::protocol::Request<Response: std::fmt::Debug>>(
        ann: &mut Client,
        request: R,
        version: i16,
    ) {
        let response = format!("{:?}", ann.ask(&request, version).unwrap());
        assert!(response.contains("The ACLs deny this operation"), "{response}");
    }
    let node = with_ann(&[]);
    let (ann, groups) = (&mut node.log_in("ann"), vec![m::GroupId(text("other"))]);
    check(ann, m::DescribeAclsRequest::default(), 3);
    check(ann, m::DescribeQuorumRequest::default(), 2);
    check(ann, m::DescribeClientQuotasRequest::default(), 1);
    check(ann, m::DescribeUserScramCredentialsRequest::default(), 0);
    check(ann, m::ListPartitionReassignmentsRequest::default(), 0);
    check(ann, m::AlterPartitionReassignmentsRequest::default(), 0);
    check(ann, m::RemoveRaftVoterRequest::default(), 0);
    check(ann, m::FindCoordinatorRequest::default().with_key(text("other")), 3);
    check(ann, m::FindCoordinatorRequest::default().with_coordinator_keys(vec![text("other")]), 4);
    check(ann, m::ConsumerGroupHeartbeatRequest::default().with_group_id(groups[0].clone()), 1);
    check(ann, m::ShareGroupHeartbeatRequest::default().with_group_id(groups[0].clone()), 1);
    check(ann, m::DeleteShareGroupOffsetsRequest::default().with_group_id(groups[0].clone()), 0);
    check(ann, m::DescribeShareGroupOffsetsRequest::default().with_groups(vec![Default::default()]), 0);
    check(ann, m::ConsumerGroupDescribeRequest::default().with_group_ids(groups.clone()), 1);
    check(ann, m::DescribeGroupsRequest::default().with_groups(groups.clone()), 6);
    check(ann, m::DeleteTopicsRequest::default().with_topic_names(vec![name("closed")]), 5);
    check(ann, crate::producing::request(&name("closed"), vec![(0, batch(crate::client::NO_PID, -1, &["a"]))]), 9);
    let without_message = ann.ask(&m::DescribeGroupsRequest::default().with_groups(groups), 5).unwrap();
    assert_eq!(without_message.groups[0].error_code, 30, "GROUP_AUTHORIZATION_FAILED");
}

#[test]
fn the_offsets_topic_needs_the_rights_of_any_topic() {
    let (node, view) = (with_ann(&[]), name(crate::group_offsets::view::OFFSETS));
    let mut ann = node.log_in("ann");
    let mut look = || {
        let listed = ann.ask(&m::MetadataRequest::default().with_topics(None), 12).unwrap().topics;
        let mut request = fetching::request(&view, &[(0, 0)]);
        request.topics[0].topic_id = uuid::Uuid::from_bytes(*b"consumer_offsets");
        let codes = [11, 13].map(|version| ann.fetch(&request, version).error_code);
        (listed.iter().any(|topic| topic.is_internal), codes, crate::offsets::list(&mut ann, &view, 0, -1, 10).0)
    };
    assert_eq!(look(), (false, [TOPIC_DENIED; 2], TOPIC_DENIED));
    node.run("acl create --allow-principal ann --operation read --topic __consumer_offsets");
    assert_eq!(look(), (true, [0; 2], 0));
}
