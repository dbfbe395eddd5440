use super::*;
use crate::api::cluster::metadata::sample;
use crate::types::LogIndex;

fn ids(of: &[i32]) -> Vec<BrokerId> {
    of.iter().map(|id| BrokerId(*id)).collect()
}

fn view(status: &LogStatus) -> View {
    View::new(status, Term(4), &KnownTerm::default(), false)
}

#[test]
fn metadata_lists_voters_as_replicas_and_in_sync_voters_as_the_isr() {
    let mut status = sample::status(5, Some(2));
    status.members[1].in_sync = false;
    status.members[2].in_sync = false;
    status.members[4].voter = false;
    let view = view(&status);
    let named = |view: &View| view.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>();
    assert_eq!(named(&view), [1, 2, 4, 5], "a learner is a broker too, a node that is gone is none");
    assert_eq!((view.leader, view.leader_epoch), (BrokerId(2), 5));
    assert_eq!(view.replicas, ids(&[2, 1, 3, 4]), "the leader comes first");
    assert_eq!(view.in_sync, ids(&[1, 2, 4]), "the leader always is");
    assert_eq!(view.offline, ids(&[3]));
    status.members.iter_mut().for_each(|member| member.in_sync = false);
    assert_eq!(named(&self::view(&status)), [1, 2, 3, 4, 5], "no member is in sync yet");
}

#[test]
fn the_advertised_leader_epoch_never_decreases_and_skips_leaderless_terms() {
    let known = KnownTerm::default();
    let reported = |term, leader, applied| {
        let status = LogStatus { term: Term(term), ..sample::status(3, leader) };
        View::new(&status, Term(applied), &known, false).leader_epoch
    };
    assert_eq!(reported(5, None, 4), 4, "term 5 has no leader yet");
    assert_eq!(reported(5, Some(2), 4), 5);
    assert_eq!(reported(9, None, 4), 5, "failed elections do not raise the leader epoch");
    assert_eq!(reported(9, None, 6), 6);
    assert_eq!(reported(9, Some(3), 6), 9);
}

#[test]
fn a_former_leader_is_never_advertised_with_its_successors_epoch() {
    let known = KnownTerm::default();
    let reported = |term, leader| {
        let status = LogStatus { term: Term(term), ..sample::status(3, Some(leader)) };
        let view = View::new(&status, Term(4), &known, false);
        (view.leader.0, view.leader_epoch)
    };
    assert_eq!(reported(5, 2), (2, 5));
    assert_eq!(reported(6, 3), (3, 6));
    assert_eq!(reported(5, 2), (-1, 6), "looked at before the election, told after it");
    assert_eq!(reported(6, 3), (3, 6));
}

#[test]
fn a_dead_leader_stays_in_the_broker_list_briefly_after_failover() {
    let known = KnownTerm::default();
    let named = |term, leader, gone: Option<usize>| {
        let mut status = LogStatus { term: Term(term), ..sample::status(3, leader) };
        status.members.iter_mut().for_each(|member| member.in_sync = true);
        if let Some(gone) = gone {
            status.members[gone].in_sync = false;
        }
        let view = View::new(&status, Term(4), &known, false);
        view.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>()
    };
    assert_eq!(named(5, Some(2), Some(2)), [1, 2], "the first known leader is not a leader change");
    assert_eq!(named(6, None, Some(1)), [1, 2, 3], "term 6 has no leader yet");
    assert_eq!(named(6, Some(3), Some(1)), [1, 2, 3], "the dead leader is named");
    *known.reported.lock() = Some((Term(6), Instant::now().checked_sub(NAMED_AFTER_CHANGE)));
    assert_eq!(named(6, Some(3), Some(1)), [1, 3], "and then no more");
}

#[test]
fn no_leader_is_advertised_while_the_leader_is_disconnected() {
    let mut status = LogStatus { leader_gone: true, ..sample::status(3, Some(2)) };
    let view = |status: &LogStatus| View::new(status, Term(4), &KnownTerm::default(), false);
    assert_eq!((view(&status).leader, view(&status).leader()), (BrokerId(-1), None));
    assert_eq!((view(&status).controller, view(&status).brokers.len()), (id(status.node_id), 3));
    status.leader_gone = false;
    assert_eq!(view(&status).leader, BrokerId(2), "it was a lost connection only");
}

#[test]
fn a_leader_outside_the_membership_is_not_advertised() {
    let mut status = sample::status(3, Some(2));
    status.members.remove(1);
    assert_eq!((view(&status).leader, view(&status).leader()), (BrokerId(-1), None));
    assert_eq!(view(&status).controller, id(status.node_id), "it passes on what it is asked");
}

#[test]
fn a_proxy_advertises_itself_as_the_only_broker_and_replica() {
    let reported = |leader| View::new(&sample::status(3, leader), Term(4), &KnownTerm::default(), true);
    let view = reported(Some(2));
    assert_eq!(view.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), [1]);
    assert_eq!((view.leader, &view.replicas, &view.in_sync), (BrokerId(1), &ids(&[1]), &ids(&[1])));
    assert_eq!(reported(None).leader, BrokerId(-1));
}

#[test]
fn only_an_in_sync_follower_serves_reads_and_epochs_are_checked_first() {
    let status = |leader, serving, in_sync: bool| {
        let mut status = LogStatus { serving, ..sample::status(3, leader) };
        status.members[0].in_sync = in_sync;
        status
    };
    let cases = [
        (status(Some(1), true, true), [Ok(5), Ok(5)]),
        (status(Some(1), false, true), [Err(E::NotLeaderOrFollower); 2]),
        (status(Some(2), false, true), [Err(E::NotLeaderOrFollower), Ok(5)]),
        (status(Some(2), false, false), [Err(E::NotLeaderOrFollower); 2]),
        (status(None, false, true), [Err(E::NotLeaderOrFollower); 2]),
    ];
    for (status, expected) in cases {
        let standing = PartitionRole::of(&status);
        assert_eq!([false, true].map(|follower| standing.admit(-1, follower)), expected, "{standing:?}");
        assert_eq!([false, true].map(|follower| standing.admit(5, follower)), expected, "{standing:?}");
        let known = status.leader.is_some();
        for (epoch, error) in [(4, E::FencedLeaderEpoch), (6, E::UnknownLeaderEpoch)] {
            let error = if known { error } else { E::NotLeaderOrFollower };
            assert_eq!(standing.admit(epoch, true), Err(error), "{standing:?} {epoch}");
        }
    }
}

#[test]
fn a_consumer_reads_from_the_most_caught_up_replica_of_its_rack() {
    let mut status = sample::status(5, Some(1));
    for (at, rack, matched) in [(1, "b", 7), (2, "b", 9), (3, "b", 9), (4, "c", 9)] {
        status.members[at].rack = Some(rack.to_owned());
        status.members[at].matched = Some(LogIndex(matched));
    }
    assert_eq!(preferred_replica(&status, "b"), Some(BrokerId(3)));
    assert_eq!(preferred_replica(&status, "c"), Some(BrokerId(5)));
    assert_eq!(preferred_replica(&status, "rack-a"), None, "the leader's own");
    assert_eq!(preferred_replica(&status, "nowhere"), None);
    assert_eq!(preferred_replica(&status, ""), None);
    status.members[4].in_sync = false;
    assert_eq!(preferred_replica(&status, "c"), None, "it is out of step");
    status.members[4] = Member { in_sync: true, voter: false, ..status.members[4].clone() };
    assert_eq!(preferred_replica(&status, "c"), None, "a learner is no replica yet");
    status.leader = None;
    assert_eq!(preferred_replica(&status, "b"), None);
}
