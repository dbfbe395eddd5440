//! Classic groups: the error code of each member request in each group state, and static members (KIP-345).

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::{Broker, until};
use super::members::{commit_of, group, heartbeat_of, join, subscription};
use super::requests::text;

const CONSUMER: &str = "consumer";

fn none() -> StrBytes {
    StrBytes::default()
}

fn heartbeat(
    client: &mut Client,
    group: &m::GroupId,
    generation: i32,
    member: &StrBytes,
    instance: Option<&StrBytes>,
) -> i16 {
    let request = heartbeat_of(group, generation, member).with_group_instance_id(instance.cloned());
    client.ask(&request, 4).expect("an answer").error_code
}

fn sync_of(group: &m::GroupId, generation: i32, member: &StrBytes) -> m::SyncGroupRequest {
    m::SyncGroupRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(generation)
        .with_member_id(member.clone())
        .with_protocol_type(Some(text(CONSUMER)))
        .with_protocol_name(Some(text("range")))
}

/// A leader's SyncGroup that gives each member its own id as the assignment.
fn assigning(group: &m::GroupId, generation: i32, leader: &StrBytes, members: &[&StrBytes]) -> m::SyncGroupRequest {
    let one = |member: &&StrBytes| {
        m::sync_group_request::SyncGroupRequestAssignment::default()
            .with_member_id((*member).clone())
            .with_assignment(Bytes::copy_from_slice(member.as_bytes()))
    };
    sync_of(group, generation, leader).with_assignments(members.iter().map(one).collect())
}

fn sync(client: &mut Client, request: &m::SyncGroupRequest) -> i16 {
    client.ask(request, 5).expect("an answer").error_code
}

/// The code of the answer, and of each member.
fn leave(client: &mut Client, group: &m::GroupId, members: &[(&StrBytes, Option<&StrBytes>)]) -> (i16, Vec<i16>) {
    let one = |(member, instance): &(&StrBytes, Option<&StrBytes>)| {
        m::leave_group_request::MemberIdentity::default()
            .with_member_id((*member).clone())
            .with_group_instance_id(instance.cloned())
    };
    let request = m::LeaveGroupRequest::default().with_group_id(group.clone());
    let answer = client.ask(&request.with_members(members.iter().map(one).collect()), 5).expect("an answer");
    (answer.error_code, answer.members.into_iter().map(|member| member.error_code).collect())
}

fn commit(
    client: &mut Client,
    topic: &m::TopicName,
    group: &m::GroupId,
    generation: i32,
    member: &StrBytes,
    instance: Option<&StrBytes>,
) -> i16 {
    let request = commit_of(group, topic, 1)
        .with_generation_id_or_member_epoch(generation)
        .with_member_id(member.clone())
        .with_group_instance_id(instance.cloned());
    client.ask(&request, 8).expect("an answer").topics[0].partitions[0].error_code
}

/// Returns the error codes of heartbeats, syncs and commits in the group's current state. Each is sent by the member,
/// by the member with a wrong generation, and by an unknown member. Commits are also sent without a generation, without
/// a member id, and without both.
fn matrix(
    client: &mut Client,
    topic: &m::TopicName,
    group: &m::GroupId,
    generation: i32,
    member: &StrBytes,
) -> [Vec<i16>; 3] {
    let stranger = text("stranger");
    let who = [(generation, member), (generation + 1, member), (generation, &stranger)];
    let beats = who.iter().map(|(generation, member)| heartbeat(client, group, *generation, member, None)).collect();
    // In CompletingRebalance a good sync waits for the leader's.
    let state = state(client, group);
    let syncs =
        who.iter().filter(|(number, one)| state != "CompletingRebalance" || (*number, *one) != (generation, member));
    let syncs = syncs.map(|(generation, member)| sync(client, &sync_of(group, *generation, member))).collect();
    let (nobody, commits) = (none(), who.into_iter());
    let commits = commits.chain([(-1, member), (-1, &nobody), (generation, &nobody)]);
    let commits = commits.map(|(generation, member)| commit(client, topic, group, generation, member, None)).collect();
    [beats, syncs, commits]
}

