//! Fetch sessions (KIP-227): the content and order of incremental responses, and the errors for an unknown session or a
//! wrong epoch.

use std::time::{Duration, Instant};

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use uuid::Uuid;

use super::client::{Client, LONG_POLL_MS, NO_PID, batch, records_of};
use super::fetching::request;
use super::harness::{Broker, Cluster, Node, chosen_binary, katomic, until};
use super::producing::produce;
use super::requests::new_topic;

const NOT_FOUND: i16 = 70;
const WRONG_EPOCH: i16 = 71;
const OTHER_TOPIC_IDS: i16 = 106;

/// One topic's session, as its client knows it.
#[derive(Clone)]
struct Session {
    topic: m::TopicName,
    topic_id: Uuid,
    version: i16,
    id: i32,
    epoch: i32,
}

/// (partition, error, records) of an answer.
type Told = Vec<(i32, i16, usize)>;

fn told(response: &m::FetchResponse) -> Told {
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    let records = |part: &m::fetch_response::PartitionData| records_of(part.records.clone().unwrap_or_default()).len();
    parts.map(|part| (part.partition_index, part.error_code, records(part))).collect()
}

impl Session {
    /// Before there is one.
    fn none(broker: &Broker, topic: &m::TopicName, version: i16) -> Self {
        Self { topic: topic.clone(), topic_id: broker.topic_id(topic), version, id: 0, epoch: 0 }
    }

    /// Begun with these partitions, each read from its start.
    fn begin(broker: &Broker, client: &mut Client, topic: &m::TopicName, version: i16, parts: &[i32]) -> Self {
        let mut session = Self::none(broker, topic, version);
        let parts: Vec<_> = parts.iter().map(|part| (*part, 0)).collect();
        let response = session.ask(client, &parts, &[]);
        assert_eq!(response.error_code, 0);
        assert_eq!(told(&response).len(), parts.len(), "a full answer names all");
        assert!(response.session_id > 0, "{response:?}");
        (session.id, session.epoch) = (response.session_id, 1);
        session
    }

    fn request(&self, parts: &[(i32, i64)], forgotten: &[i32]) -> m::FetchRequest {
        let mut request = request(&self.topic, parts).with_session_id(self.id).with_session_epoch(self.epoch);
        request.topics[0].topic_id = self.topic_id;
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let forgotten = ForgottenTopic::default()
            .with_topic(self.topic.clone())
            .with_topic_id(self.topic_id)
            .with_partitions(forgotten.to_vec());
        request.forgotten_topics_data = vec![forgotten];
        request.forgotten_topics_data.retain(|topic| !topic.partitions.is_empty());
        request
    }

    fn ask(&self, client: &mut Client, parts: &[(i32, i64)], forgotten: &[i32]) -> m::FetchResponse {
        client.ask(&self.request(parts, forgotten), self.version).expect("an answer")
    }

    /// Goes on with what changed; (partition, error, records) of what is new.
    fn next(&mut self, client: &mut Client, parts: &[(i32, i64)], forgotten: &[i32]) -> Told {
        let response = self.ask(client, parts, forgotten);
        assert_eq!((response.error_code, response.session_id), (0, self.id), "{response:?}");
        self.epoch += 1;
        told(&response)
    }
}

fn write(client: &mut Client, topic: &m::TopicName, partition: i32, value: &str) {
    produce(client, topic, vec![(partition, batch(NO_PID, -1, &[value]))], 9);
}

#[test]
fn an_incremental_fetch_returns_only_partitions_with_unread_records() {
    let broker = Broker::start();
    for version in [7, 11, 12, 13, 18] {
        let (topic, mut client) = (broker.topic(3), broker.connect());
        let mut session = Session::begin(&broker, &mut client, &topic, version, &[0, 1, 2]);
        assert_eq!(session.next(&mut client, &[], &[]), [], "v{version}");
        write(&mut client, &topic, 1, "a");
        assert_eq!(session.next(&mut client, &[], &[]), [(1, 0, 1)], "v{version}");
        assert_eq!(session.next(&mut client, &[], &[]), [(1, 0, 1)], "v{version}: its client has not gone on");
        assert_eq!(session.next(&mut client, &[(1, 1)], &[]), [], "v{version}");
        // The last write may reach the session only during the fetch, and then comes last in any case.
        write(&mut client, &topic, 2, "c");
        write(&mut client, &topic, 1, "b");
        assert_eq!(session.next(&mut client, &[], &[]), [(2, 0, 1), (1, 0, 1)], "v{version}");
    }
}

