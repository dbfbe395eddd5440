//! Bootstrap: how a node with an empty data directory forms or joins a cluster through its seeds.
//!
//! - To form a cluster, all seeds must respond, be empty, and have distinct node ids and the same seed list. The seed
//!   with the lowest id is the founder. It generates the cluster id, stores it, and invites the others. It initializes
//!   Raft once all of them have stored the id. So an isolated node, or one with a wrong seed list, forms no cluster.
//! - If a seed already has a cluster, this node stores that cluster's id and waits to be added. First a majority of the
//!   newest voter set in any response must have responded, including voters that are not seeds. If any of them lists
//!   this node id as a member, the node has lost the directory that it voted with. It must not vote again and is
//!   refused. One response is not enough, because it may predate this node's membership. A newer membership cannot have
//!   been committed without that majority.
//!
//! `node.json` records the outcome, so a restart continues from there whatever its seeds are.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::identity::{Identity, IdentityError, Role};
use crate::disk::Disk;
use crate::log::entry::Node;
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::link::Link;
use crate::log::peers::message::{
    self, Answer, Class, ClusterStatus, Discovered, Hello, Invitation, Members, PeerRequest,
};
use crate::log::peers::{ANSWER_WITHIN, Peers, frame, link, server};
use crate::os::Instant;
use crate::os::net::TcpListener;
use crate::tls::{PeerTransport, ReadHalf, WriteHalf};

/// How often the seeds are polled.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// How often the reason for waiting is logged.
const LOG_EVERY: Duration = Duration::from_secs(3);

/// The number of connections that are served concurrently while the node has no cluster.
const CONNECTIONS_MAX: usize = 16;

/// A node that looks for its cluster.
pub struct Seeker<'a> {
    /// Its id.
    pub node_id: u64,
    /// Its addresses.
    pub me: Node,
    /// The seeds' peer addresses.
    pub seeds: Vec<String>,
    /// The only cluster it may join, if the operator named one.
    pub cluster_id: Option<[u8; 16]>,
    /// Its data directory.
    pub data_dir: &'a Path,
    /// The disk that holds the directory.
    pub disk: Arc<dyn Disk>,
}

/// The decision that follows from the seeds' responses.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Poll again, for this reason.
    Wait(String),
    /// This node forms a cluster of these members.
    Found(BTreeMap<u64, Node>),
    /// Join this cluster, which has no member with this node's id.
    Join([u8; 16]),
    /// This node must not join, for this reason.
    Refuse(String),
}

