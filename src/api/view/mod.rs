//! The cluster as clients see it: brokers, leader, leader epoch and replicas.
//!
//! There is one Raft log, and its leader leads every partition, coordinates every group and transaction, and is the
//! controller. The leader epoch is the Raft term. Every voter stores every partition, so the replicas are the voters
//! and the ISR is the voters that are in sync. A topic with a replication factor lists fewer (`resources::replicas`).
//!
//! - A voter that is out of sync is reported as offline. Clients stop reading from it whether it is slow or down.
//! - In proxy mode (`katomic.proxy`) a node names only itself, so that clients never try to reach another node.
//! - The reported epoch never decreases. While no leader is known, it is the epoch of the last known leader. The
//!   current term may belong to an election that no node won. If it were reported, clients would ignore the real
//!   leader's epoch as outdated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::BrokerId;
use parking_lot::Mutex;

use crate::log::{Log, LogStatus, Member};
use crate::types::{LogIndex, Refusal, Term};

/// How long all voters, even a dead one, stay in the broker list after a leader change. When a broker leaves the list,
/// librdkafka detaches its partitions at once and takes a second to assign their leader, even if the same response
/// names it.
const NAMED_AFTER_CHANGE: Duration = Duration::from_secs(2);

/// How long a response that names the leader waits for one to be known: slightly longer than an election after a crash.
/// Clients learn of the new leader at once, and those that treat "no leader" as fatal (kafka-go) survive a failover.
const LED_WITHIN: Duration = Duration::from_secs(3);

/// A connection that has waited for a heartbeat gets its responses at once for this long. A tool that describes one
/// topic after another would otherwise wait for each.
const CONFIRMED_FOR: Duration = Duration::from_millis(500);

/// How long a leader waits to apply what its followers may have applied.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

/// The newest term whose leader this node has known.
#[derive(Clone, Debug, Default)]
pub struct KnownTerm {
    newest: Arc<AtomicU64>,
    /// The last leader term reported to clients, and when it was first reported. The first term has no time.
    reported: Arc<Mutex<Option<ReportedTerm>>>,
}

type ReportedTerm = (Term, Option<Instant>);

impl KnownTerm {
    /// Returns the term to report, and whether `status` is outdated. `applied` is the term of the last applied entry.
    /// Requests run concurrently, so another one may already have seen the next leader.
    fn term_to_report(&self, status: &LogStatus, applied: Term) -> (Term, bool) {
        let led = if status.leader.is_some() { status.term } else { applied };
        let known = led.max(applied);
        let newest = known.max(Term(self.newest.fetch_max(known.0, Ordering::Relaxed)));
        (newest, newest > led)
    }

    /// Returns whether the leader that this node reports changed within [`NAMED_AFTER_CHANGE`], or was lost.
    fn changed_lately(&self, status: &LogStatus) -> bool {
        let mut reported = self.reported.lock();
        match *reported {
            _ if status.leader.is_none() => reported.is_some(),
            None => {
                *reported = Some((status.term, None));
                false
            }
            Some((term, since)) if term == status.term => {
                since.is_some_and(|since| since.elapsed() < NAMED_AFTER_CHANGE)
            }
            Some(_) => {
                *reported = Some((status.term, Some(Instant::now())));
                true
            }
        }
    }
}

/// Gives handlers this node's role and its view of the cluster.
#[derive(Clone)]
pub struct Cluster {
    log: Log,
    known_term: KnownTerm,
    proxy: bool,
    /// The listener that accepted this connection.
    listener: Arc<str>,
    /// When this connection last waited for the leader's heartbeat.
    confirmed_at: Arc<Mutex<Option<Instant>>>,
    /// Whether its views [refer](View::refer) the client to the other nodes.
    pub(super) refers: bool,
    /// A status that tests substitute for the log's.
    #[cfg(test)]
    pub(in crate::api) pretended: Option<LogStatus>,
}

impl Cluster {
    /// Creates the cluster view of a log.
    pub fn new(log: Log, proxy: bool) -> Self {
        Self {
            log,
            known_term: KnownTerm::default(),
            proxy,
            listener: Arc::from(""),
            confirmed_at: Arc::default(),
            refers: false,
            #[cfg(test)]
            pretended: None,
        }
    }

