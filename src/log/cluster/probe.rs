//! Asks the other members directly whether they are up, how full their disks are, and what they know of the store.
//!
//! Raft shows only which followers lag, and only on the leader. The disk status and then the store's report travel as
//! the attachment of an overview. Older builds send and read only the first, or neither.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::log::Log;
use crate::log::entry::Node;
use crate::log::peers::Peers;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Class, PeerRequest};
use crate::log::peers::store_report::StoreReport;

/// How full the disk of a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskStatus {
    /// The node stores no more records: a leader refuses them, and a follower falls behind.
    pub is_full: bool,
    pub free_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
    /// `katomic.disk.free.bytes.min`.
    pub min_free_bytes: u64,
}

impl DiskStatus {
    /// Encodes the status for a peer.
    pub fn encode_with(&self, store: &StoreReport) -> Bytes {
        let mut encoded = postcard::to_extend(self, Vec::new()).expect("a Vec takes any number of bytes");
        serde_json::to_writer(&mut encoded, store).expect("it has no map");
        encoded.into()
    }
}

/// The members that answered, each with its disk status if its build sends one.
pub(crate) type Reached = BTreeMap<u64, Option<DiskStatus>>;

impl Log {
    /// Returns how full this node's disk is.
    pub(crate) fn disk_status(&self) -> DiskStatus {
        self.node.sequencer.disk_status()
    }

    /// Asks the selected members at once, and waits for each at most `within`. The result includes this node.
    pub(crate) async fn probe(&self, selected: impl Fn(u64) -> bool, within: Duration) -> (Reached, StoreReport) {
        let (me, peers) = (self.node.me.node_id, &self.node.peers);
        let others = peers.named().into_iter().filter(|(id, _)| *id != me && selected(*id));
        let probes = others.map(|(id, node)| async move {
            let answer = tokio::time::timeout(within, ask(peers.clone(), id, &node, within)).await;
            Some((id, answer.ok()?.ok()?))
        });
        let (mut reached, mut store) =
            (Reached::from([(me, Some(self.disk_status()))]), peers.store_report.lock().clone());
        for (id, attached) in futures_util::future::join_all(probes).await.into_iter().flatten() {
            let (disk, rest) = postcard::take_from_bytes(&attached).ok().unzip();
            reached.insert(id, disk);
            store.merge(rest.and_then(|rest| serde_json::from_slice(rest).ok()).unwrap_or_default());
        }
        (reached, store)
    }
}

async fn ask(peers: Arc<Peers>, id: u64, node: &Node, within: Duration) -> std::io::Result<Bytes> {
    let mut link = Link::to(peers, id, node, Class::Control).await?;
    let (_, attached) = link.ask(&PeerRequest::Overview, None, within).await?;
    Ok(attached)
}