#[test]
fn a_fetch_session_adds_and_forgets_partitions_and_closes_with_the_last_one() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(3), broker.connect());
    (0..3).for_each(|partition| write(&mut client, &topic, partition, "a"));
    for version in [12, 13] {
        let mut session = Session::begin(&broker, &mut client, &topic, version, &[0]);
        assert_eq!(session.next(&mut client, &[(2, 0), (1, 1)], &[0]), [(2, 0, 1), (1, 0, 0)], "bounds are news");
        assert_eq!(session.next(&mut client, &[], &[0, 2]), [], "one was forgotten before");
        let last = session.ask(&mut client, &[], &[1]);
        assert_eq!((last.error_code, last.session_id, told(&last)), (0, 0, vec![]));
        assert_eq!(session.ask(&mut client, &[], &[]).error_code, NOT_FOUND);
    }
}

#[test]
fn an_incremental_fetch_with_a_wrong_session_epoch_or_id_is_refused() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 11, &[0]);
    session.next(&mut client, &[], &[]);
    for epoch in [1, 3, i32::MAX, -2] {
        let wrong = Session { epoch, ..session.clone() };
        let response = wrong.ask(&mut client, &[(0, 0)], &[]);
        assert_eq!((response.error_code, response.session_id, told(&response)), (WRONG_EPOCH, 0, vec![]), "{epoch}");
    }
    let by_id = Session { version: 13, ..session.clone() };
    assert_eq!(by_id.ask(&mut client, &[], &[]).error_code, OTHER_TOPIC_IDS);
    assert_eq!(session.next(&mut client, &[], &[]), [], "what was refused changed nothing");
    let unknown = Session { id: session.id ^ 1, ..session.clone() };
    assert_eq!(unknown.ask(&mut client, &[], &[]).error_code, NOT_FOUND);
    assert_eq!(Session { id: 0, ..session }.ask(&mut client, &[], &[]).error_code, NOT_FOUND);
    let session = Session::begin(&broker, &mut client, &topic, 17, &[0]);
    assert_eq!(Session { version: 12, ..session }.ask(&mut client, &[], &[]).error_code, OTHER_TOPIC_IDS);
}

#[test]
fn a_full_fetch_ends_the_session_that_it_names() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let first = Session::begin(&broker, &mut client, &topic, 12, &[0]);
    let response = Session { epoch: 0, ..first.clone() }.ask(&mut client, &[(0, 0)], &[]);
    assert_eq!((response.error_code, told(&response)), (0, vec![(0, 0, 0)]));
    assert_eq!(first.ask(&mut client, &[], &[]).error_code, NOT_FOUND);
    let mut second = Session { id: response.session_id, ..first };
    assert_eq!(second.next(&mut client, &[], &[]), []);
    // How a client takes its leave: Java's sends this when it closes.
    let response = Session { epoch: -1, ..second.clone() }.ask(&mut client, &[], &[]);
    assert_eq!((response.error_code, response.session_id, told(&response)), (0, 0, vec![]));
    assert_eq!(second.ask(&mut client, &[], &[]).error_code, NOT_FOUND);
    // librdkafka's every fetch.
    let response = Session { id: 0, epoch: -1, ..second }.ask(&mut client, &[(0, 0)], &[]);
    assert_eq!((response.error_code, response.session_id, told(&response).len()), (0, 0, 1));
}

#[test]
fn a_fetch_session_returns_records_again_after_a_lost_response() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 17, &[0]);
    write(&mut client, &topic, 0, "a");
    let mut lost = broker.connect();
    lost.send(&session.request(&[], &[]), session.version);
    until("the broker has taken the fetch", || session.ask(&mut client, &[], &[]).error_code == WRONG_EPOCH);
    drop(lost);
    // A client that goes on all the same is told of the records,
    session.epoch += 1;
    assert_eq!(session.next(&mut client, &[], &[]), [(0, 0, 1)]);
    // and so is one that begins anew, as they all do.
    let anew = Session { epoch: 0, ..session }.ask(&mut client, &[(0, 0)], &[]);
    assert_eq!((anew.error_code, told(&anew)), (0, vec![(0, 0, 1)]));
}