    /// Returns a copy that reports the addresses advertised for the listener `name`.
    pub fn on_listener(&self, name: &str) -> Self {
        Self { listener: Arc::from(name), ..self.clone() }
    }

    pub(super) fn for_connection(&self) -> Self {
        Self { confirmed_at: Arc::default(), ..self.clone() }
    }

    /// Returns the log's status.
    pub fn status(&self) -> LogStatus {
        #[cfg(test)]
        if let Some(pretended) = &self.pretended {
            return pretended.clone();
        }
        self.log.status()
    }

    /// Returns the term in which this node leads and serves.
    ///
    /// Call it before reading the state for a response that only the leader may give. On a follower, something that is
    /// not applied yet would appear not to exist.
    ///
    /// # Errors
    /// `Loading` if this node leads but does not serve yet, otherwise `NotLeader`.
    pub fn serving(&self) -> Result<Term, Refusal> {
        #[cfg(test)]
        if let Some(pretended) = &self.pretended {
            return if pretended.serving { Ok(pretended.term) } else { Err(not_serving(pretended)) };
        }
        self.log.serving().ok_or_else(|| not_serving(&self.log.status()))
    }

    /// Returns this node's leader epoch while its lease holds, that is, while no other node can have been elected.
    pub fn leased(&self) -> Option<i32> {
        #[cfg(test)]
        if let Some(pretended) = &self.pretended {
            return pretended.serving.then(|| pretended.term.leader_epoch());
        }
        self.log.leased().map(Term::leader_epoch)
    }

    /// Waits until this leader can read everything that consumers may have read from followers, which can apply an
    /// entry slightly earlier. Returns false on timeout.
    pub async fn caught_up_with_followers(&self) -> bool {
        self.log.readable(self.announced(), CATCH_UP_MAX).await
    }

    /// Returns whether [`Cluster::caught_up_with_followers`] would succeed without waiting.
    pub fn is_level_with_followers(&self) -> bool {
        self.log.is_readable(self.announced())
    }

    fn announced(&self) -> LogIndex {
        #[cfg(test)]
        if let Some(committed) = self.pretended.as_ref().and_then(|pretended| pretended.committed) {
            return committed;
        }
        self.log.announced()
    }

    /// Returns whether this follower shows what was committed 2 s ago.
    pub(crate) fn is_fresh(&self) -> bool {
        #[cfg(test)]
        if self.pretended.is_some() {
            return true;
        }
        self.log.is_fresh()
    }

    /// Returns the followers to which this leader may send consumers.
    pub(crate) fn fresh_followers(&self) -> Vec<u64> {
        #[cfg(test)]
        if let Some(pretended) = &self.pretended {
            return pretended.members.iter().filter(|it| it.in_sync).map(|it| it.node_id).collect();
        }
        self.log.fresh_followers()
    }

    /// Returns the role in which this node answers requests for a partition's leader.
    pub fn standing(&self) -> PartitionRole {
        // The usual case needs no copy of the member list.
        self.serving()
            .map_or_else(|_| PartitionRole::of(&self.status()), |term| PartitionRole::Leads(term.leader_epoch()))
    }

    /// Returns whether no leader is known, or this node leads but does not serve yet. [`Cluster::led`] waits that out.
    pub fn awaits_leader(&self) -> bool {
        #[cfg(test)]
        if self.pretended.is_some() {
            return false;
        }
        !self.log.is_led()
    }

    /// Waits for a limited time until a leader is known.
    pub async fn led(&self) {
        self.log.led(LED_WITHIN).await;
    }

    /// Returns whether another node leads, and this connection has not just waited for its heartbeat.
    pub(super) fn follows_unconfirmed(&self) -> bool {
        #[cfg(test)]
        if self.pretended.is_some() {
            return false;
        }
        self.log.serving().is_none() && self.confirmed_at.lock().is_none_or(|at| at.elapsed() >= CONFIRMED_FOR)
    }

    /// Waits for a limited time until this node leads, or hears a leader.
    pub(super) async fn confirm_leader(&self) {
        self.log.leader_heard(LED_WITHIN).await;
        *self.confirmed_at.lock() = Some(Instant::now());
    }

