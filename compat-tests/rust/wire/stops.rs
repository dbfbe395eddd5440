//! What clients, health checks and the log see of a node that stops or falls behind.

use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;

use super::client::{NO_PID, batch};
use super::harness::http::{json_page, page_of};
use super::harness::{Cluster, Signal, found, katomic, until};
use super::producing;

fn status_passes(cluster: &Cluster, node: usize) -> bool {
    katomic("cluster status").admin(&cluster.node(node).admin).run().code == Some(0)
}

fn is_healthy(cluster: &Cluster, node: usize) -> bool {
    json_page(&cluster.node(node).admin, "/v1/cluster/health_overview").expect("the node runs")["is_healthy"] == true
}

#[test]
fn a_stopping_leader_names_its_successor_for_2_s_and_logs_no_error() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    let old = cluster.await_leader();
    let mut client = cluster.connect(old).unwrap().introduced("apache-kafka-java");
    let request = producing::request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]);
    let began = Instant::now();
    cluster.node(old).signal(Signal::TERM);
    let mut last = None;
    while let Some(mut response) = client.ask(&request, 11) {
        last = Some((began.elapsed(), response.responses.remove(0).partition_responses.remove(0)));
        std::thread::sleep(Duration::from_millis(50));
        if cluster.nodes[old - 1].exit_status().is_some() {
            break;
        }
    }
    let (after, refused) = last.expect("a response");
    assert!(after > Duration::from_millis(1_500), "the last response came after {after:?}");
    let successor = refused.current_leader.leader_id.0;
    assert_eq!((refused.error_code, successor), (E::NotLeaderOrFollower.code(), cluster.await_leader() as i32));
    assert!(found("the node exits", || cluster.nodes[old - 1].exit_status()).success());
    assert!(!cluster.node(old).log().contains("ERROR"));
}

#[test]
fn no_health_check_passes_once_a_follower_has_exited() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    for (stop, asks_leader) in [(Cluster::terminate as fn(&mut Cluster, usize), true), (Cluster::kill, false)] {
        let leader = cluster.await_leader();
        let (gone, asked) = (leader % 3 + 1, if asks_leader { leader } else { (leader + 1) % 3 + 1 });
        until("all nodes are in sync", || status_passes(&cluster, asked) && is_healthy(&cluster, asked));
        stop(&mut cluster, gone);
        assert!(!is_healthy(&cluster, asked));
        assert!(!status_passes(&cluster, asked));
        assert!(!cluster.node(gone).log().contains("ERROR"));
        cluster.restart(gone, &[]);
    }
}

#[test]
fn a_leader_whose_followers_have_stopped_does_not_wait_for_them() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.terminate(node));
    cluster.terminate(leader);
    let log = cluster.node(leader).log();
    let waits = ["leadership is transferred", "not logged yet", "it took too long", "ERROR"];
    assert!(!waits.iter().any(|line| log.contains(line)));
}

#[test]
fn readiness_with_in_sync_fails_only_on_a_follower_that_stays_behind() {
    let Some(cluster) = Cluster::start_hangable(&[]) else { return };
    let topic = cluster.topic_by(1);
    let leader = cluster.await_leader();
    let (sick, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let probe =
        |node: usize, query: &str| page_of(&cluster.node(node).admin, &format!("/v1/status/ready{query}")).unwrap();
    assert_eq!([1, 2, 3].map(|node| probe(node, "?in_sync=true").0), [200; 3]);
    assert_eq!(probe(leader, "?in_sync=perhaps").0, 400);

    let hung = cluster.node(sick).hang_disk();
    cluster.connect(leader).unwrap().produce(&topic, batch(NO_PID, -1, &["a"]));
    until("the follower is not ready", || probe(sick, "?in_sync=true").1.contains("out of sync"));
    assert_eq!([probe(sick, "?in_sync=true").0, probe(sick, "").0], [503, 200]);
    assert_eq!([leader, other].map(|node| probe(node, "?in_sync=true").0), [200; 2]);
    drop(hung);
    until("the follower is ready", || probe(sick, "?in_sync=true").0 == 200);
}
