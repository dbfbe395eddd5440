//! Keeps a first node that lost its disk from serving as a second cluster.
//!
//! A first node names no other node, so with an empty directory it cannot ask whether its cluster exists. But the other
//! members keep calling its address, and each such call is a [`Claim`]. A node that gets one before it has founded a
//! cluster founds none. A node that gets one later, while it is still the only member, stops. It leaves a file that
//! stops every later start too, because it would otherwise take writes until the next call.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::identity::{self, Identity, IdentityError, Role};
use crate::disk::Disk;
use crate::log::fatal::Fatal;
use crate::log::peers::Peers;
use crate::log::peers::message::Hello;

const FILE: &str = "second-cluster";

/// A call that shows that a cluster lists a member at this node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Claim {
    cluster_id: [u8; 16],
    caller: u64,
    pub member: u64,
}

impl Claim {
    /// Returns the claim of a hello. Only calls to members name a directory; invitations and searches do not.
    pub fn of(hello: &Hello) -> Option<Self> {
        let claim = Self { cluster_id: hello.cluster_id?, caller: hello.from, member: hello.to? };
        (hello.directory != [0; 16]).then_some(claim)
    }

    /// Says what has happened, and how this node gets back into its cluster.
    pub fn explain(&self) -> String {
        let (cluster, caller, member) = (uuid::Uuid::from_bytes(self.cluster_id), self.caller, self.member);
        format!(
            "node {caller} of cluster {cluster} expects its member {member} at this node's address, with another data \
             directory. If that directory is lost, run `katomic cluster remove {member}` at one of the other nodes, and \
             start this node with an empty directory and their addresses as --seeds. To have a new cluster at this \
             address, stop the nodes of the old one first"
        )
    }
}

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