fn state(client: &mut Client, group: &m::GroupId) -> String {
    let request = m::DescribeGroupsRequest::default().with_groups(vec![group.clone()]);
    client.ask(&request, 5).expect("an answer").groups[0].group_state.to_string()
}

fn joined(client: &mut Client, request: &m::JoinGroupRequest, version: i16) -> m::JoinGroupResponse {
    client.ask(request, version).expect("an answer")
}

#[test]
fn group_requests_get_kafkas_error_codes_in_each_group_state() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let metadata = subscription(&[&topic]);
    // A commit without a generation creates the group. A later commit with a generation gets ILLEGAL_GENERATION from
    // Katomic and UNKNOWN_MEMBER_ID from Kafka.
    let claims = if broker.is_kafka() { 25 } else { 22 };
    assert_eq!(
        matrix(&mut client, &topic, &group, 0, &text("m")),
        [vec![25, 25, 25], vec![25, 25, 25], vec![22, 22, 22, 0, 0, claims]],
        "no such group"
    );
    let group = super::members::group();
    let id = joined(&mut client, &join(&group, CONSUMER, &metadata, &none()), 9);
    assert_eq!((id.error_code, id.generation_id, id.protocol_type, id.protocol_name), (79, -1, None, None));
    let me = id.member_id;
    let mine = joined(&mut client, &join(&group, CONSUMER, &metadata, &me), 9);
    assert_eq!((mine.error_code, mine.generation_id, &mine.leader, mine.skip_assignment), (0, 1, &me, false));
    assert_eq!(
        matrix(&mut client, &topic, &group, 1, &me),
        [vec![0, 22, 25], vec![22, 25], vec![27, 22, 25, 22, 25, 25],],
        "CompletingRebalance"
    );
    assert_eq!(sync(&mut client, &sync_of(&group, 1, &me).with_protocol_name(Some(text("sticky")))), 23);
    assert_eq!(sync(&mut client, &assigning(&group, 1, &me, &[&me])), 0);
    assert_eq!(
        matrix(&mut client, &topic, &group, 1, &me),
        [vec![0, 22, 25], vec![0, 22, 25], vec![0, 22, 25, 22, 25, 25],],
        "Stable"
    );
    assert_eq!(sync(&mut client, &sync_of(&group, 1, &me).with_protocol_type(Some(text("connect")))), 23);

    let mut other = broker.connect();
    let id = joined(&mut other, &join(&group, CONSUMER, &metadata, &none()), 9).member_id;
    assert_eq!(state(&mut client, &group), "Stable", "an id that is not used holds up nothing");
    other.send(&join(&group, CONSUMER, &metadata, &id), 9);
    until("the rebalance has begun", || state(&mut client, &group) == "PreparingRebalance");
    assert_eq!(
        matrix(&mut client, &topic, &group, 1, &me),
        [vec![27, 22, 25], vec![27, 22, 25], vec![0, 22, 25, 22, 25, 25],],
        "PreparingRebalance"
    );
    let again = joined(&mut client, &join(&group, CONSUMER, &metadata, &me), 9);
    assert_eq!((again.error_code, again.generation_id, again.members.len()), (0, 2, 2));
    let (_, theirs) = other.receive::<m::JoinGroupRequest>(9).expect("an answer");
    assert_eq!((theirs.error_code, theirs.generation_id, theirs.members.len(), &theirs.leader), (0, 2, 0, &me));
    // The follower's sync waits for the leader's.
    other.send(&sync_of(&group, 2, &id), 5);
    assert_eq!(sync(&mut client, &assigning(&group, 2, &me, &[&me, &id])), 0);
    let (_, synced) = other.receive::<m::SyncGroupRequest>(5).expect("an answer");
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, id.as_bytes()));

    assert_eq!(leave(&mut client, &group, &[(&me, None), (&text("stranger"), None), (&id, None)]), (0, vec![0, 25, 0]));
    assert_eq!(state(&mut client, &group), "Empty");
    assert_eq!(
        matrix(&mut client, &topic, &group, 3, &me),
        [vec![25, 25, 25], vec![25, 25, 25], vec![25, 25, 25, 0, 0, 25],],
        "Empty"
    );
}

