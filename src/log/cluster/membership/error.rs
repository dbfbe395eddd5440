//! The errors of membership changes.

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use serde::{Deserialize, Serialize};

use super::CHANGED_WITHIN;
use crate::log::raft::types::TypeConfig;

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