#[test]
fn a_fetch_session_rotates_through_partitions_when_max_bytes_is_small() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(3), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 12, &[0, 1, 2]);
    let value = "x".repeat(1_000);
    (0..3).for_each(|partition| write(&mut client, &topic, partition, &value));
    let turns: Vec<_> = (0..6)
        .map(|_| {
            let request = session.request(&[], &[]).with_max_bytes(1);
            session.epoch += 1;
            let response = client.ask(&request, session.version).expect("an answer");
            told(&response).into_iter().filter(|(_, _, records)| *records > 0).collect::<Vec<_>>()
        })
        .collect();
    assert_eq!(turns, [0, 1, 2, 0, 1, 2].map(|partition| vec![(partition, 0, 1)]));
}

#[test]
fn a_long_poll_is_woken_by_any_partition_of_its_session() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(2), broker.connect());
    let session = Session::begin(&broker, &mut client, &topic, 12, &[0, 1]);
    client.send(&session.request(&[(0, 0)], &[]).with_max_wait_ms(LONG_POLL_MS), session.version);
    write(&mut broker.connect(), &topic, 1, "a");
    let (_, response) = client.receive::<m::FetchRequest>(session.version).expect("an answer");
    assert_eq!(told(&response), [(1, 0, 1)]);
}

#[test]
fn a_fetch_session_repeats_a_partition_error_until_it_is_resolved() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 12, &[0]);
    assert_eq!(session.next(&mut client, &[(0, 9), (4, 0)], &[]), [(0, 1, 0), (4, 3, 0)]);
    assert_eq!(session.next(&mut client, &[], &[]), [(0, 1, 0), (4, 3, 0)]);
    assert_eq!(session.next(&mut client, &[(0, 0)], &[4]), [(0, 0, 0)], "its bounds, though they never changed");
    assert_eq!(session.next(&mut client, &[], &[]), []);
}

#[test]
fn a_fetch_session_reports_a_deleted_topic_and_follows_its_recreation_only_by_name() {
    let broker = Broker::start();
    let mut client = broker.connect();
    // Kafka remembers the name of a topic that is deleted during a session. It returns UNKNOWN_TOPIC_OR_PARTITION, and
    // INCONSISTENT_TOPIC_ID once the name is reused. Katomic returns UNKNOWN_TOPIC_ID. Clients refresh their metadata
    // on all three.
    let [gone, replaced] = if broker.is_kafka() { [3, 103] } else { [100, 100] };
    for (version, gone, replaced) in [(12, 3, 0), (17, gone, replaced)] {
        let topic = broker.topic(1);
        write(&mut client, &topic, 0, "a");
        let mut session = Session::begin(&broker, &mut client, &topic, version, &[0]);
        assert_eq!(client.delete_topic(&topic), 0);
        let mut code = |client: &mut Client| session.next(client, &[], &[]).first().map_or(0, |part| part.1);
        until("the topic is gone", || code(&mut client) == gone);
        assert_eq!(client.create_topic(new_topic(&topic, 1)), 0);
        until("another has its name", || code(&mut client) == replaced);
        write(&mut client, &topic, 0, "b");
        let expected = if replaced == 0 { (0, 0, 1) } else { (0, replaced, 0) };
        assert_eq!(session.next(&mut client, &[], &[]), [expected], "v{version}");
    }
}

#[test]
fn a_restart_drops_all_fetch_sessions_and_a_full_session_cache_creates_none() {
    // An external broker cannot be restarted, and all tests share its session cache.
    let Some(mut broker) = Broker::own(&["max.incremental.fetch.session.cache.slots=2"]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let begin = |client: &mut Client| Session::begin(&broker, client, &topic, 12, &[0]);
    let [first, mut second] = [begin(&mut client), begin(&mut client)];
    let third = Session { id: 0, epoch: 0, ..first.clone() }.ask(&mut client, &[(0, 0)], &[]);
    assert_eq!((third.error_code, third.session_id, told(&third)), (0, 0, vec![(0, 0, 0)]));
    assert_eq!(second.next(&mut client, &[], &[]), [], "the others go on");
    assert_eq!(broker.metric("katomic_fetch_sessions"), Some(2.0));
    assert_eq!(broker.metric("katomic_fetch_session_partitions"), Some(2.0));
    broker.restart();
    assert_eq!(first.ask(&mut broker.connect(), &[], &[]).error_code, NOT_FOUND);
}

#[test]
fn an_idle_fetch_session_hears_of_a_moved_log_start() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(2), broker.connect());
    write(&mut client, &topic, 1, "a");
    let mut session = Session::begin(&broker, &mut client, &topic, 12, &[0, 1]);
    assert_eq!(session.next(&mut client, &[(1, 1)], &[]), []);
    assert_eq!(super::retention::delete(&mut client, &topic, 1, 1, 2), (0, 1));
    let response = session.ask(&mut client, &[], &[]);
    assert_eq!((told(&response), response.responses[0].partitions[0].log_start_offset), (vec![(1, 0, 0)], 1));
}

