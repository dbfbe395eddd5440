//! What a follower serves to moved readers, and when it sends them back.

use super::reader::Profile;
use super::*;
use crate::harness::{Signal, deliver};

/// Returns a reader that the follower has served, and whose next fetch waits at the end of the topic.
fn waiting(cluster: &Cluster, follower: usize, topic: &m::TopicName, profile: Profile) -> Reader {
    let mut reader = profile.reading(cluster, follower, topic);
    reader.poll_until(Polled::Records);
    reader.seek(topic, 3);
    // With a minimum of one byte, a fetch waits only briefly after a backlog.
    reader.request.min_bytes = 2;
    deliver(&cluster.node(follower).admin, || reader.begin_poll(LONG_POLL_MS));
    reader
}

#[test]
fn a_follower_checks_acls_and_leaves_an_offset_past_the_end_to_the_leader() {
    let acls = ["authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"];
    let Some(cluster) = Cluster::start(&acls) else { return };
    cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let past_the_end = |node| {
            let mut reader = JAVA.reading(&cluster, node, &topic);
            reader.seek(&topic, 9);
            reader
        };
        let mut ahead = past_the_end(follower);
        until("the reader is sent back", || {
            let polled = ahead.poll();
            assert!([SENT_BACK, Polled::Refused(E::OffsetNotAvailable)].contains(&polled), "{polled:?}");
            polled == SENT_BACK && moves(&cluster, follower, "past_end") >= 1.0
        });
        past_the_end(leader).poll_until(Polled::Refused(E::OffsetOutOfRange));

        let mut reader = JAVA.reading(&cluster, follower, &topic);
        reader.poll_until(Polled::Records);
        let deny = katomic("acl create --deny-principal * --operation read --topic").arg(topic.as_str());
        deny.bootstrap(&cluster.node(leader).kafka).until_ok();
        reader.poll_until(Polled::Refused(E::TopicAuthorizationFailed));
        assert!(reader.last.iter().flat_map(|part| &part.records).all(|records| records.is_empty()));
    });
}

#[test]
fn a_follower_sends_its_readers_back_in_maintenance_and_before_a_planned_stop() {
    let Some(mut cluster) = Cluster::start(&[SLOW_LINK]) else { return };
    let (follower, mut reader) = cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let maintenance = |verb: &str, node: usize| {
            katomic(&format!("cluster maintenance {verb} {node}")).admin(&cluster.node(leader).admin).until_ok();
        };
        (1..=3).for_each(|node| maintenance("disable", node));
        let mut reader = JAVA.reading(&cluster, follower, &topic);
        reader.poll_until(Polled::Records);
        maintenance("enable", follower);
        cluster.await_applied();
        reader.poll_until(SENT_BACK);
        assert_eq!(JAVA.reading(&cluster, follower, &topic).poll(), SENT_BACK);
        until("the return is counted", || moves(&cluster, follower, "stopping") >= 1.0);
        while_full(&cluster, leader, || {
            for _ in 0..2 {
                assert_ne!(JAVA.unique().reading(&cluster, leader, &topic).await_redirect(), follower);
            }
        });
        maintenance("disable", follower);
        (follower, waiting(&cluster, follower, &topic, JAVA))
    });
    cluster.terminate(follower);
    assert_eq!(reader.end_poll(), SENT_BACK);
}

#[test]
fn a_follower_that_is_no_longer_fresh_ends_its_waiting_fetches() {
    // Without a leader for three election timeouts, the follower would close the connections.
    let Some(cluster) = Cluster::start(&[BY_RACK, "katomic.raft.election.timeout.ms=5000"]) else { return };
    let (topic, follower, mut readers) = cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let profiles = [Profile { rack_of: Some(follower), ..JAVA }, JAVA];
        let readers = profiles.map(|profile| waiting(&cluster, follower, &topic, profile));
        (topic, follower, readers)
    });
    let signal_others =
        |signal| (1..=3).filter(|node| *node != follower).for_each(|node| cluster.node(node).signal(signal));
    signal_others(Signal::STOP);
    for reader in &mut readers {
        assert_eq!(reader.end_poll(), SENT_BACK, "{:?}", reader.profile);
        assert_eq!((reader.poll(), reader.last.len()), (SENT_BACK, 3), "the session's idle partitions return too");
    }
    until("the follower reports it", || {
        metric(&cluster, follower, "katomic_follower_stale") == 1.0 && moves(&cluster, follower, "stale") >= 2.0
    });
    let mut reader = JAVA.reading(&cluster, follower, &topic);
    assert_eq!(reader.poll(), SENT_BACK);
    signal_others(Signal::CONT);
    reader.poll_until(Polled::Records);
    until("the follower is fresh", || metric(&cluster, follower, "katomic_follower_stale") == 0.0);
}
