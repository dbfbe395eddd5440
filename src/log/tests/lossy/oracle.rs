//! What clients sent and were told, and what replicas show: the history that is judged.
//!
//! A batch has one record whose body is its name, so a log tells which batches it holds. What is wrong is collected
//! rather than panicked over: the run goes on to its end, and the report has all of it.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::Term;

/// One batch that was sent.
#[derive(Debug, Default)]
struct Sent {
    partition: usize,
    /// Its transaction: whose, and which.
    txn: Option<(String, i64)>,
    /// Acknowledged; at this offset, −1 if none was told.
    acked: Option<i64>,
}

/// How a transaction ended, as its client was told.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum End {
    #[default]
    Unknown,
    Committed,
    Nothing,
}

#[derive(Debug, Default)]
struct Txn {
    names: Vec<String>,
    commit_sent: bool,
    end: End,
}

/// What one replica shows at one moment.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) node: usize,
    /// Offsets of the groups, at a moment before the records were read and at one after it.
    pub(super) before: BTreeMap<String, i64>,
    pub(super) after: BTreeMap<String, i64>,
    /// Of each partition: base offset and name of each batch, all at one visible index.
    pub(super) logs: Vec<Vec<(i64, String)>>,
}

/// How much happened: a run in which nothing does proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) acked: u64,
    pub(super) committed: u64,
    pub(super) nothing: u64,
    pub(super) lost: u64,
    pub(super) offsets_read: u64,
    pub(super) views: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) counts: Counts,
    pub(super) wrong: BTreeSet<String>,
    sent: BTreeMap<String, Sent>,
    txns: BTreeMap<(String, i64), Txn>,
    /// By group: the newest offset known to be committed, and the newest that was sent.
    known: BTreeMap<String, i64>,
    asked: BTreeMap<String, i64>,
    /// Who served a term.
    terms: BTreeMap<u64, usize>,
    /// By applied index: the checksum of a state, and whose it was.
    states: BTreeMap<u64, (u32, usize)>,
}

impl Oracle {
    fn wrong(&mut self, what: String) {
        self.wrong.insert(what);
    }

    // === What clients do and are told ===

    /// A batch is about to be sent.
    pub(super) fn sends(&mut self, name: &str, partition: usize, txn: Option<(&str, i64)>) {
        let txn = txn.map(|(id, number)| (id.to_owned(), number));
        if let Some(key) = &txn {
            self.txns.entry(key.clone()).or_default().names.push(name.to_owned());
        }
        self.sent.insert(name.to_owned(), Sent { partition, txn, acked: None });
    }

    /// A batch outside transactions was acknowledged.
    pub(super) fn acked(&mut self, name: &str, offset: i64) {
        self.counts.acked += 1;
        if let Some(sent) = self.sent.get_mut(name) {
            sent.acked = Some(offset);
        }
    }

    /// EndTxn is about to be sent.
    pub(super) fn ends(&mut self, id: &str, number: i64, commit: bool) {
        let txn = self.txns.entry((id.to_owned(), number)).or_default();
        txn.commit_sent |= commit;
        if commit {
            self.commits(id, number);
        }
    }

    /// A transaction ended, as its client was told.
    pub(super) fn ended(&mut self, id: &str, number: i64, end: End) {
        self.txns.entry((id.to_owned(), number)).or_default().end = end;
        match end {
            End::Committed => {
                self.counts.committed += 1;
                self.knows(id, number);
            }
            End::Nothing | End::Unknown => self.counts.nothing += 1,
        }
    }

    /// An offset of a group may be committed from now on.
    pub(super) fn commits(&mut self, group: &str, offset: i64) {
        self.asked.insert(group.to_owned(), offset);
    }

    /// An offset of a group is committed.
    pub(super) fn knows(&mut self, group: &str, offset: i64) {
        self.known.insert(group.to_owned(), offset);
    }

