//! Bootstrap: how a node with an empty data directory forms or joins a cluster through its seeds.
//!
//! - To form a cluster, all seeds must respond, be empty, and have distinct node ids and the same seed list. Seeds
//!   without an id get the lowest free ones, in the order of their addresses. The seed with the lowest id is the
//!   founder. It generates the cluster id, stores it, and invites the others. It initializes Raft once all of them have
//!   stored the id. So an isolated node, or one with a wrong seed list, forms no cluster.
//! - A node that names no other node founds a cluster alone, unless an existing one calls it (`second_cluster`).
//! - If a seed already has a cluster, this node asks to join (`joining`), or stores that cluster's id and waits to be
//!   added. First a majority of the newest voter set in any response must have responded, including voters that are not
//!   seeds. If the newest membership lists this node id, the node has lost the directory that it voted with. It must
//!   not vote again and is refused. While only older ones list it, the node waits. One response is not enough, because
//!   it may predate this node's membership. A newer membership cannot have been committed without that majority.
//!
//! `node.json` records the outcome, so a restart continues from there whatever its seeds are.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::identity::{Identity, IdentityError, Role};
use super::join_proof::Prover;
use crate::disk::Disk;
use crate::log::entry::Node;
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::link::Link;
use crate::log::peers::message::{
    self, Answer, Class, ClusterStatus, Discovered, Hello, Intent, Invitation, Members, PeerRequest,
};
use crate::log::peers::{ANSWER_WITHIN, Peers, frame, link};
use crate::os::Instant;
use crate::os::net::TcpListener;
use crate::tls::PeerTransport;
use crate::types::trees::CollectTree;
use seed_server::SeedServer;

mod joining;
mod seed_server;

/// How often the seeds are polled.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// How often the reason for waiting is logged.
const LOG_EVERY: Duration = Duration::from_secs(3);

/// Stands for the id of a node that has none yet. No node can be configured with it, and it is never sent or stored.
const UNNUMBERED: u64 = u64::MAX;

/// The responses of one poll, by address.
type Answers = [(String, io::Result<Discovered>)];

/// How a node enters a cluster, and whether it lets others in. By default its id is given, and only an operator adds
/// nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Forming {
    /// The node's id was not given. It comes from the data directory, or from the cluster.
    pub(crate) is_unnumbered: bool,
    /// When a node with an empty directory asks an existing cluster to add it.
    pub(crate) joins: Joins,
    /// How long it listens for the calls of an existing cluster before it founds one.
    pub(crate) listen_first: Duration,
    /// Whether, as the leader, it adds the nodes that ask.
    pub(crate) admits: bool,
}

