//! Tests of what a node does with bad frames on the standby's connections.

use bytes::Bytes;

use super::cluster::Cluster;
use crate::config::limits::STANDBY_BYTES_MAX;
use crate::leader::Exposure;
use crate::log::peers::message::{self, Class, Hello, STANDBY_CHANGES, STANDBY_COPY, STANDBY_HELD};
use crate::log::peers::{frame, link};
use crate::log::standby::stages::head;
use crate::testing::until_async;

/// Sends frames on a new connection, and returns how many the node acknowledges before it closes that.
async fn acknowledged(cluster: &Cluster, to: usize, class: Class, frames: &[(u8, Vec<Bytes>)]) -> usize {
    let cluster_id = Some(cluster.node(to).log.node.peers.identity().cluster_id);
    let hello = Hello { version: message::VERSION, class, cluster_id, from: 9, to: None, directory: [0; 16] };
    let (mut reader, mut writer) = link::greet(&cluster.addresses[to], &hello).await.unwrap();
    for (count, (kind, body)) in frames.iter().enumerate() {
        frame::write(&mut writer, *kind, 1, body).await.unwrap();
        match reader.next().await {
            Ok(Some(frame)) => assert_eq!(frame.kind, STANDBY_HELD),
            Ok(None) | Err(_) => return count,
        }
    }
    frames.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_oversized_message_closes_its_connection_and_leaves_the_standby_complete() {
    let cluster = Cluster::with(41, |options| options.staging.auto = true).await;
    let is_complete = async || {
        let leader = cluster.leader().await;
        (cluster.node(leader).log.standby_status().exposure == Some(Exposure::Standby)).then_some(leader)
    };
    let leader = until_async("the standby is complete", is_complete).await;
    let (follower, start) = ((leader + 1) % 3, head(cluster.node(leader).log.status().term, 0));
    let oversized = [&[0][..], &(STANDBY_BYTES_MAX as u32 + 1).to_le_bytes(), &vec![b'x'; STANDBY_BYTES_MAX + 1]];
    let (copy, nothing) = ((STANDBY_COPY, vec![start.clone()]), (STANDBY_CHANGES, vec![start.clone()]));
    for bad in [vec![7], vec![1, 2, 3], vec![0, 1, 0, 0, 0, 0xff], oversized.concat()] {
        let body = vec![start.clone(), Bytes::from(bad)];
        let frames = [copy.clone(), nothing.clone(), (STANDBY_CHANGES, body.clone())];
        assert_eq!(acknowledged(&cluster, follower, Class::Bulk, &frames).await, 2);
        assert_eq!(acknowledged(&cluster, follower, Class::Bulk, &[(STANDBY_COPY, body)]).await, 0);
    }
    assert_eq!(acknowledged(&cluster, follower, Class::Control, &[copy]).await, 0);
    assert_eq!(cluster.node(follower).log.standby_status().bytes, 0);
    until_async("the standby is still complete", is_complete).await;
    cluster.stop().await;
}
