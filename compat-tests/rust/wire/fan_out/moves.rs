//! Which connections a leader moves to its followers, and when.

use super::reader::Profile;
use super::*;
use crate::declared::replicas;

#[test]
fn a_whole_connection_moves_only_while_the_link_is_full_and_spreading_is_on() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    cluster.while_led(|leader| {
        let (topic, mut admin) = (backlog(&cluster, leader, 3), cluster.connect(leader).unwrap());
        set(&mut admin, SPREAD, "");
        set(&mut admin, LIMIT, "100000000");
        let reader = || JAVA.unique().reading(&cluster, leader, &topic);
        assert_served(&mut [reader(), reader(), reader()]);

        set(&mut admin, LIMIT, "200000");
        while_full(&cluster, leader, || {
            let (before, mut moved) = (moves(&cluster, leader, "network_full"), reader());
            let follower = moved.await_redirect();
            assert_ne!(follower, leader);
            assert_eq!(moved.redirects(), [follower; 3], "the session's idle partitions move too");
            until("the move is counted once", || moves(&cluster, leader, "network_full") == before + 1.0);
            let mut there = moved.profile.reading(&cluster, follower, &topic);
            there.poll_until(Polled::Records);

            set(&mut admin, SPREAD, "false");
            there.poll_until(SENT_BACK);
            until("the return is counted", || moves(&cluster, follower, "not_allowed") >= 1.0);
            moved.seek(&topic, 1);
            assert_served(&mut [moved, reader()]);
        });
    });
}

#[test]
fn old_clients_quotas_fused_workers_and_topics_of_factor_one_stay_on_a_full_leader() {
    let Some(cluster) = Cluster::start(&[SLOW_LINK, "outbox.fused.enabled=true"]) else { return };
    katomic("quota set --client-id limited consumer_byte_rate=100000000").bootstrap(&cluster.node(1).kafka).until_ok();
    let old = [("apache-kafka-java", "3.3.2"), ("librdkafka", "2.2.0"), ("kgo", "v1.22.3"), ("sarama", "v1.61.0")];
    let mut staying = old.map(|software| Profile { software, ..JAVA }).to_vec();
    staying.push(Profile { fetch_version: 10, ..JAVA });
    staying.extend(["limited", "outbox.worker"].map(|client_id| Profile { client_id, ..JAVA }));
    cluster.while_led(|leader| {
        let [one, all] = [1, 3].map(|factor| backlog(&cluster, leader, factor));
        for profile in &staying {
            assert_eq!(profile.reading(&cluster, leader % 3 + 1, &all).poll(), SENT_BACK, "{profile:?}");
        }
        let mut readers = Vec::from_iter(staying.iter().map(|profile| profile.reading(&cluster, leader, &all)));
        // Its partition of factor 1 is idle.
        let mut mixed = JAVA.unique().reading(&cluster, leader, &all);
        mixed.seek(&one, 3);
        readers.extend([mixed, JAVA.unique().reading(&cluster, leader, &one)]);
        let new = [("apache-kafka-java", "3.4.0"), ("librdkafka", "2.10.0"), ("kgo", "v1.22.4")];
        let moving = new.map(|software| Profile { software, ..JAVA.unique() }.reading(&cluster, leader, &all));
        while_full(&cluster, leader, || {
            std::thread::scope(|scope| {
                let moving = moving.map(|mut reader| scope.spawn(move || reader.await_redirect()));
                assert_served(&mut readers);
                while !moving.iter().all(|reader| reader.is_finished()) {
                    assert_served(&mut readers);
                }
            });
        });
    });
}

#[test]
fn readers_move_to_the_follower_that_a_factor_of_two_lists_and_can_add_a_topic_of_factor_one() {
    let Some(cluster) = Cluster::start(&[SLOW_LINK]) else { return };
    cluster.while_led(|leader| {
        let [one, two] = [1, 2].map(|factor| backlog(&cluster, leader, factor));
        let listed = replicas(&mut cluster.connect(leader).unwrap(), &two);
        while_full(&cluster, leader, || {
            // Without the factor, the followers would take turns.
            for _ in 0..2 {
                let mut reader = JAVA.unique().reading(&cluster, leader, &two);
                let follower = reader.await_redirect();
                assert!(follower != leader && listed.contains(&(follower as i32)), "{follower} of {listed:?}");
                reader.request = fetching::request(&one, &[(0, 0)]).with_session_epoch(0);
                assert_eq!([reader.poll_leader(), reader.poll_leader()], [Polled::Records; 2]);
            }
        });
    });
}

#[test]
fn no_reader_moves_below_feature_level_4() {
    let Some(cluster) = Cluster::start(&[SLOW_LINK, "katomic.feature.level.max=3"]) else { return };
    cluster.while_led(|leader| {
        let topic = backlog(&cluster, leader, 3);
        assert_eq!(JAVA.reading(&cluster, leader % 3 + 1, &topic).poll(), SENT_BACK);
        while_full(&cluster, leader, || assert_served(&mut [JAVA.reading(&cluster, leader, &topic)]));
    });
}
