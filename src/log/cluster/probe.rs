//! Asks the other members directly whether they are up, and about their disks, their readers and the store.
//!
//! Raft shows only which followers lag, and only on the leader. The disk status and then the store's report travel as
//! the attachment of an overview. Older builds send and read only the first, or neither.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::log::peers::Peers;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Class, PeerRequest};
use crate::log::peers::store_report::StoreReport;
use crate::log::sequencer::DiskStatus;
use crate::types::trees::CollectTree;

/// The members that answered, each with its disk status if its build sends one.
pub(crate) type Reached = BTreeMap<u64, Option<DiskStatus>>;

/// Returns what this node tells those that ask.
pub(super) fn own_report(peers: &Peers) -> StoreReport {
    let lag_ms = peers.lag_times().into_iter().map(|(node, lag)| (node, lag.as_millis() as u64)).collect_tree();
    StoreReport { lag_ms, ..peers.report() }
}

/// Asks the selected members at once. `own` is the status of this node's disk.
pub(in crate::log) async fn ask_members(
    peers: &Arc<Peers>,
    own: DiskStatus,
    selected: impl Fn(u64) -> bool,
    within: Duration,
) -> (Reached, StoreReport) {
    let me = peers.identity().node_id;
    let others = peers.named().into_iter().filter(|(id, _)| *id != me && selected(*id));
    let probes = others.map(|(id, node)| async move {
        let ask = async {
            let mut link = Link::to(peers.clone(), id, &node, Class::Control).await?;
            link.ask(&PeerRequest::Overview, None, within).await
        };
        Some((id, tokio::time::timeout(within, ask).await.ok()?))
    });
    let answers = futures_util::future::join_all(probes).await;
    let (mut reached, mut store) = (Reached::from([(me, Some(own))]), own_report(peers));
    for (id, answer) in answers.into_iter().flatten() {
        let attached = match answer {
            Ok((_, attached)) => attached,
            Err(error) => {
                store.stopped.extend((error.kind() == std::io::ErrorKind::ConnectionRefused).then_some(id));
                continue;
            }
        };
        let (disk, rest) = postcard::take_from_bytes(&attached).ok().unzip();
        reached.insert(id, disk);
        store.merge(rest.and_then(|rest| serde_json::from_slice(rest).ok()).unwrap_or_default());
    }
    (reached, store)
}
