//! A follower's lag is measured in time.

use super::cluster::Cluster;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_of_a_follower_that_lacks_one_entry_grows_on_an_idle_cluster_and_ends_when_it_returns() {
    let mut cluster = Cluster::new(61).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    cluster.agree(leader).await;
    let away = (cluster.leader().await + 1) % 3;
    let lag = |cluster: &Cluster| {
        let mut lags = cluster.nodes.iter().flatten().flat_map(|node| node.log.lag_times());
        lags.find(|(id, _)| *id == away as u64 + 1).map(|(_, lag)| lag)
    };
    cluster.kill(away);
    cluster.produce(b"missed").await;
    cluster.until("its lag has grown", |cluster| lag(cluster) >= Some(Duration::from_millis(300))).await;
    cluster.restart(away).await;
    cluster.until("it has no lag", |cluster| lag(cluster) == Some(Duration::ZERO)).await;
    cluster.stop().await;
}
