//! Queues on three nodes: followers, proxy nodes, and the death of a worker or of the leader.

use kafka_protocol::error::ResponseError as E;

use super::letters::{await_letters, origins};
use super::worker::{REJECT, Worker, attempts, offsets};
use super::{ATOMIC, LETTERS_TO, TAKES_LETTERS, acks, epoch_of, post_job};
use crate::atomic::LISTENER;
use crate::client::Client;
use crate::harness::Cluster;

fn at_leader(cluster: &Cluster) -> Client {
    cluster.connect(cluster.await_leader()).unwrap()
}

/// Kills the leader, and starts it again once another node leads.
fn fail_over(cluster: &mut Cluster) -> Client {
    let leader = cluster.await_leader();
    cluster.kill(leader);
    let client = at_leader(cluster);
    cluster.restart(leader, &[]);
    client
}

#[test]
fn a_worker_that_dies_in_a_long_poll_loses_its_locks_at_once_also_behind_a_proxy_node() {
    let Some(cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    cluster.while_led(|leader| {
        for node in [leader, leader % 3 + 1] {
            let (topic, mut client) = (cluster.topic_by(node), cluster.connect(node).unwrap());
            let group = client.new_share_group(&[]);
            let [mut dying, mut other] = [(); 2].map(|()| Worker::join(cluster.connect(node).unwrap(), &group, &topic));
            client.enqueue(&topic, &["locked"]);
            dying.take(1);
            dying.begin_long_poll(&cluster.node(leader).admin, 1);
            drop(dying);
            assert_eq!(attempts(&other.poll(1, 10_000)), [(0, 2)], "the lock would last 30 s");
            client.enqueue(&topic, &["later"]);
            assert_eq!(attempts(&other.poll(1, 10_000)), [(1, 1)]);
        }
    });
}

#[test]
fn a_post_through_a_follower_is_not_repeated_under_the_next_leader() {
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let (mut worker, topic, out, epoch) = cluster.while_led(|leader| {
        let (topic, out, follower) = (cluster.topic_by(leader), cluster.topic_by(leader), leader % 3 + 1);
        let (mut client, http) = (cluster.connect(leader).unwrap(), &cluster.node(follower).http);
        let group = client.new_share_group(&[ATOMIC]);
        let epoch = epoch_of(http, &group);
        client.enqueue(&topic, &["posted", "locked"]);
        let mut worker = Worker::join(client, &group, &topic);
        worker.take(2);
        post_job(http, &acks(&group, &epoch, &topic, &[0]), &out).ok();

        let mut astray = Worker::join(cluster.connect(leader).unwrap(), &group, &topic);
        astray.client = cluster.connect(follower).unwrap();
        let response = astray.fetch(&astray.request(&[]));
        let (part, moved) = (&response.responses[0].partitions[0], E::NotLeaderOrFollower.code());
        assert_eq!((part.error_code, astray.acknowledge(&[(1..=1, &[REJECT])])), (moved, moved));
        assert_eq!([part.current_leader.leader_id, response.node_endpoints[0].node_id.0], [leader as i32; 2]);
        assert_eq!(astray.client.queue_offsets(&group, &topic, 0), Err(E::NotCoordinator.code()));
        (worker, topic, out, epoch)
    });
    let dead = cluster.await_leader();
    cluster.kill(dead);
    let mut jobs = None;
    cluster.while_led(|leader| {
        for http in (1..=3).filter(|node| *node != dead).map(|node| &cluster.node(node).http) {
            assert_eq!(epoch_of(http, &worker.group), epoch);
            let repeat = post_job(http, &acks(&worker.group, &epoch, &topic, &[0]), &out);
            assert_eq!(repeat.error(), (409, "CONDITION_FAILED"));
        }
        worker.client = cluster.connect(leader).unwrap();
        assert_eq!(worker.client.stored(&out).len(), 1);
        assert_eq!(worker.heartbeat().error_code, E::UnknownMemberId.code());
        assert_eq!(worker.acknowledge(&[(1..=1, &[REJECT])]), E::ShareSessionNotFound.code());
        // Taking the job again after an election would count as a second delivery.
        if jobs.is_none() {
            jobs = Some(Worker::join(cluster.connect(leader).unwrap(), &worker.group, &topic).take(1));
        }
    });
    assert_eq!(attempts(&jobs.unwrap()), [(1, 1)], "a leader change is no failure");
}

#[test]
fn each_letter_arrives_once_while_its_topic_is_recreated_and_leaders_die() {
    const LETTERS: &str = "dlq.jobs";
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (topic, mut client) = (cluster.topic_by(1), at_leader(&cluster));
    client.create_with(LETTERS, &[TAKES_LETTERS]);
    let group = client.new_share_group(&[(LETTERS_TO, LETTERS)]);
    client.enqueue(&topic, &["poison"; 5]);
    let reject = |client: Client, offset: i64| {
        let mut worker = Worker::join(client, &group, &topic);
        assert_eq!(offsets(&worker.take(1)), [offset]);
        worker.ack(offset..=offset, REJECT);
        worker.client
    };
    reject(client, 0);
    let mut client = fail_over(&mut cluster);
    assert_eq!(origins(&await_letters(&mut client, LETTERS, 1)), [0]);
    assert_eq!(client.delete_topic(LETTERS), 0);
    reject(client, 1);
    reject(fail_over(&mut cluster), 2).create_with(LETTERS, &[TAKES_LETTERS]);
    await_letters(&mut reject(fail_over(&mut cluster), 3), LETTERS, 3);
    // Letters are written in the order of their offsets, so a repeat would precede the last one.
    let mut client = reject(fail_over(&mut cluster), 4);
    assert_eq!(origins(&await_letters(&mut client, LETTERS, 4)), [1, 2, 3, 4]);
}