    /// Waits until this node stops regarding `leader` as the leader of `term`.
    pub async fn led_otherwise(&self, leader: u64, term: Term) {
        #[cfg(test)]
        if self.pretended.is_some() {
            return std::future::pending().await;
        }
        self.log.led_otherwise(leader, term).await;
    }

    /// Returns the cluster as clients see it.
    pub fn view(&self) -> View {
        self.view_of(&self.status())
    }

    /// Returns the cluster as clients see it, from a status that the caller already has.
    pub fn view_of(&self, status: &LogStatus) -> View {
        let applied = self.log.read(|machine| machine.applied().map(|(_, term)| term).unwrap_or_default());
        let mut view = View::new(status, applied, &self.known_term, self.proxy);
        view.brokers = view.brokers.into_iter().map(|broker| broker.on_listener(&self.listener)).collect();
        if self.refers {
            view.refer(status.node_id);
        }
        view
    }
}

fn not_serving(status: &LogStatus) -> Refusal {
    if status.leader == Some(status.node_id) { Refusal::Loading } else { Refusal::NotLeader }
}

/// The cluster as one response shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The brokers to list, ordered by id.
    pub brokers: Vec<Member>,
    /// The leader of all partitions, or −1 if none is known.
    pub leader: BrokerId,
    /// The leader, or this node while no leader is known, since any node forwards administrative requests. Kafka's
    /// brokers also name a broker here. Without a controller, librdkafka may not ask again for minutes.
    pub controller: BrokerId,
    /// The epoch of the leader, or of the last known leader.
    pub leader_epoch: i32,
    /// The replicas of every topic without a replication factor.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are in sync.
    pub in_sync: Vec<BrokerId>,
    /// The replicas that are out of sync.
    pub offline: Vec<BrokerId>,
}

impl View {
    /// Builds the view from the log's status and the term of the last applied entry.
    pub fn new(status: &LogStatus, applied: Term, known: &KnownTerm, proxy: bool) -> Self {
        let (term, outdated) = known.term_to_report(status, applied);
        let leader_epoch = term.leader_epoch();
        // Never report an old leader with the new epoch: clients would stay with the wrong node.
        let leader = status.leader.filter(|_| !outdated);
        let leader = leader.filter(|leader| status.members.iter().any(|member| member.node_id == *leader));
        if proxy {
            let me: Vec<Member> =
                status.members.iter().filter(|member| member.node_id == status.node_id).cloned().collect();
            let leader = leader.map_or(BrokerId(-1), |_| id(status.node_id));
            let replicas = vec![id(status.node_id)];
            return Self {
                brokers: me,
                leader,
                controller: id(status.node_id),
                leader_epoch,
                in_sync: replicas.clone(),
                replicas,
                offline: Vec::new(),
            };
        }
        // Report no leader between its death and the election. A client that is sent to a dead coordinator again may
        // never retry (kafka-python 3.0 hangs), and librdkafka retries only after a second.
        let leader = leader.filter(|_| !status.leader_gone);
        let is_in_sync = |member: &Member| member.in_sync || Some(member.node_id) == leader;
        let voters = |in_sync: Option<bool>| -> Vec<BrokerId> {
            let wanted = |member: &&Member| in_sync.is_none_or(|wanted| wanted == is_in_sync(member));
            let voters = status.members.iter().filter(|member| member.voter);
            voters.filter(wanted).map(|member| id(member.node_id)).collect()
        };
        let (mut replicas, in_sync) = (voters(None), voters(Some(true)));
        // The first replica is the preferred leader, and monitors report any other leader.
        replicas.sort_by_key(|replica| Some(*replica) != leader.map(id));
        // Like Kafka, omit a node that is down: sarama keeps using a coordinator for as long as it is listed. A new
        // leader that has not heard from a quorum yet lists all nodes, or clients would know only one.
        let heard = in_sync.len() > replicas.len() / 2;
        let all = !heard || known.changed_lately(status);
        let named = |member: &&Member| all || !member.voter || is_in_sync(member) || member.node_id == status.node_id;
        Self {
            brokers: status.members.iter().filter(named).cloned().collect(),
            leader: leader.map_or(BrokerId(-1), id),
            controller: id(leader.unwrap_or(status.node_id)),
            leader_epoch,
            replicas,
            in_sync,
            offline: voters(Some(false)),
        }
    }

