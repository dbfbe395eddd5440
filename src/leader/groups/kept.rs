//! Protects *kept* offsets, such as a relay's position. Their metadata begins with [`relay::KEPT`].
//!
//! Only a transaction may write or replace one, and only the deletion of its group removes it. Everything else gets
//! POLICY_VIOLATION. The protection begins when a transaction stages the offset, because a later plain commit would
//! supersede it. The link and the restore of a topic write copies, which are kept like their originals.

use std::collections::BTreeSet;

use super::handler::GroupHandler;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::request::{Response, Token};
use crate::leader::transactions::Transactions;
use crate::state::Machine;
use crate::state::command::{Command, OffsetWrite};
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId, TopicPartition, relay};

/// Fails if the group's offset in this partition is kept, or will be once a transaction commits.
pub(super) fn check_not_kept(
    machine: &Machine,
    transactions: &Transactions,
    group: &str,
    of: TopicPartition,
) -> Result<(), Refusal> {
    let is_stored = machine.group_offsets().get(group, of).is_some_and(|offset| offset.is_kept());
    if is_stored || transactions.stages_kept_offset(group, of) { Err(Refusal::PolicyViolation) } else { Ok(()) }
}

/// Fails if a write outside a transaction would replace a kept offset, or make one that its client cannot replace.
pub(in crate::leader) fn check_plain_write(
    machine: &Machine,
    transactions: &Transactions,
    group: &str,
    write: &OffsetWrite,
) -> Result<(), Refusal> {
    let is_restore = || machine.topics().get(write.of.topic).is_some_and(|topic| topic.is_being_restored());
    if relay::is_kept(&write.metadata) {
        return if is_restore() { Ok(()) } else { Err(Refusal::PolicyViolation) };
    }
    check_not_kept(machine, transactions, group, write.of)
}

impl GroupHandler<'_> {
    /// Proposes a DeleteTopics, unless it would lose a kept offset. `api` has left out the topics that had one when the
    /// request arrived, so the whole request is refused only while a topic gets its first.
    pub fn delete_topics(&mut self, cx: &mut EventContext<'_>, token: Token, topics: Vec<TopicId>) {
        let staged: BTreeSet<TopicId> = self.transactions.topics_of_kept_offsets().collect_tree();
        if topics.iter().any(|topic| staged.contains(topic) || cx.machine.has_kept_offsets_in(*topic)) {
            return cx.reply(token, Response::Refused(Refusal::PolicyViolation));
        }
        self.proposals.propose(cx, Command::DeleteTopics(topics), Purpose::Topics(token));
    }
}