/// When a node asks a cluster to add it. Otherwise it waits for an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Joins {
    #[default]
    Never,
    /// If one of its seeds is a first node: one that names no other node as a seed.
    FirstNode,
    Always,
}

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
    pub(crate) async fn seek(
        mut self,
        transport: &PeerTransport,
        listener: &TcpListener,
        forming: Forming,
        prover: Option<Prover>,
    ) -> Result<Identity, IdentityError> {
        self.seeds.sort();
        self.seeds.dedup();
        if forming.is_unnumbered {
            self.node_id = UNNUMBERED;
        }
        let asked_with = joining::asked_with(&self.disk, self.data_dir)?;
        self.me.directory = asked_with.unwrap_or(self.me.directory);
        let answering = SeedServer::new(&self, asked_with.is_some(), prover);
        if self.seeds.is_empty() {
            tracing::info!("this node's directory is empty; listening whether a cluster misses a member here");
        } else {
            tracing::info!(seeds = ?self.seeds, "this node's directory is empty; asking its seeds for a cluster");
        }
        let identity = tokio::select! {
            identity = self.ask(transport, &answering, forming) => identity?,
            identity = answering.invited(transport, listener) => identity,
        };
        if answering.has_asked.load(Ordering::Relaxed) {
            self.forget_asking();
        }
        Ok(identity)
    }

    /// Polls the seeds until their responses allow a decision.
    async fn ask(
        &self,
        transport: &PeerTransport,
        answering: &SeedServer<'_>,
        forming: Forming,
    ) -> Result<Identity, IdentityError> {
        let (began, mut logged) = (Instant::now(), Instant::now());
        loop {
            let (verdict, node_id) = self.poll(transport, answering, forming).await?;
            match verdict {
                Verdict::Wait(why) if logged.elapsed() >= LOG_EVERY => {
                    logged = Instant::now();
                    tracing::warn!(why, "waiting for the seeds");
                }
                Verdict::Wait(_) => {}
                Verdict::Found(members) => {
                    if let Some(claim) = *answering.claim.lock() {
                        return Err(IdentityError::SecondCluster(claim.explain()));
                    }
                    if began.elapsed() >= forming.listen_first {
                        return self.found(members);
                    }
                }
                Verdict::Join(cluster_id) => {
                    let cluster = uuid::Uuid::from_bytes(cluster_id);
                    tracing::info!(%cluster, node = node_id, "this node belongs to an existing cluster now");
                    return self.note(cluster_id, node_id, Role::Invited);
                }
                Verdict::Refuse(why) => return Err(IdentityError::Refused(why)),
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Polls the seeds once, and asks to join if that is due. Also returns the id with which this node joins.
    async fn poll(
        &self,
        transport: &PeerTransport,
        answering: &SeedServer<'_>,
        forming: Forming,
    ) -> Result<(Verdict, u64), IdentityError> {
        let (answers, has_old_member) = self.ask_all(transport).await;
        let has_asked = answering.has_asked.load(Ordering::Relaxed);
        let asks = !has_old_member && (has_asked || self.joins_by_itself(forming.joins, &answers));
        let node_id = match self.node_id {
            // The member with this id may be this node itself. The leader knows.
            _ if asks && has_asked => UNNUMBERED,
            UNNUMBERED if !asks => 0,
            given => given,
        };
        Ok(match self.existing(node_id, &answers) {
            Some(Verdict::Join(cluster_id)) if asks => {
                if !has_asked {
                    self.note_asking()?;
                    answering.has_asked.store(true, Ordering::Relaxed);
                }
                self.ask_to_join(transport, cluster_id, &answers, answering.prover.as_ref().map(Prover::offer)).await
            }
            Some(verdict) => (verdict, node_id),
            None => (self.decide(answering.me.process, answers), node_id),
        })
    }

    /// Stores a new cluster of `members`, of which this node has the lowest id.
    fn found(&self, members: BTreeMap<u64, Node>) -> Result<Identity, IdentityError> {
        let cluster_id = self.cluster_id.unwrap_or_else(|| uuid::Uuid::new_v4().into_bytes());
        let node_id = *members.keys().next().expect("the founder is a member");
        tracing::info!(members = ?members.keys(), "founding a cluster");
        self.note(cluster_id, node_id, if self.seeds.is_empty() { Role::Alone } else { Role::Founder(members) })
    }

    fn note(&self, cluster_id: [u8; 16], node_id: u64, role: Role) -> Result<Identity, IdentityError> {
        let identity = Identity { cluster_id, node_id, directory: self.me.directory, role };
        Identity::create(&self.disk, self.data_dir, identity)
    }

    /// Queries the seeds and the members that they list. Also returns whether a member's build knows no joins.
    async fn ask_all(&self, transport: &PeerTransport) -> (Vec<(String, io::Result<Discovered>)>, bool) {
        let ask = |address: String| async move {
            let answer = self.discover(transport, &address).await;
            let is_old_member = answer.as_ref().is_ok_and(|(discovered, version)| {
                *version == message::VERSION && matches!(discovered.standing, ClusterStatus::Formed(..))
            });
            ((address, answer.map(|(discovered, _)| discovered)), is_old_member)
        };
        let seeds = futures_util::future::join_all(self.seeds.iter().cloned().map(ask)).await;
        let mut all: (Vec<_>, Vec<bool>) = seeds.into_iter().unzip();
        let mut more: BTreeSet<String> =
            formed(&all.0).flat_map(|(.., members)| members.nodes.values()).cloned().collect_tree();
        more.retain(|address| !self.seeds.contains(address));
        all.extend(futures_util::future::join_all(more.into_iter().map(ask)).await);
        (all.0, all.1.contains(&true))
    }

    /// Queries one address. Also returns the version of the connection.
    async fn discover(&self, transport: &PeerTransport, address: &str) -> io::Result<(Discovered, u16)> {
        match self.call(transport, address, None, (&PeerRequest::Discover, None), ANSWER_WITHIN).await? {
            (Answer::Discovered(discovered), attached, version) => {
                let node_id = if Intent::decode(&attached).is_unnumbered { UNNUMBERED } else { discovered.node_id };
                Ok((Discovered { node_id, ..discovered }, version))
            }
            (other, ..) => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    async fn call(
        &self,
        transport: &PeerTransport,
        address: &str,
        cluster_id: Option<[u8; 16]>,
        request: (&PeerRequest, Option<Bytes>),
        within: Duration,
    ) -> io::Result<(Answer, Bytes, u16)> {
        let from = if self.node_id == UNNUMBERED { 0 } else { self.node_id };
        call(transport, address, (from, cluster_id), request, within).await
    }

    fn decide(&self, process: [u8; 16], answers: Vec<(String, io::Result<Discovered>)>) -> Verdict {
        if let Some(verdict) = self.existing(self.node_id, &answers) {
            return verdict;
        }
        let mut missing = Vec::new();
        let mut empty = Vec::new();
        for (seed, answer) in answers {
            match answer {
                Err(error) => missing.push(format!("{seed}: {error}")),
                Ok(Discovered { node_id, process: its, .. })
                    if node_id == self.node_id && node_id != UNNUMBERED && its != process =>
                {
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
        self.founding(process, empty)
    }

    /// Decides from the responses of all seeds, which are empty. Every seed comes to the same members and founder.
    fn founding(&self, process: [u8; 16], mut seeds: Vec<(String, Discovered)>) -> Verdict {
        if self.seeds.is_empty() {
            let node_id = if self.node_id == UNNUMBERED { 0 } else { self.node_id };
            return Verdict::Found(BTreeMap::from([(node_id, self.me.clone())]));
        }
        // Given ids first, so that the others get the ids that are left.
        seeds.sort_by_key(|(seed, discovered)| (discovered.node_id, seed.clone()));
        let (mut members, mut ids) = (BTreeMap::new(), BTreeMap::new());
        for (seed, discovered) in seeds {
            if discovered.seeds != self.seeds {
                return Verdict::Wait(format!(
                    "{seed} was given other seeds ({}) than this node ({})",
                    discovered.seeds.join(","),
                    self.seeds.join(",")
                ));
            }
            // Two seeds can be names of one node.
            if ids.contains_key(&discovered.process) {
                continue;
            }
            let id = match discovered.node_id {
                UNNUMBERED => (0..UNNUMBERED).find(|id| !members.contains_key(id)).expect("there are few seeds"),
                given => given,
            };
            ids.insert(discovered.process, id);
            if members.insert(id, discovered.node).is_some() {
                return Verdict::Wait(format!("two seeds have node id {id}"));
            }
        }
        match (ids.get(&process), members.keys().next()) {
            (Some(mine), Some(first)) if mine == first => Verdict::Found(members),
            (Some(_), Some(first)) => Verdict::Wait(format!("node {first} founds the cluster")),
            _ => Verdict::Wait("the seeds have no cluster yet, and this node is not one of them".to_owned()),
        }
    }

    /// Decides for node `id` from the responses of nodes that already have a cluster. Returns None if there are none.
    fn existing(&self, id: u64, answers: &Answers) -> Option<Verdict> {
        let mut newest: Option<(&str, [u8; 16], &Members)> = None;
        let mut answered = BTreeSet::new();
        for (seed, node, cluster, members) in formed(answers) {
            let name = uuid::Uuid::from_bytes(cluster);
            if self.cluster_id.is_some_and(|mine| mine != cluster) {
                let why = format!("{seed} belongs to cluster {name}, which is not the one asked for");
                return Some(Verdict::Refuse(why));
            }
            let is_outdated = formed(answers).any(|(.., its, other)| its == cluster && members.at < other.at);
            if node == id || (members.nodes.contains_key(&id) && !is_outdated) {
                return Some(Verdict::Refuse(format!(
                    "cluster {name} has a node {id} already, as {seed} says, and this one's directory is empty. If it lost \
                     its disk: remove node {id} from the cluster (katomic cluster remove {id}), and start this one with a \
                     new id. If a majority of the disks is lost, no node can be removed: see `katomic unsafe-recover --help`"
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
        // A member that is catching up reports old memberships. But the newest one may be uncommitted, so wait.
        if let Some((behind, ..)) = formed(answers).find(|(.., older)| older.nodes.contains_key(&id)) {
            return Some(Verdict::Wait(format!("{behind} has an outdated membership that still lists a node {id}")));
        }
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

/// Sends one request over a new connection. Returns the response, its attachment and the connection's version.
pub(super) async fn call(
    transport: &PeerTransport,
    address: &str,
    (from, cluster_id): (u64, Option<[u8; 16]>),
    (request, attached): (&PeerRequest, Option<Bytes>),
    within: Duration,
) -> io::Result<(Answer, Bytes, u16)> {
    let hello =
        Hello { version: message::VERSION, class: Class::Control, cluster_id, from, to: None, directory: [0; 16] };
    let (mut reader, mut writer, agreed) = link::open(transport, address, &hello, Capabilities::WITHOUT_LOG).await?;
    frame::write(&mut writer, message::ASK, 1, &message::encode(request, attached)).await?;
    let answer = tokio::time::timeout(within, reader.next()).await??;
    let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (answer, attached) = message::decode::<Answer>(answer.body).map_err(io::Error::other)?;
    Ok((answer, attached, agreed.version))
}

/// Returns the address, node id, cluster id and membership of each responder that has a cluster's log.
fn formed(answers: &Answers) -> impl Iterator<Item = (&str, u64, [u8; 16], &Members)> {
    answers.iter().filter_map(|(seed, answer)| match answer {
        Ok(Discovered { node_id, standing: ClusterStatus::Formed(cluster, members), .. }) => {
            Some((seed.as_str(), *node_id, *cluster, members))
        }
        Ok(_) | Err(_) => None,
    })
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
                tracing::warn!(node = id, address = node.rpc, %error, "waiting for a member of the new cluster");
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