    /// Leaves this node out, and names another as the leader, so that the client forgets this one and asks there. If
    /// no leader is known, the other nodes take turns. A node that lists no other names itself.
    fn refer(&mut self, me: u64) {
        static TURN: AtomicUsize = AtomicUsize::new(0);
        if self.brokers.iter().any(|broker| broker.node_id != me) {
            self.brokers.retain(|broker| broker.node_id != me);
        }
        let next = || self.brokers.get(TURN.fetch_add(1, Ordering::Relaxed).checked_rem(self.brokers.len())?);
        if let Some(named) = self.leader().or_else(next).map(|member| id(member.node_id)) {
            // A guess has no epoch, so that no client prefers it to a later answer.
            (self.leader, self.controller, self.leader_epoch) = (named, named, -1);
        }
    }

    /// Returns the leader with its addresses, if it is known.
    pub fn leader(&self) -> Option<&Member> {
        self.brokers.iter().find(|broker| id(broker.node_id) == self.leader)
    }
}

/// The role in which this node answers requests for a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PartitionRole {
    /// The serving leader of this epoch.
    Leads(i32),
    /// An in-sync follower in this epoch. It may serve consumers that were redirected to it.
    Follows(i32),
    /// Serves no client: no leader is known, this node is out of sync, or it leads but does not serve yet. Holds the
    /// leader's epoch, if known.
    Away(Option<i32>),
}

impl PartitionRole {
    /// Derives the role from the log's status.
    pub fn of(status: &LogStatus) -> Self {
        let epoch = status.term.leader_epoch();
        let me = status.members.iter().find(|member| member.node_id == status.node_id);
        match status.leader {
            Some(_) if status.serving => PartitionRole::Leads(epoch),
            Some(leader) if leader != status.node_id && me.is_some_and(|me| me.in_sync) => {
                PartitionRole::Follows(epoch)
            }
            leader => PartitionRole::Away(leader.map(|_| epoch)),
        }
    }

    /// Checks the client's leader epoch (`known`) and returns this node's. `follower` allows a follower to answer.
    ///
    /// # Errors
    /// FENCED_LEADER_EPOCH and UNKNOWN_LEADER_EPOCH take precedence over NOT_LEADER_OR_FOLLOWER, as in Kafka's
    /// `Partition.getLocalLog`.
    pub fn admit(self, known: i32, follower: bool) -> Result<i32, E> {
        let ours = match self {
            PartitionRole::Leads(epoch) | PartitionRole::Follows(epoch) => epoch,
            PartitionRole::Away(epoch) => epoch.ok_or(E::NotLeaderOrFollower)?,
        };
        match known {
            0.. if known < ours => Err(E::FencedLeaderEpoch),
            0.. if known > ours => Err(E::UnknownLeaderEpoch),
            _ => match self {
                PartitionRole::Leads(_) => Ok(ours),
                PartitionRole::Follows(_) if follower => Ok(ours),
                PartitionRole::Follows(_) | PartitionRole::Away(_) => Err(E::NotLeaderOrFollower),
            },
        }
    }
}

/// Converts a node id to a Kafka broker id. Ids that do not fit are refused at startup.
pub fn id(node_id: u64) -> BrokerId {
    BrokerId(i32::try_from(node_id).unwrap_or(i32::MAX))
}

/// Returns the follower that a consumer in `rack` should read from, or None for the leader (KIP-392).
///
/// Kafka's `RackAwareReplicaSelector` picks the most caught-up replica in the rack for each partition. Here one Raft
/// log index ranks the replicas for all partitions.
pub fn preferred_replica(status: &LogStatus, rack: &str) -> Option<BrokerId> {
    let in_rack = |member: &&Member| member.rack.as_deref() == Some(rack);
    let leader = status.members.iter().find(|member| Some(member.node_id) == status.leader)?;
    if rack.is_empty() || in_rack(&leader) {
        return None;
    }
    let candidates = status.members.iter().filter(in_rack).filter(|member| member.voter && member.in_sync);
    candidates.max_by_key(|member| (member.matched, std::cmp::Reverse(member.node_id))).map(|member| id(member.node_id))
}

#[cfg(test)]
mod tests;