#[test]
fn invalid_join_group_requests_are_refused_in_every_version() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let metadata = subscription(&[&topic]);
    let fine = join(&group, CONSUMER, &metadata, &none());
    for version in 0..=9 {
        let mut code = |request: &m::JoinGroupRequest| {
            let answer = joined(&mut client, request, version);
            assert_eq!((answer.generation_id, answer.members.len()), (-1, 0), "v{version}");
            assert_eq!(answer.protocol_name, (version < 7).then(none), "v{version}");
            answer.error_code
        };
        assert_eq!(code(&fine.clone().with_group_id(m::GroupId::default())), 24, "v{version}");
        assert_eq!(code(&fine.clone().with_session_timeout_ms(1)), 26, "v{version}");
        assert_eq!(code(&fine.clone().with_session_timeout_ms(i32::MAX)), 26, "v{version}");
        assert_eq!(code(&fine.clone().with_protocols(Vec::new())), 23, "v{version}");
        assert_eq!(code(&fine.clone().with_protocol_type(none())), 23, "v{version}");
        assert_eq!(code(&fine.clone().with_member_id(text("stranger"))), 25, "v{version}");
        assert_eq!(code(&fine.clone().with_member_id(text("stranger")).with_group_id(super::members::group())), 25);
    }
    // Before v4 a member joins without MEMBER_ID_REQUIRED.
    let first = joined(&mut client, &fine, 3);
    assert_eq!((first.error_code, first.generation_id), (0, 1));
    assert_eq!(sync(&mut client, &assigning(&group, 1, &first.member_id, &[&first.member_id])), 0);
    assert_eq!(joined(&mut client, &join(&group, "connect", &metadata, &none()), 9).error_code, 23);
    let mut other = join(&group, CONSUMER, &metadata, &none());
    other.protocols[0].name = text("sticky");
    assert_eq!(joined(&mut client, &other, 9).error_code, 23);
    let nobody = m::GroupId::default();
    assert_eq!(heartbeat(&mut client, &nobody, 1, &first.member_id, None), 24);
    assert_eq!(sync(&mut client, &sync_of(&nobody, 1, &first.member_id)), 24);
    assert_eq!(leave(&mut client, &nobody, &[(&first.member_id, None)]), (24, vec![]));
    assert_eq!(
        leave(&mut client, &super::members::group(), &[(&first.member_id, None)]),
        (0, vec![25]),
        "unknown group"
    );
    // Only OffsetCommit accepts an empty group id, which old clients used.
    assert_eq!(commit(&mut client, &topic, &nobody, -1, &none(), None), 0);
    for version in 0..3 {
        let request = m::LeaveGroupRequest::default().with_group_id(group.clone());
        let gone = client.ask(&request.clone().with_member_id(text("stranger")), version).expect("an answer");
        assert_eq!(gone.error_code, 25, "v{version}");
    }
}

