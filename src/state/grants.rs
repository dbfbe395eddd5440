//! Grants: which transactional ids may have records acknowledged from a leader's memory.
//!
//! A new leader must not commit the remainder of a transaction whose start it lacks. So the log records which ids may
//! have a transaction in memory. The commit that makes a producer busy carries its grant, so that costs no entry.
//!
//! Under `katomic.txn.staging=auto` a TV2 transaction stays in memory only if its id holds a grant of the current term.
//! A later leader therefore knows that an id without a grant has lost nothing, and that an id with a grant inherited
//! from an earlier term may have. A TV1 transaction has a begin marker that says the same, or else its id is
//! restartable and has a grant from a TV1 commit.
//!
//! The next leader settles an inherited grant from the standbys ([`super::recovery`]). Otherwise it is removed only by
//! the end of the transaction, by an InitProducerId that bumps the epoch, or with its id. Removing it in any other way
//! would let the rest of a lost transaction commit.
//!
//! If a new leader finds a grant or a marker from an earlier term and cannot recover the stage, it aborts the id's
//! transaction. For a restartable id it fences the epoch.

use super::At;
use super::transactions::Transactions;
use crate::types::Term;

impl Transactions {
    /// Returns the term that granted in-memory staging to this id, if it holds a grant.
    pub(crate) fn grant(&self, transactional_id: &str) -> Option<Term> {
        self.grants.get(transactional_id).copied()
    }

    /// Returns the term of the id's grant, if it came with a TV1 commit. Unlike a TV2 commit, that keeps the epoch.
    pub(crate) fn tv1_grant(&self, transactional_id: &str) -> Option<Term> {
        let (term, state) = (self.grant(transactional_id)?, self.get(transactional_id)?);
        (state.last_end?.epoch == state.producer.epoch).then_some(term)
    }

    /// Returns whether a leader before `term` may have acknowledged records of this id from its memory.
    pub(crate) fn has_inherited_grant(&self, transactional_id: &str, term: Term) -> bool {
        self.grant(transactional_id).is_some_and(|granted| granted < term)
    }

    pub(super) fn apply_grant(&mut self, at: At, transactional_id: &str) {
        self.grants.insert(transactional_id.to_owned(), at.term);
    }

    /// Revokes grants of this term, and of the term that is being collected. Other inherited grants stay.
    pub(super) fn apply_revoke_grants(&mut self, at: At, transactional_ids: &[String]) {
        for id in transactional_ids {
            if self.grant(id).is_some_and(|term| self.may_settle(at, term)) {
                self.grants.remove(id);
            }
        }
    }
}
