//! What the nodes do for one client library, under any of its names, and for no other.

use super::reader::Profile;
use super::*;
use crate::offsets;

const KARAFKA: (&str, &str) = ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0");
const OLD_LIBRDKAFKA: (&str, &str) = ("confluent-kafka-python", "2.6.0-rdkafka-2.6.0");
const RENAMED: (&str, &str) = ("shipping", "3.0.0");
const FRANZ_GO: (&str, &str) = ("kgo", "v1.22.5");

/// Returns the error code and the offset that a node gives for the end of a topic's first partition.
fn end(cluster: &Cluster, node: usize, topic: &m::TopicName, profile: Profile) -> (i16, i64) {
    let mut client = profile.connect(&cluster.node(node).kafka).unwrap();
    let listed = offsets::listed(&mut client, &offsets::request(topic, 0, -1), 5);
    (listed.error_code, listed.offset)
}

#[test]
fn a_follower_forwards_list_offsets_only_for_what_may_be_an_old_librdkafka() {
    let settings = [BY_RACK, "authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"];
    let Some(cluster) = Cluster::start(&settings) else { return };
    cluster.while_led(|leader| {
        let topic = backlog(&cluster, leader, 3);
        let asked_by = |software| end(&cluster, leader % 3 + 1, &topic, Profile { software, ..JAVA });
        for software in [OLD_LIBRDKAFKA, RENAMED] {
            until("the follower names the end", || asked_by(software) == (0, 3));
        }
        for software in [JAVA.software, KARAFKA, FRANZ_GO] {
            assert_eq!(asked_by(software).0, E::NotLeaderOrFollower.code(), "{software:?}");
        }
        let deny = katomic("acl create --deny-principal * --operation describe --topic").arg(topic.as_str());
        deny.bootstrap(&cluster.node(leader).kafka).until_ok();
        until("the ACL acts", || asked_by(OLD_LIBRDKAFKA).0 == E::TopicAuthorizationFailed.code());
    });
}

#[test]
fn a_fetch_right_after_a_redirect_is_a_return_unless_it_may_be_from_librdkafka() {
    let Some(cluster) = Cluster::start(&[BY_RACK]) else { return };
    cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let again = Polled::Redirected(follower);
        for (software, first) in [(KARAFKA, again), (RENAMED, again), (FRANZ_GO, Polled::Records)] {
            until(&format!("{software:?} gets {first:?}, and then records"), || {
                let profile = Profile { software, rack_of: Some(follower), ..JAVA.unique() };
                let mut reader = profile.reading(&cluster, leader, &topic);
                reader.await_redirect();
                [first, Polled::Records].into_iter().all(|expected| {
                    reader.seek(&topic, 0);
                    reader.poll_leader() == expected
                })
            });
        }
    });
}

#[test]
fn a_refusing_follower_names_the_leader_only_to_what_may_be_franz_go() {
    let Some(cluster) = Cluster::start(&["katomic.reads.spread=false"]) else { return };
    cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let epoch = cluster.metadata(leader, Some(&topic)).unwrap().topics[0].partitions[0].leader_epoch;
        for (software, is_named) in [(FRANZ_GO, true), (RENAMED, true), (JAVA.software, false), (KARAFKA, false)] {
            let profile = Profile { software, ..JAVA };
            let mut reader = profile.reading(&cluster, follower, &topic);
            reader.request.topics[0].partitions[0].current_leader_epoch = epoch;
            assert_eq!(reader.poll(), SENT_BACK);
            assert_eq!(reader.redirects(), Vec::from_iter(is_named.then_some(leader)), "{software:?}");
            assert_eq!(end(&cluster, follower, &topic, profile).0, E::NotLeaderOrFollower.code(), "without racks");
        }
    });
}
