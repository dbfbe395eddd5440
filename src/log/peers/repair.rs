//! The peer side of segment repair: runs due repairs, sends their requests, and responds to other nodes' requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::describe_gauge;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::link::Link;
use super::message::{Answer, Class, ClusterStatus, PeerRequest};
use super::{ANSWER_WITHIN, Peers};
use crate::os::tasks::SpawnBoxed;
use crate::os::{mpsc, spawn_blocking};
use crate::segments::{RepairRequest, Replicas};
use crate::types::checksum::crc32c;
use crate::types::trees::CollectTree;

/// How often the list of damaged segments is checked.
const POLL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 250 });
/// How long a peer may take to answer. It may throttle the request, and its disk may be busy.
const REPAIR_ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The first peer protocol version with [`PeerRequest::Repair`].
const VERSION_WITH_REPAIR: u16 = 3;

/// Repairs damaged segments until the runtime ends.
pub(in crate::log) async fn run(peers: Arc<Peers>) {
    loop {
        tokio::time::sleep(POLL).await;
        let segments = peers.catch_up().segments().clone();
        if segments.is_repair_due() {
            let replicas = PeerReplicas::new(peers.clone(), Handle::current(), None);
            if let Err(error) = spawn_blocking(move || segments.repair(&replicas)).await
                && error.is_panic()
            {
                tracing::error!(%error, "the repair of a segment panicked");
            }
        }
    }
}

/// Answers another node's repair request, within the rate for catching up.
pub(super) async fn answer(peers: &Peers, request: RepairRequest) -> (Answer, Option<Bytes>) {
    let segments = peers.catch_up().segments().clone();
    peers.catch_up().giver().give(request.bytes_max()).await;
    match spawn_blocking(move || segments.answer_repair(request)).await {
        Ok(Ok(Some(bytes))) => (Answer::Piece { crc: crc32c(&bytes) }, Some(bytes)),
        Ok(Ok(None)) => (Answer::NotHeld, None),
        Ok(Err(error)) => (Answer::No(error.to_string()), None),
        Err(panic) => (Answer::No(panic.to_string()), None),
    }
}

/// The other members, for the duration of one round of repairs or one checkpoint transfer.
pub(in crate::log) struct PeerReplicas {
    peers: Arc<Peers>,
    runtime: Handle,
    /// The id and address of a node that knows the members. A node that pulls a checkpoint may not know them yet.
    informant: Option<(u64, String)>,
    addresses: Mutex<BTreeMap<u64, String>>,
    /// Open connections, and the errors of nodes that are not tried again: each attempt might wait for a timeout.
    links: Mutex<BTreeMap<u64, Result<Link, String>>>,
}

impl PeerReplicas {
    pub fn new(peers: Arc<Peers>, runtime: Handle, informant: Option<(u64, String)>) -> Self {
        Self { peers, runtime, informant, addresses: Mutex::default(), links: Mutex::default() }
    }

    /// Runs a future on Raft's runtime. Unlike `block_on`, this fails without a panic when the runtime shuts down.
    fn wait_for<T: Send + 'static>(
        &self,
        future: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = mpsc::channel();
        self.runtime.spawn_boxed(async move { drop(sender.send(future.await)) });
        result.recv().unwrap_or_else(|_| Err(io::Error::other("this node is stopping")))
    }

    fn members_known_to(&self, node: u64, address: String) -> io::Result<BTreeMap<u64, String>> {
        let peers = self.peers.clone();
        self.wait_for(async move {
            let mut link = Link::open(peers, Some(node), &address, Class::Control).await?;
            if let Answer::Discovered(discovered) = link.ask(&PeerRequest::Discover, None, ANSWER_WITHIN).await?.0
                && let ClusterStatus::Formed(_, members) = discovered.standing
            {
                return Ok(members.nodes);
            }
            Err(io::Error::other("it did not name the members"))
        })
    }

    fn exchange(&self, node: u64, link: Option<Link>, request: RepairRequest) -> io::Result<(Link, Answer, Bytes)> {
        let (peers, address) = (self.peers.clone(), self.addresses.lock().get(&node).cloned().unwrap_or_default());
        self.wait_for(async move {
            let mut link = match link {
                Some(link) => link,
                None => Link::open(peers, Some(node), &address, Class::Bulk).await?,
            };
            if link.agreement().version < VERSION_WITH_REPAIR {
                return Err(io::Error::other("its version of Katomic does not support repair"));
            }
            let (answer, bytes) = link.ask(&PeerRequest::Repair(request), None, REPAIR_ANSWER_WITHIN).await?;
            Ok((link, answer, bytes))
        })
    }
}

impl Replicas for PeerReplicas {
    fn nodes(&self) -> Vec<u64> {
        let named = self.peers.named().into_iter();
        let mut addresses: BTreeMap<_, _> =
            named.map(|(id, node)| (id, self.peers.current_addresses(id, &node).rpc)).collect_tree();
        if let Some((node, address)) = self.informant.clone() {
            match self.members_known_to(node, address) {
                Ok(members) => addresses.extend(members),
                Err(error) => tracing::debug!(node, %error, "the members are not known for a repair"),
            }
        }
        addresses.remove(&self.peers.identity().node_id);
        let nodes = addresses.keys().copied().collect();
        *self.addresses.lock() = addresses;
        nodes
    }

    fn request(&self, node: u64, request: RepairRequest) -> io::Result<Option<Bytes>> {
        let known = self.links.lock().remove(&node).transpose().map_err(io::Error::other);
        let (link, answer, bytes) = known.and_then(|link| self.exchange(node, link, request)).inspect_err(|error| {
            self.links.lock().insert(node, Err(error.to_string()));
        })?;
        self.links.lock().insert(node, Ok(link));
        match answer {
            Answer::Piece { crc } if crc32c(&bytes) == crc => Ok(Some(bytes)),
            Answer::Piece { .. } => Err(io::Error::other("the answer was damaged in transit")),
            Answer::NotHeld => Ok(None),
            Answer::No(why) => Err(io::Error::other(why)),
            other => Err(io::Error::other(format!("{other:?} in answer to a repair request"))),
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_gauge!("katomic_segments_damaged", "Segments with damage that is not repaired yet");
}
