//! Why a change of members was refused, or did not come to its end.

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use serde::{Deserialize, Serialize};

use super::CHANGED_WITHIN;
use crate::log::raft_types::TypeConfig;

/// Why nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipError {
    /// There is no leader, or it changed meanwhile.
    #[error(
        "no node leads the cluster at the moment; ask again. If a majority of the disks is lost for good, see \
         `katomic unsafe-recover --help`"
    )]
    NoLeader,
    /// One change at a time.
    #[error("another change of members is under way; ask again when it has ended")]
    Busy,
    /// Nobody would be left.
    #[error("node {0} is the only one that votes: nobody would be left")]
    LastVoter(u64),
    /// The remaining nodes would have no majority.
    #[error(
        "without node {id}, {close} of {remaining} voters follow closely: no majority, so the cluster would stand still"
    )]
    NoMajority {
        /// Who was to go.
        id: u64,
        /// Remaining voters that follow closely.
        close: usize,
        /// Remaining voters.
        remaining: usize,
    },
    /// The id is in use.
    #[error("node {id} is a member already, at {address}; remove it before another one takes its id")]
    Taken {
        /// The id.
        id: u64,
        /// Where that node is.
        address: String,
    },
    /// The node does not answer, or not as a node of this cluster.
    #[error("the node at {address} cannot be added: {why}")]
    NotAddable {
        /// Where it should be.
        address: String,
        /// What is wrong.
        why: String,
    },
    /// No such voter.
    #[error("node {0} is not a voter other than the leader")]
    NotAVoter(u64),
    /// The change was asked for, and its end is not known.
    #[error("{0}")]
    Unknown(String),
    /// A node is not where it is said to be.
    #[error("node {id} is not taken for the one at {address}: {why}")]
    NotMoved {
        /// Which.
        id: u64,
        /// Where it is said to be.
        address: String,
        /// What is wrong.
        why: String,
    },
    /// That node shall not lead, and one at a time may be so.
    #[error("node {0} is in maintenance; end that first (katomic cluster maintenance disable {0})")]
    InMaintenance(u64),
    /// No such node.
    #[error("node {0} is not a member")]
    NotAMember(u64),
    /// It is down, or lacks much of the log.
    #[error("node {0} does not follow closely enough to lead; nothing has changed")]
    NotInSync(u64),
}

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

pub(in crate::log) fn ended(
    result: Result<Written, tokio::time::error::Elapsed>,
    id: u64,
) -> Result<(), MembershipError> {
    match result {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(MembershipError::NoLeader),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => Err(match error {
            ChangeMembershipError::InProgress(_) => MembershipError::Busy,
            ChangeMembershipError::EmptyMembership(_) => MembershipError::LastVoter(id),
            other => MembershipError::Unknown(other.to_string()),
        }),
        Ok(Err(error)) => Err(MembershipError::Unknown(error.to_string())),
        Err(_) => Err(MembershipError::Unknown(format!(
            "the change is not committed after {} s; it may still be, ask for the status",
            CHANGED_WITHIN.as_secs()
        ))),
    }
}