    /// The least that an OffsetFetch may tell which is asked from now on.
    pub(super) fn known(&self, group: &str) -> i64 {
        self.known.get(group).copied().unwrap_or(0)
    }

    /// An OffsetFetch was answered.
    pub(super) fn fetched(&mut self, group: &str, node: usize, least: i64, told: i64) {
        self.counts.offsets_read += 1;
        let most = self.asked.get(group).copied().unwrap_or(0);
        if !(least..=most).contains(&told) {
            self.wrong(format!("stale offset: node {} told {told} of {group}, not {least}..={most}", node + 1));
        }
    }

    // === What nodes show ===

    /// A node serves a term.
    pub(super) fn serves(&mut self, node: usize, term: Term) {
        let first = *self.terms.entry(term.0).or_insert(node);
        if first != node {
            self.wrong(format!("two leaders of term {}: nodes {} and {}", term.0, first + 1, node + 1));
        }
    }

    /// How many terms were served.
    pub(super) fn terms(&self) -> usize {
        self.terms.len()
    }

    /// A node's state at an index.
    pub(super) fn state(&mut self, node: usize, index: u64, checksum: u32) {
        let (first, of) = *self.states.entry(index).or_insert((checksum, node));
        if first != checksum {
            self.wrong(format!("nodes {} and {} have different states at index {index}", of + 1, node + 1));
        }
    }

    /// What holds of every replica at any moment.
    pub(super) fn look(&mut self, view: &View) {
        self.counts.views += 1;
        let node = view.node + 1;
        let mut found: BTreeSet<&str> = BTreeSet::new();
        let mut committed: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
        let mut wrong = Vec::new();
        for (partition, log) in view.logs.iter().enumerate() {
            for (expected, (offset, name)) in log.iter().enumerate() {
                if *offset != expected as i64 {
                    wrong.push(format!("node {node}: {name} at offset {offset} of {partition}, not {expected}"));
                }
                if !found.insert(name) {
                    wrong.push(format!("node {node}: duplicate of {name}"));
                }
                match self.sent.get(name) {
                    Some(sent) if sent.partition == partition => {
                        if let Some((id, number)) = &sent.txn {
                            committed.entry(id).or_default().insert(*number);
                        }
                    }
                    other => wrong.push(format!("node {node}: {name} in partition {partition}: {other:?}")),
                }
            }
        }
        for (id, numbers) in &committed {
            for number in numbers {
                let txn = &self.txns[&((*id).to_owned(), *number)];
                if let Some(missing) = txn.names.iter().find(|name| !found.contains(name.as_str())) {
                    wrong.push(format!("node {node}: half a transaction, {missing} is missing"));
                }
                if !txn.commit_sent {
                    wrong.push(format!("node {node}: {id}'s transaction {number} is visible and was never to commit"));
                }
            }
        }
        let ids: BTreeSet<&str> = self.txns.keys().map(|(id, _)| id.as_str()).collect();
        for id in ids {
            let newest = committed.get(id).and_then(|numbers| numbers.last().copied()).unwrap_or(0);
            let offset = |offsets: &BTreeMap<String, i64>| offsets.get(id).copied().unwrap_or(0);
            let (before, after) = (offset(&view.before), offset(&view.after));
            if !(before..=after).contains(&newest) {
                wrong.push(format!("node {node}: {id}'s records are of {newest}, its offset {before}..={after}"));
            }
        }
        wrong.into_iter().for_each(|what| self.wrong(what));
    }

