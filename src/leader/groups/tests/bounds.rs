//! Tests what happens when each limit on groups is reached.

use std::sync::Arc;

use bytes::Bytes;

use super::{at, caller, join_request, member, settings};
use crate::config::limits;
use crate::leader::Action;
use crate::leader::groups::Groups;
use crate::leader::groups::classic::group::GROUP_BYTES;
use crate::leader::request::{Caller, JoinGroup, LeaveGroup, Response, SyncGroup, Token};
use crate::state::Machine;
use crate::types::Refusal;

fn join(groups: &mut Groups, token: u64, request: JoinGroup) -> Vec<Response> {
    let mut out = Vec::new();
    groups.join(&Machine::default(), at(token), &caller("c"), Token(token), request, &mut out);
    responses(out)
}

fn responses(out: Vec<Action>) -> Vec<Response> {
    let response = |action| match action {
        Action::Reply(_, response) => response,
        other => panic!("{other:?}"),
    };
    out.into_iter().map(response).collect()
}

#[test]
fn at_the_group_limit_the_longest_empty_group_is_evicted() {
    let mut groups = Groups::new(settings());
    for number in 0..limits::GROUPS_MAX as u64 {
        let id = format!("g{number}");
        assert!(matches!(join(&mut groups, number, join_request(&id, "", "m"))[..], [Response::Joined(_)]));
    }
    assert_eq!(join(&mut groups, 200_000, join_request("new", "", "m")), [Response::Refused(Refusal::Overloaded)]);
    for (token, id) in [(200_001, "g7"), (200_002, "g5")] {
        let leave = LeaveGroup { group: id.into(), members: vec![("m".into(), None)] };
        assert_eq!(groups.leave(&Machine::default(), at(token), &leave, &mut Vec::new()), [Ok(())]);
    }
    assert!(matches!(join(&mut groups, 200_003, join_request("new", "", "m"))[..], [Response::Joined(_)]));
    assert!(groups.get("g7").is_none());
    assert_eq!(groups.get("g5").map(|group| group.generation()), Some(2));
}

#[test]
fn at_the_pending_member_id_limit_the_oldest_is_evicted() {
    let mut groups = Groups::new(settings());
    let count = limits::GROUP_PENDING_MEMBERS_MAX as u64 + 1;
    for number in 0..count {
        let mut request = join_request("g", "", &format!("m{number}"));
        request.version = 4;
        assert!(matches!(join(&mut groups, number, request)[..], [Response::MemberIdRequired(_)]));
    }
    assert_eq!(
        join(&mut groups, count, join_request("g", "m0", "x")),
        [Response::Refused(Refusal::UnknownMemberId)],
        "the oldest"
    );
    assert!(matches!(join(&mut groups, count, join_request("g", "m1", "x"))[..], [Response::Joined(_)]));
    // All of them expire, and nothing is left that would wake anybody.
    groups.leave(
        &Machine::default(),
        at(count),
        &LeaveGroup { group: "g".into(), members: vec![("m1".into(), None)] },
        &mut Vec::new(),
    );
    groups.handle_timeout(&Machine::default(), at(100_000), &mut Vec::new());
    assert_eq!(groups.next_deadline_ms(), Some(count + 604_800_000), "only the empty group's own end");
}

#[test]
fn a_join_group_with_oversized_metadata_is_refused_and_creates_no_group() {
    let mut groups = Groups::new(settings());
    let mut request = join_request("g", "", "m");
    request.protocols = vec![("range".into(), Bytes::from(vec![0; limits::GROUP_METADATA_BYTES_MAX]))];
    assert_eq!(join(&mut groups, 1, request), [Response::Refused(Refusal::InvalidRequest)]);
    assert!(groups.get("g").is_none());
}