#[test]
fn a_returning_static_member_fences_its_old_member_id() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let (instance, metadata) = (fresh("instance"), subscription(&[&topic]));
    let fresh_join = join(&group, CONSUMER, &metadata, &none()).with_group_instance_id(Some(instance.clone()));
    let first = joined(&mut client, &fresh_join, 9);
    assert_eq!((first.error_code, first.generation_id), (0, 1), "no id in advance");
    let old = first.member_id;
    assert!(old.starts_with(&*instance), "{old}");
    assert_eq!(sync(&mut client, &assigning(&group, 1, &old, &[&old])), 0);

    // It restarts: the same generation, and it need not assign.
    let back = joined(&mut client, &fresh_join, 9);
    let new = back.member_id.clone();
    assert_eq!((back.error_code, back.generation_id, back.skip_assignment), (0, 1, true));
    assert_eq!((&back.leader, back.members.len()), (&new, 1));
    assert_ne!(new, old);
    let synced = client.ask(&sync_of(&group, 1, &new).with_group_instance_id(Some(instance.clone())), 5);
    assert_eq!(&synced.expect("an answer").assignment[..], old.as_bytes(), "what it had");
    assert_eq!(state(&mut client, &group), "Stable");

    let with = |member: &StrBytes| sync_of(&group, 1, member).with_group_instance_id(Some(instance.clone()));
    let rejoin = |member: &StrBytes| fresh_join.clone().with_member_id(member.clone());
    let told = |client: &mut Client, member: &StrBytes, instance: Option<&StrBytes>| {
        [
            heartbeat(client, &group, 1, member, instance),
            sync(client, &sync_of(&group, 1, member).with_group_instance_id(instance.cloned())),
            commit(client, &topic, &group, 1, member, instance),
        ]
    };
    assert_eq!(told(&mut client, &old, Some(&instance)), [82, 82, 82]);
    assert_eq!(told(&mut client, &old, None), [25, 25, 25]);
    assert_eq!(told(&mut client, &new, Some(&fresh("another"))), [25, 25, 25]);
    assert_eq!(told(&mut client, &new, Some(&instance)), [0, 0, 0]);
    assert_eq!(joined(&mut client, &rejoin(&old), 9).error_code, 82);
    assert_eq!(sync(&mut client, &with(&old)), 82);
    assert_eq!(leave(&mut client, &group, &[(&old, Some(&instance))]), (0, vec![82]));

    // Before v9 it is told that its older self leads, so it does not assign either.
    let before = joined(&mut client, &fresh_join, 8);
    assert_eq!((before.error_code, before.generation_id, &before.leader), (0, 1, &new));
    assert_eq!(before.members.len(), 0);
    // An operator removes it by its instance alone.
    assert_eq!(leave(&mut client, &group, &[(&none(), Some(&fresh("another")))]), (0, vec![25]));
    assert_eq!(leave(&mut client, &group, &[(&none(), Some(&instance))]), (0, vec![0]));
    assert_eq!(state(&mut client, &group), "Empty");
    assert_eq!(heartbeat(&mut client, &group, 1, &before.member_id, Some(&instance)), 25);
}

#[test]
fn a_static_member_that_rejoins_with_another_protocol_triggers_a_rebalance() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let (instance, metadata) = (fresh("instance"), subscription(&[&topic]));
    let range = join(&group, CONSUMER, &metadata, &none()).with_group_instance_id(Some(instance.clone()));
    let first = joined(&mut client, &range, 9);
    assert_eq!(sync(&mut client, &assigning(&group, 1, &first.member_id, &[&first.member_id])), 0);
    // Other metadata for the same protocol: the group goes on.
    let mut again = range.clone();
    again.protocols[0].metadata = subscription(&[]);
    let back = joined(&mut client, &again, 9);
    assert_eq!((back.error_code, back.generation_id, back.skip_assignment), (0, 1, true));
    // Its leader that joins again with its id has partitions assigned anew.
    let anew = joined(&mut client, &again.clone().with_member_id(back.member_id.clone()), 9);
    assert_eq!((anew.error_code, anew.generation_id, anew.skip_assignment), (0, 2, false));
    // It restarts while its assignment is awaited.
    let awaited = joined(&mut client, &again, 9);
    assert_eq!((awaited.error_code, awaited.generation_id, awaited.skip_assignment), (0, 3, false));
    assert_eq!(sync(&mut client, &assigning(&group, 3, &awaited.member_id, &[&awaited.member_id])), 0);
    // A join with only a new protocol is refused, because the old member still counts. If the join also offers the old
    // protocol, the preferred new one is chosen.
    let mut sticky = range.clone();
    sticky.protocols[0].name = text("sticky");
    assert_eq!(joined(&mut client, &sticky, 9).error_code, 23);
    sticky.protocols.push(range.protocols[0].clone());
    let other = joined(&mut client, &sticky, 9);
    assert_eq!((other.error_code, other.generation_id, other.protocol_name), (0, 4, Some(text("sticky"))));
}
