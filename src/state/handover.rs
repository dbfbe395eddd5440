//! The handover list: the transactions that a leader with `memory` staging leaves open at a planned stop.
//!
//! A transactional id is *clean* if no acknowledged data of its open transaction can have been lost in a leader change.
//! In-memory stages are lost with their term, so an id is normally clean only in the term of its last InitProducerId or
//! EndTxn. If the leader lists the open transactions and stages nothing more, every other id stays clean in the next
//! term. A chain of such terms, as in a rolling restart, passes that on. The first term without a list ends the chain.

use super::At;
use super::command::{FeatureLevel, HandOver};
pub use super::transactions::Handed;
use super::transactions::{TransactionalId, Transactions};
use crate::types::Term;

impl Transactions {
    /// Returns whether the id is clean: no acknowledged data of its transaction can have been lost before `term`.
    pub fn is_clean(&self, transactional_id: &str, state: &TransactionalId, term: Term) -> bool {
        if self.has_inherited_grant(transactional_id, term) {
            return false;
        }
        if state.clean_term == term || self.stages.kept_since(state.clean_term) {
            return true;
        }
        let handed = &self.handed;
        // A list also holds for later terms whose leaders declared `auto` or `replicated` staging.
        (handed.to == term || self.stages.kept_since(handed.to))
            && state.clean_term >= handed.clean_since
            && handed.open.get(transactional_id).is_none_or(|open_in| state.clean_term > *open_in)
    }

    pub(super) fn apply_hand_over(&mut self, at: At, list: &HandOver, level: FeatureLevel) {
        let last = std::mem::take(&mut self.handed);
        // The terms before this one whose leaders declared `auto` or `replicated` continue the chain.
        let declared_since = self.stages.declared_since().filter(|_| level >= FeatureLevel::RESTARTS);
        let continues = last.to == at.term || declared_since.is_some_and(|since| since <= last.to);
        let (clean_since, open) =
            if continues { (last.clean_since, last.open) } else { (at.term, imbl::OrdMap::new()) };
        let clean_since = clean_since.min(declared_since.unwrap_or(at.term));
        // Drop the ids that have ended their transaction or expired since the last list.
        let lost = |(id, open_in): &(String, Term)| self.get(id).is_some_and(|state| state.clean_term <= *open_in);
        let mut open: imbl::OrdMap<String, Term> = open.into_iter().filter(lost).collect();
        for (id, producer) in &list.open {
            // An EndTxn or InitProducerId that was in flight when the list was made precedes it in the log.
            if self.get(id).is_some_and(|state| state.producer == *producer) {
                open.insert(id.clone(), at.term);
            }
        }
        self.handed = Handed { to: Term(at.term.0 + 1), clean_since, open };
    }
}
