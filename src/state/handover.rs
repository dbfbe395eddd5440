//! The hand-over list: which transactions a leader with `memory` staging leaves open at a planned stop.
//!
//! Such a leader's stages are lost with its term, so a transactional id that was last clean in another term counts as lost.
//! If the leader lists what is open and stages nothing more in its term, every other id stays clean in the next term. A
//! chain of such terms (a rolling restart) passes that on. The chain ends with the first term that begins without a list.

use serde::{Deserialize, Serialize};

use super::At;
use super::command::{FeatureLevel, HandOver};
use super::snapshot::ordered;
use super::transactions::{TransactionalId, Transactions};
use crate::types::Term;

/// The last planned transfer, and those right before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handed {
    /// The term for which it was made; it means nothing in any other.
    to: Term,
    /// The first term of the chain: who was clean in it or in a later one is clean in `to`,
    clean_since: Term,
    /// unless its transaction was open at the end of this term, and has not ended in a later one.
    #[serde(deserialize_with = "ordered")]
    open: imbl::OrdMap<String, Term>,
}

impl Transactions {
    /// Whether nothing that the id's producer was acknowledged can have been lost with a term before `term`.
    pub fn is_clean(&self, transactional_id: &str, state: &TransactionalId, term: Term) -> bool {
        if self.has_inherited_grant(transactional_id, term) {
            return false;
        }
        if state.clean_term == term || self.stages.kept_since(state.clean_term) {
            return true;
        }
        let handed = &self.handed;
        // A list also holds for the later terms whose leaders declared that they lose nothing unnoticed.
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
        // Whoever ended it since has become clean; what is forgotten cannot be asked for.
        let lost = |(id, open_in): &(String, Term)| self.get(id).is_some_and(|state| state.clean_term <= *open_in);
        let mut open: imbl::OrdMap<String, Term> = open.into_iter().filter(lost).collect();
        for (id, producer) in &list.open {
            // An EndTxn or InitProducerId in flight when the list was made stands before it in the log.
            if self.get(id).is_some_and(|state| state.producer == *producer) {
                open.insert(id.clone(), at.term);
            }
        }
        self.handed = Handed { to: Term(at.term.0 + 1), clean_since, open };
    }
}
