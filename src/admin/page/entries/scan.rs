//! Finds the rows of a request in the log and in the commit ring, with a bounded amount of work.

use std::collections::BTreeMap;
use std::io;

use super::rights::Rights;
use super::summary::{Summary, staged};
use crate::admin::page::names::Search;
use crate::log::Log;
use crate::log::entry::Stored;
use crate::log::raft::commits::codec::{Commit, Span};
use crate::log::raft::recent::AppliedEntry;
use crate::state::Machine;
use crate::state::security::Viewer;
use crate::types::TopicPartition;

const ROWS_MAX: usize = 50;

/// A request stops reading the log after this many entries or bytes.
const ENTRIES_MAX: usize = 2_000;
const BYTES_MAX: usize = 16 << 20;

/// It stops after this many commits and ranges of the ring: those that may become rows, and those that only lack the
/// record that it looks for.
const RANGES_MAX: usize = 100_000;
const PASSED_RANGES_MAX: usize = 2_000_000;

/// The place of a record.
#[derive(Clone, Copy)]
pub(super) struct Record(pub TopicPartition, pub i64);

impl Record {
    pub fn is_output_of(self, commit: &Commit) -> bool {
        commit.outputs.iter().any(|span| self.is_in(span))
    }

    pub fn is_input_of(self, commit: &Commit) -> bool {
        commit.inputs.iter().any(|input| self.is_in(&input.span))
    }

    fn is_part_of(self, commit: &Commit) -> bool {
        self.is_output_of(commit) || self.is_input_of(commit)
    }

    fn is_in(self, (of, offsets): &Span) -> bool {
        *of == self.0 && offsets.contains(&self.1)
    }
}

/// Which rows a request wants.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    Matching(&'a Search),
    Index(u64),
    Record(Record),
}

impl Wanted<'_> {
    fn accepts(self, machine: &Machine, row: &Summary) -> bool {
        !row.is_hidden()
            && match self {
                Self::Matching(search) => row.matches(machine, search),
                Self::Index(index) => row.index.0 == index,
                Self::Record(record) => row.commit.as_ref().is_some_and(|commit| record.is_part_of(commit)),
            }
    }
}

/// Returns rows below an index, newest first, and the index that continues them unless they are the last.
pub(super) fn rows(
    log: &Log,
    machine: &Machine,
    viewer: Option<&Viewer>,
    wanted: Wanted<'_>,
    before: u64,
    lists_purged: bool,
) -> io::Result<(Vec<Summary>, Option<u64>)> {
    let rights = viewer.and_then(|viewer| Rights::of(viewer, machine));
    let mut scan =
        Scan { machine, rights, wanted, lists_purged, rows: Vec::new(), found: 0, ranges: 0, waiting: BTreeMap::new() };
    let mut older = scan.read(log, before, viewer.into_iter().flat_map(|_| log.commits().below(before)))?;
    let Scan { mut rows, mut rights, .. } = scan;
    rows.retain_mut(|row| {
        // Its steps may have added topics.
        row.restrict(rights.as_mut());
        wanted.accepts(machine, row)
    });
    if rows.len() >= ROWS_MAX {
        rows.truncate(ROWS_MAX);
        older = rows.last().map(|row| row.index.0);
    }
    Ok((rows, older.filter(|_| !matches!(wanted, Wanted::Index(_)))))
}

struct Scan<'a> {
    machine: &'a Machine,
    rights: Option<Rights<'a>>,
    wanted: Wanted<'a>,
    lists_purged: bool,
    /// The entries that are wanted, and the commits that may be once their steps are known.
    rows: Vec<Summary>,
    /// How many rows were wanted when they were added.
    found: usize,
    /// Counts towards [`RANGES_MAX`].
    ranges: usize,
    /// The positions in `rows` of the commits that miss steps, by transactional id.
    waiting: BTreeMap<String, usize>,
}

impl Scan<'_> {
    /// Reads the log, and then the commits that it has purged. Returns the last index read, if it stops early.
    fn read(&mut self, log: &Log, before: u64, commits: impl Iterator<Item = Commit>) -> io::Result<Option<u64>> {
        let (mut commits, mut bytes, mut passed) = (commits.peekable(), 0, 0);
        // Entries do not have the offsets of their records.
        let entries = log.applied_entries(if matches!(self.wanted, Wanted::Record(_)) { 0 } else { before });
        for (count, entry) in (1..).zip(entries) {
            let entry = entry?;
            bytes += entry.bytes;
            self.add_step(&entry);
            let commit = commits.next_if(|commit| commit.index == entry.index);
            if (count == 1 || !self.has_enough())
                && let Some(row) = Summary::of(&entry, commit)
            {
                self.add(row);
            }
            let is_complete = self.has_enough() && self.waiting.is_empty();
            if is_complete || count >= ENTRIES_MAX || bytes >= BYTES_MAX || self.ranges >= RANGES_MAX {
                return Ok(Some(entry.index.0));
            }
        }
        if !self.lists_purged {
            return Ok(None);
        }
        for commit in commits {
            let index = commit.index.0;
            match self.wanted {
                Wanted::Record(record) if !record.is_part_of(&commit) => passed += size(&commit),
                _ => self.add(Summary::of_commit(commit)),
            }
            if self.has_enough() || self.ranges >= RANGES_MAX || passed >= PASSED_RANGES_MAX {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// A request for an index needs only the first entry.
    fn has_enough(&self) -> bool {
        self.found >= ROWS_MAX || matches!(self.wanted, Wanted::Index(_))
    }

    fn add_step(&mut self, entry: &AppliedEntry) {
        if let Stored::Command(stored) = &entry.content
            && let Some((id, batches)) = staged(&stored.command)
            && let Some(commit) = self.waiting.get(id).map(|at| &mut self.rows[*at])
        {
            commit.add_step(entry, batches);
            if commit.steps_missing == 0 {
                self.waiting.remove(id);
            }
        }
    }

    fn add(&mut self, mut row: Summary) {
        self.ranges += row.commit.as_ref().map_or(0, size);
        let is_waiting = row.steps_missing > 0;
        if let Some(id) = row.transactional_id.as_ref().filter(|_| is_waiting) {
            self.waiting.insert(id.clone(), self.rows.len());
        }
        row.restrict(self.rights.as_mut());
        let is_wanted = self.wanted.accepts(self.machine, &row);
        if is_wanted || is_waiting {
            self.found += usize::from(is_wanted);
            self.rows.push(row);
        }
    }
}

fn size(commit: &Commit) -> usize {
    1 + commit.inputs.len() + commit.outputs.len()
}
