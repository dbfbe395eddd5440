//! The requests and results that peer messages carry for catch-up, membership changes and the cluster overview.

use serde::{Deserialize, Serialize};

use crate::log::entry::Node;
pub use crate::log::raft::types::Id;

/// A follower's response to the offer of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Offered {
    /// The transfer is running: bytes done, and total bytes (0 while unknown).
    Pulling(u64, u64),
    /// The checkpoint is installed or not needed. Carries the follower's encoded vote.
    Installed(Vec<u8>),
    /// The transfer failed. The leader should offer again.
    Failed(String),
}

/// A requested change of the membership or the leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Add the node at a peer address.
    Add {
        /// The id that it must have, if given.
        id: Option<u64>,
        /// Its peer address.
        address: String,
    },
    /// Remove a node.
    Remove(u64),
    /// Transfer leadership to this node, or to any other if None.
    Transfer(Option<u64>),
    /// Update a member's addresses. The member sends this itself.
    Move {
        /// The member's id.
        id: u64,
        /// Its new addresses.
        node: Node,
    },
    /// Start or end a node's [`maintenance`](crate::log::cluster::maintenance).
    Maintain {
        /// The node's id.
        id: u64,
        /// True to start maintenance, false to end it.
        begins: bool,
    },
}

/// The result of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changed {
    /// The node is a learner, and becomes a voter once it has caught up.
    Learns(u64),
    /// The node is a voter.
    Votes(u64),
    /// The node is not a member.
    Gone,
    /// The node is the leader.
    Leads(u64),
    /// The node is in maintenance.
    InMaintenance(u64),
    /// The node is not in maintenance.
    Available(u64),
}

/// The cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// The node whose view this is: the leader, unless there is none or it is unreachable.
    pub seen_by: u64,
    /// The cluster's id, as clients see it.
    pub cluster_id: String,
    /// The leader's id.
    pub leader: Option<u64>,
    /// Its term.
    pub term: u64,
    /// Last index of the log.
    pub last: Option<u64>,
    /// Last committed index.
    pub committed: Option<u64>,
    /// Last index of the newest checkpoint.
    pub checkpoint: Option<u64>,
    /// Joint consensus is in effect: there are two voter sets.
    pub changing: bool,
    /// The members, by ascending id.
    pub members: Vec<MemberView>,
}

/// A member, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// Its id.
    pub node_id: u64,
    /// Its peer address.
    pub rpc: String,
    /// Its advertised Kafka address.
    pub kafka: String,
    /// Its rack.
    pub rack: Option<String>,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// It is an in-sync replica. The leader always is.
    pub in_sync: bool,
    /// The last index known to be durable on it.
    pub matched: Option<u64>,
    /// The number of entries that it lags behind, if known.
    pub lag: Option<u64>,
    /// The progress of its checkpoint transfer: bytes done, and total bytes (0 while unknown).
    pub pulling: Option<(u64, u64)>,
}

/// Why a change was refused or did not finish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipError {
    /// There is no leader, or it changed meanwhile.
    #[error(
        "no node leads the cluster at the moment; ask again. If a majority of the disks is lost for good, see \
         `katomic unsafe-recover --help`"
    )]
    NoLeader,
    /// Another change is running.
    #[error("another change of members is under way; ask again when it has ended")]
    Busy,
    /// The node is the only voter.
    #[error("node {0} is the only one that votes: nobody would be left")]
    LastVoter(u64),
    /// The remaining nodes would have no majority.
    #[error(
        "without node {id}, {close} of {remaining} voters follow closely: no majority, so the cluster would stand still"
    )]
    NoMajority {
        /// The node to remove.
        id: u64,
        /// Remaining voters that are in sync.
        close: usize,
        /// Remaining voters.
        remaining: usize,
    },
    /// The id is in use.
    #[error("node {id} is a member already, at {address}; remove it before another one takes its id")]
    Taken {
        /// The id.
        id: u64,
        /// The address of the node that has the id.
        address: String,
    },
    /// The node does not respond, or cannot join this cluster.
    #[error("the node at {address} cannot be added: {why}")]
    NotAddable {
        /// Its peer address.
        address: String,
        /// What is wrong.
        why: String,
    },
    /// No such voter.
    #[error("node {0} is not a voter other than the leader")]
    NotAVoter(u64),
    /// The change failed in an unexpected way, or its result is unknown.
    #[error("{0}")]
    Unknown(String),
    /// A member's new address could not be verified.
    #[error("node {id} is not taken for the one at {address}: {why}")]
    NotMoved {
        /// The member's id.
        id: u64,
        /// The claimed address.
        address: String,
        /// What is wrong.
        why: String,
    },
    /// The node is in maintenance, so it cannot be the leader and no other node can enter maintenance.
    #[error("node {0} is in maintenance; end that first (katomic cluster maintenance disable {0})")]
    InMaintenance(u64),
    /// No such node.
    #[error("node {0} is not a member")]
    NotAMember(u64),
    /// The node is down or lags too far behind.
    #[error("node {0} does not follow closely enough to lead; nothing has changed")]
    NotInSync(u64),
}
