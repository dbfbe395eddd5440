//! Reads the entries after a base in log order, from log objects that may overlap.
//!
//! Every entry is compared in all objects that have it. A copy of the cluster may have written to the same prefix, in a
//! tenure of its own. Its objects are skipped once the log has passed the index at which that tenure claims to begin.
//! Before that, the current tenure wins a disagreement. It is an error if the other tenure turns out to be ours.
//! A tenure that the operator has chosen wins every disagreement.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use openraft::EntryPayload;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::RestoreError;
use crate::log::archive::backup::catalog::{Catalog, LogObject, may_follow};
use crate::log::archive::backup::format;
use crate::log::archive::backup::keys::{BaseKey, LogKey};
use crate::log::raft::types::{self, RaftEntry};
use crate::os;
use crate::state::archive::{ArchiveChange, Tenure};
use crate::state::command::Command;
use crate::store::{Store, StoreError};
use crate::wal::StoredFrame;

/// The most objects, and about the most bytes, that are downloaded ahead.
const AHEAD_OBJECTS_MAX: usize = 32;
const AHEAD_BYTES_MAX: u64 = 32 << 20;

type Frames = Result<Vec<StoredFrame>, StoreError>;

/// A download that ends when it is dropped.
struct Download(LogObject, JoinHandle<Frames>);

impl Drop for Download {
    fn drop(&mut self) {
        self.1.abort();
    }
}

pub(super) struct Entries<'a> {
    store: &'a Store,
    runtime: &'a Handle,
    /// The objects that are still to be downloaded, in index order.
    waiting: VecDeque<LogObject>,
    /// Those before them.
    downloads: VecDeque<Download>,
    /// The objects that cover the next entry.
    open: Vec<(LogKey, Frames)>,
    /// The last entry that was returned, its term, and the tenure after it.
    last: u64,
    term: u64,
    tenure: Tenure,
    /// The tenure that the operator has chosen, and those that disagree with it.
    chosen: Option<Tenure>,
    rejected: BTreeSet<Tenure>,
    /// Later tenures that disagree with an entry, each with that index and the two objects.
    suspects: BTreeMap<Tenure, (u64, [LogKey; 2])>,
    /// The tenures whose objects were skipped.
    skipped: BTreeSet<Tenure>,
}

impl<'a> Entries<'a> {
    pub fn new(store: &'a Store, runtime: &'a Handle, catalog: &Catalog, base: &BaseKey) -> Self {
        Self {
            store,
            runtime,
            waiting: catalog.log.iter().filter(|object| object.key.last > base.id.index).copied().collect(),
            downloads: VecDeque::new(),
            open: Vec::new(),
            last: base.id.index,
            term: base.term,
            tenure: base.id.tenure,
            chosen: catalog.chosen,
            rejected: BTreeSet::new(),
            suspects: BTreeMap::new(),
            skipped: BTreeSet::new(),
        }
    }

    /// Returns the next entry, or None if no object has it.
    pub fn next(&mut self) -> Result<Option<RaftEntry>, RestoreError> {
        let index = self.last + 1;
        self.open_objects(index)?;
        let Some((key, frame)) = self.choose(index)? else {
            let undecided = self.suspects.keys().find(|tenure| tenure.index.0 > self.last);
            return undecided.map_or(Ok(None), |tenure| Err(self.disagreement(self.suspects[tenure])));
        };
        let unreadable = |what: String| RestoreError::Unreadable {
            reachable: self.last,
            source: format::damaged(self.store, &key.key(), &format!("entry {index}: {what}")),
        };
        if frame.term.0 < self.term {
            return Err(unreadable(format!("its term is below {}, that of the entry before it", self.term)));
        }
        let entry = types::decode(frame.index, frame.term, frame.payload).map_err(|it| unreadable(it.to_string()))?;
        (self.last, self.term) = (index, frame.term.0);
        if let EntryPayload::Normal(proposal) = &entry.payload
            && let Command::Archive(ArchiveChange::Begin { nonce }) = proposal.entry().command
        {
            self.tenure = Tenure { index: frame.index, nonce };
        }
        self.suspects.get(&self.tenure).map_or(Ok(Some(entry)), |found| Err(self.disagreement(*found)))
    }

    /// Returns the objects that may continue the log after a gap.
    pub fn beyond(&mut self) -> Vec<LogKey> {
        let downloads = std::mem::take(&mut self.downloads);
        let objects = downloads.iter().map(|download| download.0).chain(std::mem::take(&mut self.waiting));
        objects.map(|object| object.key).filter(|key| self.accepts(key)).collect()
    }