    /// What holds of every replica in the end.
    pub(super) fn last_look(&mut self, view: &View) {
        self.look(view);
        let node = view.node + 1;
        let at: BTreeMap<&str, i64> =
            view.logs.iter().flatten().map(|(offset, name)| (name.as_str(), *offset)).collect();
        let mut wrong = Vec::new();
        for (name, sent) in &self.sent {
            match (sent.acked, at.get(name.as_str())) {
                (Some(told), None) => wrong.push(format!("node {node} lost {name}, acknowledged at {told}")),
                (Some(told), Some(is)) if told >= 0 && told != *is => {
                    wrong.push(format!("node {node} has {name} at {is}, acknowledged at {told}"));
                }
                _ => {}
            }
        }
        for ((id, number), txn) in &self.txns {
            let there = txn.names.iter().filter(|name| at.contains_key(name.as_str())).count();
            match txn.end {
                End::Committed if there < txn.names.len() => {
                    wrong.push(format!("node {node} lost {id}'s transaction {number}, told to be committed"));
                }
                End::Nothing if there > 0 => {
                    wrong.push(format!("node {node} has {id}'s transaction {number}, told to be nothing"));
                }
                _ => {}
            }
        }
        for (group, known) in &self.known {
            let offset = view.after.get(group).copied().unwrap_or(0);
            if !(*known..=self.asked[group]).contains(&offset) {
                wrong.push(format!("node {node} has offset {offset} of {group}, committed was {known}"));
            }
        }
        wrong.into_iter().for_each(|what| self.wrong(what));
    }
}

/// Nobody can check the checker but histories that are wrong.
#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> (Oracle, View) {
        let mut oracle = Oracle::default();
        oracle.sends("w:1", 0, None);
        oracle.acked("w:1", 0);
        for (name, partition) in [("t:1:0", 0), ("t:1:1", 1)] {
            oracle.sends(name, partition, Some(("t", 1)));
        }
        oracle.ends("t", 1, true);
        oracle.ended("t", 1, End::Committed);
        oracle.sends("t:2:0", 1, Some(("t", 2)));
        oracle.ends("t", 2, false);
        oracle.ended("t", 2, End::Nothing);
        let logs = vec![vec![(0, "w:1".into()), (1, "t:1:0".into())], vec![(0, "t:1:1".into())]];
        let offsets = BTreeMap::from([("t".to_owned(), 1)]);
        (oracle, View { node: 0, before: offsets.clone(), after: offsets, logs })
    }

    fn told(change: impl FnOnce(&mut Oracle, &mut View)) -> String {
        let (mut oracle, mut view) = history();
        change(&mut oracle, &mut view);
        oracle.last_look(&view);
        oracle.wrong.into_iter().collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn the_history_checker_reports_each_violation_and_accepts_a_valid_history() {
        assert_eq!(told(|_, _| ()), "");
        assert!(told(|_, view| drop(view.logs[0].remove(0))).contains("lost w:1"));
        assert!(told(|_, view| view.logs[0].swap(0, 1)).contains("not 0"));
        assert!(told(|_, view| view.logs[1].push((1, "w:1".into()))).contains("duplicate of w:1"));
        assert!(told(|_, view| view.logs[1].push((1, "never".into()))).contains("never in partition 1"));
        assert!(told(|_, view| view.logs[1].clear()).contains("half a transaction"));
        assert!(told(|_, view| view.logs[1].push((1, "t:2:0".into()))).contains("never to commit"));
        assert!(told(|_, view| view.after.clear()).contains("committed was 1"));
        assert!(told(|_, view| view.before = [("t".to_owned(), 2)].into()).contains("its offset 2"));
        let none = |_: &mut Oracle, view: &mut View| {
            view.logs = vec![vec![(0, "w:1".into())], vec![]];
            (view.before, view.after) = Default::default();
        };
        assert!(told(none).contains("lost t's transaction 1"));
        assert!(told(|oracle, _| oracle.acked("w:1", 1)).contains("acknowledged at 1"));
        assert!(told(|oracle, _| oracle.fetched("t", 1, 1, 0)).contains("stale offset"));
        let two = |oracle: &mut Oracle, _: &mut View| (0..2).for_each(|node| oracle.serves(node, Term(3)));
        assert!(told(two).contains("two leaders of term 3"));
        let differ = |oracle: &mut Oracle, _: &mut View| (0..2).for_each(|node| oracle.state(node, 7, node as u32));
        assert!(told(differ).contains("different states"));
    }
}