impl Seeker<'_> {
    /// Polls the seeds until this node has a cluster, and stores the identity durably.
    ///
    /// # Errors
    /// If this node must not join, or `node.json` cannot be written.
    pub async fn seek(self, listener: &TcpListener) -> Result<Identity, IdentityError> {
        self.seek_over(&PeerTransport::default(), listener).await
    }

    /// Does what [`Seeker::seek`] does, over connections that `transport` secures.
    pub(crate) async fn seek_over(
        mut self,
        transport: &PeerTransport,
        listener: &TcpListener,
    ) -> Result<Identity, IdentityError> {
        self.seeds.sort();
        self.seeds.dedup();
        let process = uuid::Uuid::new_v4().into_bytes();
        let answering = SeedServer {
            me: Discovered {
                node_id: self.node_id,
                process,
                node: self.me.clone(),
                seeds: self.seeds.clone(),
                standing: ClusterStatus::Empty,
            },
            cluster_id: self.cluster_id,
            data_dir: self.data_dir,
            disk: self.disk.clone(),
            stored: Mutex::new(None),
            invited: Notify::new(),
        };
        tracing::info!(seeds = ?self.seeds, "this node's directory is empty; asking its seeds for a cluster");
        tokio::select! {
            identity = self.ask(transport, process) => identity,
            identity = answering.invited(transport, listener) => Ok(identity),
        }
    }

    /// Polls the seeds until their responses allow a decision.
    async fn ask(&self, transport: &PeerTransport, process: [u8; 16]) -> Result<Identity, IdentityError> {
        let mut logged = Instant::now();
        loop {
            match self.decide(process, self.ask_all(transport).await) {
                Verdict::Wait(why) => {
                    if logged.elapsed() >= LOG_EVERY {
                        logged = Instant::now();
                        tracing::info!(why, "waiting for the seeds");
                    }
                    tokio::time::sleep(POLL_EVERY).await;
                }
                Verdict::Found(members) => {
                    let cluster_id = self.cluster_id.unwrap_or_else(|| uuid::Uuid::new_v4().into_bytes());
                    tracing::info!(members = ?members.keys(), "founding a cluster");
                    return self.note(cluster_id, Role::Founder(members));
                }
                Verdict::Join(cluster_id) => {
                    let cluster = uuid::Uuid::from_bytes(cluster_id);
                    tracing::info!(%cluster, "this node belongs to an existing cluster now, and waits to be added to it");
                    return self.note(cluster_id, Role::Invited);
                }
                Verdict::Refuse(why) => return Err(IdentityError::Refused(why)),
            }
        }
    }

    fn note(&self, cluster_id: [u8; 16], role: Role) -> Result<Identity, IdentityError> {
        let identity = Identity { cluster_id, node_id: self.node_id, directory: self.me.directory, role };
        Identity::create(&self.disk, self.data_dir, identity)
    }

    async fn ask_all(&self, transport: &PeerTransport) -> Vec<(String, io::Result<Discovered>)> {
        let ask = |seed: String| async move {
            let answer = self.discover(transport, &seed).await;
            (seed, answer)
        };
        let mut answers = futures_util::future::join_all(self.seeds.iter().cloned().map(ask)).await;
        let mut more: BTreeSet<String> =
            formed(&answers).flat_map(|(.., members)| members.nodes.values()).cloned().collect();
        more.retain(|address| !self.seeds.contains(address));
        answers.extend(futures_util::future::join_all(more.into_iter().map(ask)).await);
        answers
    }

    async fn discover(&self, transport: &PeerTransport, address: &str) -> io::Result<Discovered> {
        let (cluster_id, from) = (None, self.node_id);
        let hello =
            Hello { version: message::VERSION, class: Class::Control, cluster_id, from, to: None, directory: [0; 16] };
        let (mut reader, mut writer, _) = link::open(transport, address, &hello, Capabilities::WITHOUT_LOG).await?;
        frame::write(&mut writer, message::ASK, 1, &message::encode(&PeerRequest::Discover, None)).await?;
        let answer = tokio::time::timeout(ANSWER_WITHIN, reader.next()).await??;
        let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)?;
        match message::decode::<Answer>(answer.body).map_err(io::Error::other)?.0 {
            Answer::Discovered(discovered) => Ok(discovered),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    fn decide(&self, process: [u8; 16], answers: Vec<(String, io::Result<Discovered>)>) -> Verdict {
        if let Some(verdict) = self.existing(&answers) {
            return verdict;
        }
        let mut missing = Vec::new();
        let mut empty = Vec::new();
        for (seed, answer) in answers {
            match answer {
                Err(error) => missing.push(format!("{seed}: {error}")),
                Ok(Discovered { node_id, process: its, .. }) if node_id == self.node_id && its != process => {
                    return Verdict::Refuse(format!(
                        "{seed} has node id {node_id} as well: every node needs an id of its own (--node-id)"
                    ));
                }
                Ok(Discovered { standing: ClusterStatus::Invited(cluster), .. }) => {
                    missing.push(format!("{seed} is being invited to cluster {}", uuid::Uuid::from_bytes(cluster)));
                }
                Ok(Discovered {
                    standing: ClusterStatus::Removed(cluster) | ClusterStatus::Formed(cluster, _),
                    ..
                }) => {
                    missing.push(format!("{seed} was removed from cluster {}", uuid::Uuid::from_bytes(cluster)));
                }
                Ok(discovered) => empty.push((seed, discovered)),
            }
        }
        if !missing.is_empty() {
            return Verdict::Wait(missing.join("; "));
        }
        let mut members = BTreeMap::new();
        for (seed, discovered) in empty {
            if discovered.seeds != self.seeds {
                return Verdict::Wait(format!(
                    "{seed} was given other seeds ({}) than this node ({})",
                    discovered.seeds.join(","),
                    self.seeds.join(",")
                ));
            }
            if members.insert(discovered.node_id, discovered.node).is_some() {
                return Verdict::Wait(format!("two seeds have node id {}", discovered.node_id));
            }
        }
        match members.keys().next() {
            _ if !members.contains_key(&self.node_id) => {
                Verdict::Wait("the seeds have no cluster yet, and this node is not one of them".to_owned())
            }
            Some(first) if *first == self.node_id => Verdict::Found(members),
            _ => Verdict::Wait(format!("node {} founds the cluster", members.keys().next().unwrap_or(&0))),
        }
    }

    /// Decides from the responses of nodes that already have a cluster. Returns None if there are none.
    fn existing(&self, answers: &[(String, io::Result<Discovered>)]) -> Option<Verdict> {
        let mut newest: Option<(&str, [u8; 16], &Members)> = None;
        let mut answered = BTreeSet::new();
        for (seed, node, cluster, members) in formed(answers) {
            let name = uuid::Uuid::from_bytes(cluster);
            if self.cluster_id.is_some_and(|mine| mine != cluster) {
                let why = format!("{seed} belongs to cluster {name}, which is not the one asked for");
                return Some(Verdict::Refuse(why));
            }
            if node == self.node_id || members.nodes.contains_key(&self.node_id) {
                return Some(Verdict::Refuse(format!(
                    "cluster {name} has a node {id} already, as {seed} says, and this one's directory is empty. If it lost \
                     its disk: remove node {id} from the cluster (katomic cluster remove {id}), and start this one with a \
                     new id. If a majority of the disks is lost, no node can be removed: see `katomic unsafe-recover --help`",
                    id = self.node_id
                )));
            }
            if let Some((other, its, _)) = newest.filter(|(_, its, _)| *its != cluster) {
                let its = uuid::Uuid::from_bytes(its);
                return Some(Verdict::Wait(format!("{other} belongs to cluster {its}, but {seed} to cluster {name}")));
            }
            answered.insert(node);
            if newest.is_none_or(|(.., known)| known.at < members.at) {
                newest = Some((seed, cluster, members));
            }
        }
        let (seed, cluster, members) = newest?;
        if members.voters.iter().all(|voters| voters.intersection(&answered).count() > voters.len() / 2) {
            return Some(Verdict::Join(cluster));
        }
        let silent = members.nodes.iter().filter(|(id, _)| !answered.contains(id));
        let silent: Vec<String> = silent.map(|(id, address)| format!("node {id} at {address}")).collect();
        Some(Verdict::Wait(format!(
            "a majority of the voters that {seed} lists must say that this node is none of them; no word from {}",
            silent.join(", ")
        )))
    }
}

