//! Keeps a first node that lost its disk from serving as a second cluster.
//!
//! A first node names no other node, so with an empty directory it cannot ask whether its cluster exists. But the other
//! members keep calling its address, and each such call is a `Claim`. A node that gets one before it has founded a
//! cluster founds none. A node that gets one later, while it is still the only member, stops. It leaves a file that
//! stops every later start too, because it would otherwise take writes until the next call.
//!
//! A sole member whose seeds belong to another cluster does not serve either. That happens if a backup is restored, or
//! a directory is recovered, on several nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::bootstrap;
use super::identity::{self, Identity, IdentityError, Role};
use crate::disk::Disk;
use crate::log::fatal::Fatal;
use crate::log::peers::Peers;
use crate::log::peers::message::{Answer, ClusterStatus, PeerRequest};

const FILE: &str = "second-cluster";
/// How long a seed may take to answer, and how often a sole member asks.
const ASK_EVERY: Duration = Duration::from_secs(1);

fn has_founded_alone(identity: &Identity) -> bool {
    match &identity.role {
        Role::Alone => true,
        Role::Founder(members) => members.len() == 1,
        Role::Invited => false,
    }
}

/// Fails if an earlier process found this directory to be a second cluster.
pub(in crate::log) fn check(disk: &Arc<dyn Disk>, data_dir: &Path, identity: &Identity) -> Result<(), IdentityError> {
    if !has_founded_alone(identity) {
        return Ok(());
    }
    match identity::read_beside(disk, data_dir, FILE)? {
        Some(why) => Err(IdentityError::SecondCluster(String::from_utf8_lossy(&why).trim().to_owned())),
        None => Ok(()),
    }
}

/// Stops this node when another cluster claims it while it is the only member of its own.
pub(in crate::log) async fn watch(peers: Arc<Peers>, disk: Arc<dyn Disk>, data_dir: PathBuf, fatal: Fatal) {
    if !has_founded_alone(peers.identity()) {
        return;
    }
    let mut claims = peers.claims();
    loop {
        let claim = *claims.borrow_and_update();
        if let Some(claim) = claim.filter(|_| peers.named().len() <= 1) {
            let why = format!(
                "{}, and delete {}. What clients wrote to this node since it started empty is only in this directory",
                claim.explain(),
                data_dir.join(FILE).display()
            );
            if let Err(error) = identity::write_beside(&disk, &data_dir, FILE, format!("{why}\n").as_bytes()) {
                tracing::warn!(%error, "cannot record that this node is a second cluster");
            }
            return fatal.report(IdentityError::SecondCluster(why).to_string());
        }
        if claims.changed().await.is_err() {
            return;
        }
    }
}

/// Fails if this node is the only member of its cluster, and one of its seeds belongs to another.
pub(in crate::log) async fn check_seeds(peers: &Peers) -> Result<(), IdentityError> {
    let own = peers.identity();
    if !peers.named().keys().eq([&own.node_id]) {
        return Ok(());
    }
    let ask = async |seed: &String| {
        let call =
            bootstrap::call(peers.transport(), seed, (own.node_id, None), (&PeerRequest::Discover, None), ASK_EVERY);
        let (Answer::Discovered(found), ..) = tokio::time::timeout(ASK_EVERY, call).await.ok()?.ok()? else {
            return None;
        };
        let ClusterStatus::Formed(cluster_id, _) = found.standing else { return None };
        (cluster_id != own.cluster_id)
            .then(|| (seed.clone(), Identity { cluster_id, ..own.clone() }.kafka_cluster_id()))
    };
    let mut others = futures_util::future::join_all(peers.seeds().iter().map(ask)).await.into_iter().flatten();
    let Some((seed, other)) = others.next() else { return Ok(()) };
    Err(IdentityError::SecondCluster(format!(
        "it is the only member of cluster {}, and its seed {seed} belongs to cluster {other}. Restore or recover only \
         one node, and start the others with empty directories. To run it as a cluster of its own, start it without \
         these --seeds",
        own.kafka_cluster_id()
    )))
}

/// Repeats [`check_seeds`], because a seed may have been out of reach at the start.
pub(in crate::log) async fn watch_seeds(peers: Arc<Peers>, fatal: Fatal) {
    let mut failures = 0;
    while !peers.seeds().is_empty() && peers.named().len() <= 1 {
        tokio::time::sleep(ASK_EVERY).await;
        // A seed that is starting stops by itself, and this node may already have taken writes.
        match check_seeds(&peers).await {
            Ok(()) => failures = 0,
            Err(_) if failures < 2 => failures += 1,
            Err(error) => return fatal.report(error.to_string()),
        }
    }
}
