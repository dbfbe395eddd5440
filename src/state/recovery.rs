//! Lets a new leader take over the transactions that its predecessor kept in memory.
//!
//! A leader may keep a standby only after its `TxnRecovered` entry, and a later leader that finds grants or begin
//! markers of that term collects the standby before it writes its own. So the term of the last such entry is the only
//! one whose grants and markers can still be settled. Those of any other term stand for lost transactions.

use std::sync::Arc;

use super::At;
use super::transactions::Transactions;
use crate::types::{LogIndex, Term};

impl Transactions {
    /// Returns the term of the last `TxnRecovered` entry.
    pub(crate) fn recovered_term(&self) -> Option<Term> {
        self.recovered
    }

    /// Returns the name of the id's open or next transaction: the index of its last EndTxn or new epoch. A TV1 epoch
    /// has many transactions, so only the name tells a standby's stage from that of one which has already ended.
    pub(crate) fn stage_name(&self, transactional_id: &str) -> Option<LogIndex> {
        self.by_id.get(transactional_id).map(|known| known.ended_at)
    }

    /// Returns the ids whose transactions the leader of `term` must look for in the standbys, in order.
    pub(crate) fn uncollected(&self, term: Term) -> Vec<String> {
        let Some(recovered) = self.recovered.filter(|recovered| *recovered < term) else { return Vec::new() };
        let marked = self.iter().filter(|(_, state)| state.open_begin.is_some_and(|begin| begin.term == recovered));
        let granted = self.grants.iter().filter(|(_, granted)| **granted == recovered);
        let mut ids: Vec<String> = marked.map(|(id, _)| id.to_owned()).collect();
        ids.extend(granted.map(|(id, _)| id.clone()));
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Returns whether an entry may replace a grant or begin marker that was given in `term`.
    pub(super) fn may_settle(&self, at: At, term: Term) -> bool {
        term == at.term || self.recovered == Some(term)
    }

    /// Ends the collection. What it has not settled is lost.
    pub(super) fn apply_recovered(&mut self, at: At) {
        self.drop_unfinished_moves(at.term);
        self.recovered = Some(at.term);
    }

    /// Removes the steps of the unfinished moves that a standby from before `term` can repeat. Their grants and markers
    /// stay, so that the rest of such a transaction cannot commit without its standby.
    pub(super) fn drop_unfinished_moves(&mut self, term: Term) {
        let Some(recovered) = self.recovered.filter(|recovered| *recovered < term) else { return };
        for id in self.stages.partial() {
            let marker = self.get(&id).and_then(|state| state.open_begin).map(|begin| begin.term);
            if marker == Some(recovered) || self.grant(&id) == Some(recovered) {
                self.stages.remove(&id);
            }
        }
    }

    /// Returns the names of all ids, in their order.
    pub(super) fn stage_names(&self) -> Vec<LogIndex> {
        self.by_id.values().map(|known| known.ended_at).collect()
    }

    /// Sets what [`Transactions::stage_names`] returned. Returns false if it does not match the ids.
    pub(super) fn set_stage_names(&mut self, names: &[LogIndex]) -> bool {
        let named = self.by_id.keys().zip(names).filter(|(_, name)| **name != LogIndex::default());
        for (id, name) in named.map(|(id, name)| (id.clone(), *name)).collect::<Vec<_>>() {
            Arc::make_mut(self.by_id.get_mut(&id).expect("its key was just read")).ended_at = name;
        }
        names.len() == self.by_id.len()
    }

    /// Returns the name that this entry gives an id's next transaction. No standby exists before the first
    /// `TxnRecovered`, and the state formats until then have no place for names.
    pub(super) fn next_stage_name(&self, at: At) -> LogIndex {
        if self.recovered.is_some() { at.index } else { LogIndex::default() }
    }
}
