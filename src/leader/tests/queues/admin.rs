//! Resets, deletions, and which kind of group owns an id.

use super::*;
use crate::leader::Action;
use crate::leader::tests::asked;
use crate::leader::tests::player::Player;

#[test]
fn a_member_that_joins_while_a_reset_is_in_flight_gets_nothing_from_the_old_position() {
    let cases = [
        (ShareRequest::Reset(vec![(JOBS, Some(7))]), 7),
        (ShareRequest::Reset(vec![(JOBS, None)]), 10),
        (ShareRequest::Delete, 10),
    ];
    for (request, start) in cases {
        let mut rig = Rig::new(&[], 10);
        let reading = rig.poll(B, 20);
        rig.send(0, request);
        rig.time_out();
        rig.send(A, heartbeat(A, 0));
        let poll = rig.poll(A, 20);
        assert!(rig.waits(poll));
        rig.apply_all();
        assert_eq!([rig.records(poll), rig.records(reading)], [[], []]);
        let next = rig.poll(A, 1);
        rig.apply_all();
        rig.produce(JOBS, 1);
        assert_eq!(rig.records(next), [(start..start + 1, 1)]);
    }
}

#[test]
fn resets_and_deletions_wait_until_the_members_of_an_earlier_leader_could_join_again() {
    for request in [ShareRequest::Reset(vec![(JOBS, Some(0))]), ShareRequest::Delete] {
        let mut rig = Rig::new(&[], 0);
        rig.call(heartbeat(A, 0));
        assert_eq!(rig.call(request.clone()), Response::Refused(Refusal::NonEmptyGroup));
        rig.elect(0);
        rig.pass(9_999);
        assert_eq!(rig.call(request.clone()), Response::Refused(Refusal::Loading));
        rig.pass(1);
        assert_eq!(rig.call(request), Response::Done);
    }
}

/// The first request of each other kind of group, and its response if the id belongs to a share group.
const JOINS: [(&str, &str); 2] =
    [("join g - id=one", "InconsistentGroupProtocol"), ("beat g 0 one reads=jobs full=1", "GroupIdNotFound")];
const COMMITS: [(&str, &str); 3] = [
    ("txnoffsets t 0/0 g jobs-0=1", "GroupIdNotFound"),
    ("commit g jobs-0=1", "GroupIdNotFound"),
    ("atomic g/jobs-0=1", "GroupIdNotFound"),
];

/// Returns new clusters, each with a request that creates a share group.
fn beginnings() -> [(Player, QueueRequest); 2] {
    [true, false].map(|joins| {
        let mut player = Player::new();
        player.play("quietly init t; apply");
        let of = TopicPartition { topic: player.topic("jobs", 1), partition: 0 };
        let request = if joins { heartbeat(A, 0) } else { ShareRequest::Reset(vec![(of, Some(0))]) };
        (player, QueueRequest::Group("g".into(), request))
    })
}

#[test]
fn the_id_of_another_kind_of_group_cannot_become_that_of_a_share_group() {
    for (line, is_applied) in JOINS.into_iter().chain(COMMITS).flat_map(|(line, _)| [(line, false), (line, true)]) {
        for (mut player, request) in beginnings() {
            player.play(line);
            if is_applied {
                player.play("apply all");
            }
            let actions = asked(&mut player, request.into());
            assert!(
                matches!(actions[..], [Action::Reply(_, Response::Refused(Refusal::GroupIdNotFound))]),
                "{line}: {actions:?}"
            );
        }
    }
}

#[test]
fn the_id_of_a_share_group_is_refused_to_other_kinds_until_the_group_is_deleted() {
    for ((line, refusal), is_applied) in JOINS.into_iter().chain(COMMITS).flat_map(|it| [(it, false), (it, true)]) {
        for (mut player, request) in beginnings() {
            let actions = asked(&mut player, request.into());
            player.keep(&actions);
            if is_applied {
                player.play("apply all");
            }
            let told = player.play(line) + &player.play("apply all");
            assert!(told.contains(refusal), "{line}, {is_applied}: {told}");
            assert_eq!(player.listed_groups().len(), 1, "{line}");
            for request in [heartbeat(A, -1), ShareRequest::Delete] {
                let actions = asked(&mut player, QueueRequest::Group("g".into(), request).into());
                player.keep(&actions);
            }
            let told = player.play("apply all") + &player.play(line) + &player.play("apply all");
            assert!(!told.contains(refusal), "{line}: {told}");
        }
    }
}

#[test]
fn a_first_entry_in_flight_reserves_the_id_after_its_member_has_left() {
    for is_applied in [true, false] {
        let mut rig = Rig::without_group();
        rig.send(A, heartbeat(A, 0));
        rig.time_out();
        rig.send(A, heartbeat(A, -1));
        assert!(rig.leader.queues.owns(&rig.machine, "g"));
        let end = if is_applied { Rig::apply_all } else { Rig::discard };
        end(&mut rig);
        assert_eq!((rig.leader.queues.owns(&rig.machine, "g"), rig.leader.queues.bytes()), (is_applied, 0));
    }
}