#[test]
fn metadata_of_all_groups_together_is_bounded_and_freed_when_members_go() {
    let mut groups = Groups::new(settings());
    let mut request = join_request("g", "", "m");
    request.protocols = vec![("range".into(), Bytes::from(vec![0; limits::GROUP_METADATA_BYTES_MAX / 2]))];
    let mut count = 0;
    loop {
        request.member.group = format!("g{count}").into();
        match &join(&mut groups, count, request.clone())[..] {
            [Response::Joined(_)] => count += 1,
            [Response::Refused(Refusal::Overloaded)] => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(count, 7, "with their names they are a little more than 2 MiB each");
    assert_eq!(groups.heartbeat(at(count), &member("g0", "m", 1)), Ok(()), "members go on");
    for number in 0..count {
        let leave = LeaveGroup { group: format!("g{number}").into(), members: vec![("m".into(), None)] };
        groups.leave(&Machine::default(), at(count), &leave, &mut Vec::new());
    }
    assert_eq!(groups.shared.bytes, 7 * (GROUP_BYTES + "g0".len()), "what is left of groups without members");
    assert!(matches!(join(&mut groups, count, request)[..], [Response::Joined(_)]));
}

#[test]
fn group_and_client_ids_count_toward_group_memory_and_empty_groups_are_evicted_for_room() {
    let mut groups = Groups::new(settings());
    let long = Caller { client_id: "c".repeat(30_000).into(), ..caller("") };
    let joined = |groups: &mut Groups, number: u64, group: &str| {
        let (request, mut out) = (join_request(group, "", "m"), Vec::new());
        groups.join(&Machine::default(), at(number), &long, Token(number), request, &mut out);
        match &responses(out)[..] {
            [Response::Joined(_)] => true,
            [Response::Refused(Refusal::Overloaded)] => false,
            other => panic!("{other:?}"),
        }
    };
    let count = (0..).find(|number| !joined(&mut groups, *number, &format!("g{number}"))).unwrap();
    assert!((500..560).contains(&count), "{count} members with ids of 30 kB in 16 MiB");
    let leave = |groups: &mut Groups, group: &str| {
        let leave = LeaveGroup { group: group.into(), members: vec![("m".into(), None)] };
        assert_eq!(groups.leave(&Machine::default(), at(count), &leave, &mut Vec::new()), [Ok(())]);
    };
    // Groups without members go first, the more so if their names are long.
    let name = "n".repeat(29_000);
    ["g4", "g5", "g6"].into_iter().for_each(|group| leave(&mut groups, group));
    assert!(joined(&mut groups, count, &name));
    leave(&mut groups, &name);
    assert!(groups.get(&name).is_some());
    let more = (0..).find(|number| !joined(&mut groups, count + number, &format!("h{number}"))).unwrap();
    assert!((2..=4).contains(&more), "{more} in the place of three");
    assert!(groups.get(&name).is_none() && groups.get("g4").is_none());
}

#[test]
fn pending_member_ids_count_toward_group_memory_until_used_or_expired() {
    let mut groups = Groups::new(settings());
    let mut request = join_request("g", "", "m1");
    request.version = 4;
    join(&mut groups, 1, request.clone());
    request.fresh_member_id = "m2".into();
    join(&mut groups, 2, request);
    let both = groups.shared.bytes;
    join(&mut groups, 3, join_request("g", "m1", "x"));
    let leave = LeaveGroup { group: "g".into(), members: vec![("m1".into(), None)] };
    groups.leave(&Machine::default(), at(4), &leave, &mut Vec::new());
    let one = groups.shared.bytes;
    groups.handle_timeout(&Machine::default(), at(100_000), &mut Vec::new());
    let none = groups.shared.bytes;
    assert_eq!((none, both - one, one - none), (GROUP_BYTES + "g".len(), one - none, both - one));
    assert!(one > none);
}

#[test]
fn an_oversized_sync_group_assignment_is_refused_and_a_smaller_retry_succeeds() {
    let mut groups = Groups::new(settings());
    join(&mut groups, 1, join_request("g", "", "m"));
    let mut sync = SyncGroup {
        member: member("g", "m", 1),
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(Arc::from("m"), Bytes::from(vec![0; limits::GROUP_ASSIGNMENT_BYTES_MAX + 1]))],
    };
    let mut out = Vec::new();
    groups.sync(&Machine::default(), at(2), Token(2), sync.clone(), &mut out);
    assert_eq!(responses(out), [Response::Refused(Refusal::InvalidRequest)]);
    sync.assignments[0].1.truncate(limits::GROUP_MEMBER_ASSIGNMENT_BYTES_MAX + 1);
    let mut out = Vec::new();
    groups.sync(&Machine::default(), at(2), Token(2), sync.clone(), &mut out);
    assert_eq!(responses(out), [Response::Refused(Refusal::InvalidRequest)], "too large for one member");
    sync.assignments = vec![("m".into(), Bytes::from_static(b"all"))];
    let mut out = Vec::new();
    groups.sync(&Machine::default(), at(3), Token(3), sync, &mut out);
    assert!(matches!(&responses(out)[..], [Response::Synced(synced)] if synced.assignment == "all"));
}

#[test]
fn members_left_by_retried_joins_expire_after_their_session_timeout() {
    // 5,000 v3 joins without a member id, while a slow member delays the rebalance.
    let mut chosen = settings();
    chosen.group_max_size = 10_000;
    let mut groups = Groups::new(chosen);
    join(&mut groups, 1, join_request("g", "", "slow"));
    for number in 2..5_002 {
        assert!(join(&mut groups, number, join_request("g", "", &format!("m{number}"))).is_empty());
    }
    let mut out = Vec::new();
    // The slow member's session ends; nobody heartbeats afterwards.
    groups.handle_timeout(&Machine::default(), at(20_000), &mut out);
    assert_eq!(out.len(), 5_000, "everyone who waits is answered");
    groups.handle_timeout(&Machine::default(), at(1_000_000), &mut out);
    let group = groups.get("g").unwrap();
    assert_eq!((group.state(), group.member_count()), ("Empty", 0));
    assert_eq!(groups.shared.bytes, GROUP_BYTES + "g".len());
}
