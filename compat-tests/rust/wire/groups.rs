//! One round of the classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::fresh;
use super::harness::Broker;
use super::members;

#[test]
fn a_group_member_joins_syncs_heartbeats_leaves_and_then_gets_unknown_member_id() {
    let broker = Broker::start();
    let group = m::GroupId(fresh("group"));
    let mut client = broker.connect();
    let join = |member: &StrBytes| members::join(&group, "consumer", &"subscription".into(), member);
    let first = client.ask(&join(&StrBytes::default()), 9).expect("an answer");
    assert_eq!(first.error_code, 79, "KIP-394: an id first");
    let member = first.member_id;
    let joined = client.ask(&join(&member), 9).expect("an answer");
    assert_eq!((joined.error_code, joined.generation_id), (0, 1));
    assert_eq!((&joined.leader, joined.members.len()), (&member, 1));
    let sync = members::sync_of(&group, 1, &member, b"all of it");
    let synced = client.ask(&sync, 5).expect("an answer");
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"all of it"[..]));
    let beat = |generation| members::heartbeat_of(&group, generation, &member);
    assert_eq!(client.ask(&beat(1), 4).expect("an answer").error_code, 0);
    assert_eq!(client.ask(&beat(2), 4).expect("an answer").error_code, 22, "another generation");
    let leaver = m::leave_group_request::MemberIdentity::default().with_member_id(member.clone());
    let leave = m::LeaveGroupRequest::default().with_group_id(group.clone()).with_members(vec![leaver]);
    let left = client.ask(&leave, 5).expect("an answer");
    assert_eq!((left.error_code, left.members[0].error_code), (0, 0));
    assert_eq!(client.ask(&beat(1), 4).expect("an answer").error_code, 25, "it is gone");
}