    /// Returns the tenures of other copies of the cluster.
    pub fn skipped(&self) -> &BTreeSet<Tenure> {
        &self.skipped
    }

    /// Returns whether an object may have further entries of this log. Notes it as skipped if a copy wrote it.
    fn accepts(&mut self, key: &LogKey) -> bool {
        let (tenure, is_ahead) = (key.tenure(), key.last > self.last);
        let disagrees = self.suspects.contains_key(&tenure) || self.rejected.contains(&tenure);
        let is_ours = may_follow(tenure, self.tenure, self.last) && !disagrees;
        if is_ahead && !is_ours {
            self.skipped.insert(tenure);
        }
        is_ahead && is_ours
    }

    /// Makes `open` the objects that cover `index`.
    fn open_objects(&mut self, index: u64) -> Result<(), RestoreError> {
        let mut open = std::mem::take(&mut self.open);
        open.retain(|(key, _)| self.accepts(key));
        loop {
            self.download_ahead();
            let Some(mut download) = self.downloads.pop_front_if(|next| next.0.key.first <= index) else { break };
            let key = download.0.key;
            if !self.accepts(&key) {
                continue;
            }
            let frames =
                os::block_on(self.runtime, &mut download.1).map_err(|it| StoreError::Failed(it.to_string()))?;
            if let Err(error @ StoreError::Failed(_)) = frames {
                return Err(error.into());
            }
            // Retries store the same entries under several keys. One copy in memory is enough.
            if !open.iter().any(|(other, same)| other.tenure() == key.tenure() && frames.is_ok() && *same == frames) {
                open.push((key, frames));
            }
        }
        open.sort_by_key(|(key, _)| (Some(key.tenure()) != self.chosen, key.tenure()));
        self.open = open;
        Ok(())
    }

    fn download_ahead(&mut self) {
        while self.downloads.len() < AHEAD_OBJECTS_MAX
            && self.downloads.iter().map(|download| download.0.bytes).sum::<u64>() < AHEAD_BYTES_MAX
            && let Some(object) = self.waiting.pop_front()
        {
            if self.accepts(&object.key) {
                let store = self.store.clone();
                let task = self.runtime.spawn(async move { format::get_log(&store, &object.key).await });
                self.downloads.push_back(Download(object, task));
            }
        }
    }

    /// Returns entry `index` from an intact object of the chosen or the oldest tenure, after comparing it with others.
    fn choose(&mut self, index: u64) -> Result<Option<(LogKey, StoredFrame)>, RestoreError> {
        let mut found = self.open.iter().filter_map(|(key, frames)| {
            let frame = frames.as_ref().ok()?.get(usize::try_from(index - key.first).ok()?)?;
            Some((*key, frame))
        });
        let Some((key, frame)) = found.next() else {
            let damaged = self.open.iter().find_map(|(_, frames)| frames.as_ref().err()).cloned();
            return damaged.map_or(Ok(None), |source| Err(RestoreError::Unreadable { reachable: self.last, source }));
        };
        for (other, _) in found.filter(|(_, theirs)| *theirs != frame) {
            if Some(key.tenure()) == self.chosen && other.tenure() != key.tenure() {
                self.rejected.insert(other.tenure());
            } else if key.tenure() == self.tenure && other.tenure() != self.tenure {
                self.suspects.entry(other.tenure()).or_insert((index, [key, other]));
            } else {
                return Err(self.disagreement((index, [key, other])));
            }
        }
        Ok(Some((key, frame.clone())))
    }

