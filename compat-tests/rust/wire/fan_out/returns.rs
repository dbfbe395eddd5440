//! A consumer that cannot reach its follower returns to the leader, and is served there.

use super::reader::Profile;
use super::*;

#[test]
fn a_moved_reader_that_returns_without_progress_stays_on_the_leader_also_on_a_new_connection() {
    let Some(cluster) = Cluster::start(&[SLOW_LINK]) else { return };
    cluster.while_led(|leader| {
        let topic = backlog(&cluster, leader, 3);
        while_full(&cluster, leader, || {
            let [mut connected, closed] = [(); 2].map(|()| {
                let mut reader = JAVA.unique().reading(&cluster, leader, &topic);
                reader.await_redirect();
                reader
            });
            let profiles = [connected.profile, closed.profile];
            drop(closed);
            connected.seek(&topic, 0);
            assert_eq!(connected.poll_leader(), Polled::Records);
            let [second, reopened] = profiles.map(|profile| profile.reading(&cluster, leader, &topic));
            assert_served(&mut [connected, second, reopened]);
            assert!(moves(&cluster, leader, "no_progress") >= 2.0);
        });
    });
}

#[test]
fn rack_consumers_with_one_client_id_are_all_redirected_until_one_returns_without_progress() {
    let Some(cluster) = Cluster::start(&[BY_RACK]) else { return };
    cluster.while_led(|leader| {
        let (topic, follower) = (backlog(&cluster, leader, 3), leader % 3 + 1);
        let in_rack = Profile { rack_of: Some(follower), software: ("sarama", "v1.61.0"), ..JAVA };
        let redirected = |profile: Profile| {
            let mut reader = profile.reading(&cluster, leader, &topic);
            assert_eq!(reader.await_redirect(), follower);
            reader
        };
        let shared = in_rack.unique();
        let [mut first, mut second, _third] = [shared; 3].map(redirected);
        until("the moves are counted", || moves(&cluster, leader, "rack") >= 3.0);

        // Clients ask the leader again every few minutes. The two idle partitions have not advanced by then.
        first.request.topics = fetching::request(&topic, &[(0, 1), (1, 0), (2, 0)]).topics;
        assert_eq!(first.await_redirect(), follower);
        second.seek(&topic, 0);
        assert_eq!([second.poll_leader(), second.poll_leader()], [Polled::Records; 2]);
        assert_eq!(shared.reading(&cluster, leader, &topic).poll_leader(), Polled::Records);
        until("the return is counted", || moves(&cluster, leader, "no_progress") >= 1.0);

        let reconnecting = redirected(in_rack.unique()).profile;
        until("a new connection is served", || {
            reconnecting.reading(&cluster, leader, &topic).poll() == Polled::Records
        });
    });
}