#[test]
fn an_idle_fetch_session_hears_of_a_revoked_acl_and_of_its_return() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"];
    let Some(broker) = Broker::own(&settings) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 12, &[0]);
    for (principal, error) in [("User:other", E::TopicAuthorizationFailed.code()), ("User:ANONYMOUS", 0)] {
        // Allows Read on this topic, and so ends the default for all others.
        let acl = m::create_acls_request::AclCreation::default().with_resource_type(2).with_operation(3);
        let acl = acl.with_resource_name(topic.0.clone()).with_principal(principal.into()).with_host("*".into());
        let request = m::CreateAclsRequest::default().with_creations(vec![acl.with_permission_type(3)]);
        assert_eq!(client.ask(&request, 2).unwrap().results[0].error_code, 0);
        assert_eq!(session.next(&mut client, &[], &[]), [(0, error, 0)]);
    }
    assert_eq!(session.next(&mut client, &[], &[]), []);
}

#[test]
fn an_idle_fetch_session_hears_that_its_node_no_longer_leads() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (leader, mut session, mut client) = cluster.while_led(|leader| {
        let (topic, mut client) = (cluster.topic_by(leader), cluster.connect(leader).unwrap());
        let mut session = Session { topic, topic_id: Uuid::nil(), version: 12, id: 0, epoch: 0 };
        (session.id, session.epoch) = (session.ask(&mut client, &[(0, 0)], &[]).session_id, 1);
        assert_eq!(session.next(&mut client, &[], &[]), []);
        (leader, session, client)
    });
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    until("the session errors", || session.next(&mut client, &[], &[]) == [(0, E::NotLeaderOrFollower.code(), 0)]);
}

#[test]
fn a_waiting_fetch_session_gets_an_entry_in_all_its_idle_partitions_at_once() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (topic, all) = (broker.topic(70), Vec::from_iter(0..70));
    let (mut client, mut writer) = (broker.connect(), broker.connect());
    let mut session = Session::begin(&broker, &mut client, &topic, 12, &all);
    for end in 1..=20 {
        client.send(&session.request(&[], &[]).with_max_wait_ms(60_000), 12);
        produce(&mut writer, &topic, all.iter().map(|at| (*at, batch(NO_PID, -1, &["a"]))).collect(), 9);
        assert_eq!(told(&client.receive::<m::FetchRequest>(12).unwrap().1).len(), 70);
        session.epoch += 1;
        assert_eq!(session.next(&mut client, &Vec::from_iter(all.iter().map(|at| (*at, end))), &[]), []);
    }
}

#[test]
#[ignore = "measures memory; scripts/test.sh --extended runs it on a release build"]
fn a_million_watched_partitions_are_woken_at_once_in_under_200_mib() {
    for has_sessions in [true, false] {
        let broker = Node::of(katomic("serve").binary(&chosen_binary())).start();
        let (topic, all) = (broker.topic(2_000), Vec::from_iter(0..2_000));
        let (before, full) = (broker.resident_bytes().unwrap(), Vec::from_iter(all.iter().map(|at| (*at, 0))));
        let mut clients = Vec::from_iter((0..500).map(|_| broker.connect()));
        for client in &mut clients {
            let session = has_sessions.then(|| Session::begin(&broker, client, &topic, 12, &all));
            let fetch = session.map_or_else(|| request(&topic, &full), |session| session.request(&[], &[]));
            client.send(&fetch.with_max_wait_ms(300_000), 12);
        }
        std::thread::sleep(Duration::from_secs(2));
        let (mib, began) = ((broker.resident_bytes().unwrap() - before) >> 20, Instant::now());
        write(&mut broker.connect(), &topic, 1_999, "the record");
        let has_record = |body: &[u8]| body.windows(10).rev().any(|it| it == b"the record");
        assert!(clients.iter_mut().all(|client| has_record(&client.receive_raw().unwrap().1)));
        eprintln!("sessions {has_sessions}: {mib} MiB, all woken in {:?}", began.elapsed());
        assert!(mib < 200 && began.elapsed() < Duration::from_secs(60));
    }
}