    fn disagreement(&self, (index, keys): (u64, [LogKey; 2])) -> RestoreError {
        let tenures = keys.map(|key| key.tenure());
        RestoreError::Disagree { index, tenures, keys: keys.map(|key| format!("{}/{}", self.store.url(), key.key())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::archive::backup::keys::{BaseId, LogFolder};
    use crate::log::raft::types::{Proposal, log_id};
    use crate::state::command::Entry;
    use crate::store::faulty::FaultyStore;
    use crate::types::{LogIndex, Term};

    const FIRST: Tenure = Tenure { index: LogIndex(1), nonce: 1 };
    const NEXT: Tenure = Tenure { index: LogIndex(5), nonce: 2 };
    const COPY: Tenure = Tenure { index: LogIndex(5), nonce: 3 };

    /// Reads the log after a base at entry 1. An object is its tenure, its first index and a letter for each entry,
    /// which becomes that entry's time. `B` begins the object's tenure.
    fn read(objects: &[(Tenure, u64, &str)]) -> (Result<String, RestoreError>, Vec<Tenure>) {
        read_chosen(objects, None)
    }

    fn read_chosen(
        objects: &[(Tenure, u64, &str)],
        chosen: Option<Tenure>,
    ) -> (Result<String, RestoreError>, Vec<Tenure>) {
        let (runtime, store) = (tokio::runtime::Runtime::new().unwrap(), FaultyStore::new().store());
        for (attempt, &(tenure, first, letters)) in (0..).zip(objects) {
            let entry = |(index, letter): (u64, u8)| {
                let begin = Command::Archive(ArchiveChange::Begin { nonce: tenure.nonce });
                let command = if letter == b'B' { begin } else { Command::Produce(Vec::new()) };
                let proposal = Proposal::new(Entry { now_ms: letter.into(), command }, None);
                RaftEntry { log_id: log_id(LogIndex(index), Term(1)), payload: EntryPayload::Normal(proposal) }
            };
            let content = format::encode_log(&(first..).zip(letters.bytes()).map(entry).collect::<Vec<_>>());
            let (last, folder) = (first + letters.len() as u64 - 1, LogFolder { first, tenure });
            let key = LogKey { first, last, term: 1, earliest_ms: 0, latest_ms: 0, confirmed: 0, attempt, folder };
            runtime.block_on(format::put_log(&store, &key, content)).unwrap();
        }
        let id = BaseId { index: 1, attempt: 1, tenure: FIRST };
        let base = BaseKey { id, term: 1, entry_ms: 0, taken_ms: 0, bytes: 0 };
        let catalog = Catalog { chosen, ..runtime.block_on(Catalog::read(&store)).unwrap() };
        let mut entries = Entries::new(&store, runtime.handle(), &catalog, &base);
        let letter = |entry: RaftEntry| match entry.payload {
            EntryPayload::Normal(proposal) => char::from(proposal.entry().now_ms as u8),
            _ => '?',
        };
        let letters = std::iter::from_fn(|| entries.next().transpose()).map(|entry| entry.map(letter)).collect();
        (letters, entries.skipped().iter().copied().collect())
    }

    #[test]
    fn a_restore_reads_each_entry_once_from_overlapping_log_objects_that_agree() {
        let (letters, skipped) = read(&[(FIRST, 1, "Bab"), (FIRST, 1, "Bab"), (NEXT, 3, "bcBd"), (NEXT, 7, "e")]);
        assert_eq!((letters.unwrap().as_str(), skipped), ("abcBde", vec![]));
    }

    #[test]
    fn a_restore_skips_log_objects_of_a_cloned_cluster_even_if_they_reach_further() {
        let (letters, skipped) = read(&[(FIRST, 2, "abcd"), (COPY, 3, "bxByy"), (COPY, 8, "zz"), (FIRST, 6, "e")]);
        assert_eq!((letters.unwrap().as_str(), skipped), ("abcde", vec![COPY]));
    }

    #[test]
    fn a_restore_names_two_diverged_histories_without_overlap_and_can_follow_either() {
        let late = Tenure { index: LogIndex(8), nonce: 4 };
        let objects = [(FIRST, 2, "ab"), (NEXT, 3, "bcBd"), (late, 3, "bxyzzBz")];
        let refusal = read(&objects).0.unwrap_err().to_string();
        assert!(refusal.contains(&format!("--history {NEXT} or --history {late}")), "{refusal}");
        for (chosen, other, expected) in [(NEXT, late, "abcBd"), (late, NEXT, "abxyzzBz")] {
            let (letters, skipped) = read_chosen(&objects, Some(chosen));
            assert_eq!((letters.unwrap().as_str(), skipped), (expected, vec![other]));
        }
    }

    #[test]
    fn a_restore_refuses_conflicting_log_objects_that_it_cannot_resolve() {
        for (objects, expected) in [
            (vec![(FIRST, 2, "abc"), (FIRST, 3, "x")], 3),
            (vec![(FIRST, 2, "abc"), (NEXT, 3, "xcBd")], 3),
            (vec![(FIRST, 2, "abc"), (NEXT, 3, "xc"), (NEXT, 5, "B")], 3),
            (vec![(FIRST, 2, "ab"), (NEXT, 4, "cBd"), (COPY, 4, "cBx")], 5),
        ] {
            let letters = read(&objects).0;
            assert!(matches!(letters, Err(RestoreError::Disagree { index, .. }) if index == expected), "{letters:?}");
        }
    }
}
