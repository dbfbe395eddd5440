//! The handler that `admin`, `kept`, `offsets` and `writes` give their methods.

use super::Groups;
use super::offsets::Commits;
use crate::leader::LeaderSettings;
use crate::leader::proposals::Proposals;
use crate::leader::queues::Queues;
use crate::leader::transactions::Transactions;

/// Proposes the entries of groups: membership, committed offsets and deletions.
pub(in crate::leader) struct GroupHandler<'a> {
    pub groups: &'a mut Groups,
    pub proposals: &'a mut Proposals,
    pub commits: &'a mut Commits,
    pub queues: &'a Queues,
    pub transactions: &'a Transactions,
    pub settings: &'a LeaderSettings,
}