/// Returns the address, node id, cluster id and membership of each responder that has a cluster's log.
fn formed(answers: &[(String, io::Result<Discovered>)]) -> impl Iterator<Item = (&str, u64, [u8; 16], &Members)> {
    answers.iter().filter_map(|(seed, answer)| match answer {
        Ok(Discovered { node_id, standing: ClusterStatus::Formed(cluster, members), .. }) => {
            Some((seed.as_str(), *node_id, *cluster, members))
        }
        Ok(_) | Err(_) => None,
    })
}

/// Serves the other seeds' requests during bootstrap.
struct SeedServer<'a> {
    me: Discovered,
    cluster_id: Option<[u8; 16]>,
    data_dir: &'a Path,
    disk: Arc<dyn Disk>,
    stored: Mutex<Option<Identity>>,
    invited: Notify,
}

impl SeedServer<'_> {
    /// Serves requests until an invitation is accepted and stored.
    async fn invited(&self, transport: &PeerTransport, listener: &TcpListener) -> Identity {
        let connections = stream::unfold((), |()| async {
            match listener.accept().await {
                Ok(accepted) => Some((Some(accepted), ())),
                Err(error) => {
                    tracing::warn!(%error, "a peer's connection cannot be accepted");
                    tokio::time::sleep(POLL_EVERY).await;
                    Some((None, ()))
                }
            }
        });
        let answering = connections.for_each_concurrent(CONNECTIONS_MAX, |accepted| async {
            let Some((stream, address)) = accepted else { return };
            let talking = async { self.talk(server::secure(stream, &address, transport).await?).await };
            // A silent connection must not block the others.
            match tokio::time::timeout(ANSWER_WITHIN, talking).await {
                Ok(Ok(())) | Err(_) => {}
                Ok(Err(error)) => tracing::debug!(%error, "a seed's connection ended"),
            }
        });
        tokio::select! {
            () = answering => unreachable!("there is always another connection"),
            () = self.invited.notified() => {}
        }
        self.stored.lock().take().expect("noted before it is told")
    }

    async fn talk(&self, (mut reader, mut writer): (frame::FrameReader<ReadHalf>, WriteHalf)) -> io::Result<()> {
        let (hello, caller) = server::hello_with_capabilities(&mut reader).await?;
        let accepted = match hello.class {
            Class::Control => Capabilities::WITHOUT_LOG.accept(&hello, caller),
            Class::Append | Class::Heartbeat | Class::Bulk | Class::Relay => {
                Err("this node has no cluster yet".to_owned())
            }
        };
        if let Err(why) = accepted {
            frame::write(&mut writer, message::REFUSED, 0, &[why.into()]).await?;
            return Ok(());
        }
        frame::write(&mut writer, message::WELCOME, 0, &[Capabilities::WITHOUT_LOG.encode()]).await?;
        while let Some(frame) = reader.next().await? {
            let answer = match message::decode::<PeerRequest>(frame.body).map_err(io::Error::other)?.0 {
                PeerRequest::Discover => Answer::Discovered(self.me.clone()),
                PeerRequest::Found(founding) => self.found(founding),
                _ => Answer::No("this node has no cluster yet".to_owned()),
            };
            frame::write(&mut writer, message::ANSWER, frame.id, &message::encode(&answer, None)).await?;
            if self.stored.lock().is_some() {
                self.invited.notify_one();
                return Ok(());
            }
        }
        Ok(())
    }

    /// Handles an invitation. The identity is stored durably before the invitation is accepted.
    fn found(&self, founding: Invitation) -> Answer {
        let me = &self.me;
        // The founder may have met an earlier process of this node, which stored nothing. Adopt its directory id.
        let listed = founding.members.get(&me.node_id).filter(|listed| {
            let same = Node { directory: listed.directory, ..me.node.clone() };
            **listed == same
        });
        let Some(&Node { directory, .. }) = listed else {
            return Answer::No(format!("node {} is not as the founder believes", me.node_id));
        };
        if self.cluster_id.is_some_and(|mine| mine != founding.cluster_id) {
            return Answer::No("this node was told to join another cluster".to_owned());
        }
        let (cluster_id, role) = (founding.cluster_id, Role::Invited);
        let identity = Identity { cluster_id, node_id: me.node_id, directory, role };
        match Identity::create(&self.disk, self.data_dir, identity) {
            Ok(identity) => {
                *self.stored.lock() = Some(identity);
                Answer::Founded
            }
            Err(error) => Answer::No(error.to_string()),
        }
    }
}

/// Invites each member of a new cluster, and retries until all have stored the cluster id.
pub async fn invite(peers: &Arc<Peers>, members: &BTreeMap<u64, Node>) {
    let founding = Invitation { cluster_id: peers.identity().cluster_id, members: members.clone() };
    let me = peers.identity().node_id;
    let mut logged = Instant::now();
    for (id, node) in members.iter().filter(|(id, _)| **id != me) {
        while let Err(error) = invite_one(peers, *id, &node.rpc, &founding).await {
            if logged.elapsed() >= LOG_EVERY {
                logged = Instant::now();
                tracing::info!(node = id, address = node.rpc, %error, "waiting for a member of the new cluster");
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

async fn invite_one(peers: &Arc<Peers>, id: u64, address: &str, founding: &Invitation) -> io::Result<()> {
    let mut link = Link::open(peers.clone(), Some(id), address, Class::Control).await?;
    match link.ask(&PeerRequest::Found(founding.clone()), None, ANSWER_WITHIN).await?.0 {
        Answer::Founded => Ok(()),
        Answer::No(why) => Err(io::Error::other(why)),
        other => Err(io::Error::other(format!("{other:?} to an invitation"))),
    }
}

#[cfg(test)]
mod tests;
