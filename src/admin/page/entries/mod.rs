//! The latest entries of the Raft log, read on request.
//!
//! A transaction is one row: its commit, with the batches of the earlier steps that the commit names. Steps and begin
//! markers have no rows of their own.
//!
//! Entries do not contain the offsets of their records, because apply assigns them. The partitions' tails know each
//! batch's log index, so the offsets come from there. A large transaction leaves the tails at once, but its producer's
//! state remembers its last batches. Offsets that neither knows any more are null.

mod summary;

use std::collections::BTreeMap;
use std::io;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::names::{Search, short};
use super::{Params, Reply, params, read_blocking};
use crate::admin::cluster::refused;
use crate::admin::{AdminState, Modules};
use crate::log::entry::Stored;
use crate::log::raft::recent::AppliedEntry;
use crate::state::Machine;
use crate::state::producers::sequences_between;
use crate::types::{LogIndex, TopicPartition};
use summary::{Sent, Summary, staged};

/// The most rows of a response, and the most items of each list in a row.
const ROWS_MAX: usize = 50;
const ITEMS_MAX: usize = 20;

/// A request stops reading after this many entries or bytes.
const SCAN_ENTRIES_MAX: usize = 2_000;
const SCAN_BYTES_MAX: usize = 16 << 20;

/// Which entries to list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EntriesParams {
    /// Text in an entry's kind, or in one of its names.
    #[serde(default)]
    q: Search,
    /// Only entries below this index.
    before: Option<u64>,
}

/// `GET /v1/overview/entries`
pub(super) async fn entries(State(state): State<AdminState>, query: Params<EntriesParams>) -> Result<Reply, Reply> {
    let Query(params) = params(query)?;
    let read = read_blocking(state, move |modules| match latest(modules, &params) {
        Ok(answer) => (StatusCode::OK, Json(answer)),
        Err(error) => refused(StatusCode::INTERNAL_SERVER_ERROR, &format!("the log cannot be read: {error}")),
    });
    Ok(read.await)
}

/// Returns the rows, and as `older` the value of `before` that continues them. It is null at the log's beginning.
fn latest(modules: &Modules, params: &EntriesParams) -> io::Result<Value> {
    let entries = modules.log.applied_entries(params.before.unwrap_or(u64::MAX));
    // Copied after the newest entry was chosen, so it has every topic that was not deleted.
    let machine = modules.log.read(Clone::clone);
    let mut scan = Scan { machine: &machine, search: &params.q, rows: Vec::new(), found: 0, waiting: BTreeMap::new() };
    let (mut bytes, mut older) = (0, None);
    for (count, entry) in (1..).zip(entries) {
        let entry = entry?;
        bytes += entry.bytes;
        scan.add(&entry);
        let is_complete = scan.found >= ROWS_MAX && scan.waiting.is_empty();
        if is_complete || count >= SCAN_ENTRIES_MAX || bytes >= SCAN_BYTES_MAX {
            older = Some(entry.index.0);
            break;
        }
    }
    let mut rows = scan.rows;
    rows.retain(|row| row.matches(&machine, &params.q));
    if rows.len() >= ROWS_MAX {
        rows.truncate(ROWS_MAX);
        older = rows.last().map(|row| row.index.0);
    }
    let rows: Vec<Value> = rows.iter().map(|row| render(modules, &machine, row)).collect();
    Ok(json!({ "rows": rows, "older": older }))
}

/// Collects rows from entries, newest first.
struct Scan<'a> {
    machine: &'a Machine,
    search: &'a Search,
    /// The entries that match the search, and the commits that may match once their steps are known.
    rows: Vec<Summary>,
    /// How many rows matched when they were added.
    found: usize,
    /// The positions in `rows` of the commits that miss steps, by transactional id.
    waiting: BTreeMap<String, usize>,
}

impl Scan<'_> {
    fn add(&mut self, entry: &AppliedEntry) {
        if let Stored::Command(stored) = &entry.content
            && let Some((id, batches)) = staged(&stored.command)
            && let Some(commit) = self.waiting.get(id).map(|at| &mut self.rows[*at])
        {
            commit.add_step(entry, batches);
            if commit.steps_missing == 0 {
                self.waiting.remove(id);
            }
        }
        let Some(row) = Summary::of(entry).filter(|_| self.found < ROWS_MAX) else { return };
        let (matches, is_waiting) = (row.matches(self.machine, self.search), row.steps_missing > 0);
        if let Some(id) = row.transactional_id.clone().filter(|_| is_waiting) {
            self.waiting.insert(id, self.rows.len());
        }
        if matches || is_waiting {
            self.found += usize::from(matches);
            self.rows.push(row);
        }
    }
}

fn render(modules: &Modules, machine: &Machine, row: &Summary) -> Value {
    let topic = |of: &TopicPartition| machine.topics().get(of.topic).map(|topic| &topic.name);
    let mut partitions: Vec<_> = row.batches.iter().collect();
    partitions.sort_by_key(|(of, _)| (topic(of), of.partition));
    let partitions = items(partitions.into_iter(), |(of, sent)| {
        let (first, last) = offsets_in_tail(modules, *of, row.index, sent.offsets)
            .or_else(|| offsets_of_producer(machine, *of, row, sent))
            .map_or((None, None), |(first, last)| (first, Some(last)));
        json!({
            "topic": topic(of), "partition": of.partition, "records": sent.records,
            "first_offset": first, "last_offset": last,
        })
    });
    let committed = row.group_offsets.iter().flat_map(|(group, all)| all.iter().map(move |one| (group, one)));
    let group_offsets = items(committed, |(group, (of, offset))| {
        json!({
            "group": short(group), "topic": topic(of), "partition": of.partition, "offset": offset.0,
        })
    });
    json!({
        "index": row.index.0, "term": row.term.0, "time_ms": row.time_ms, "kind": row.kind, "bytes": row.bytes,
        "transactional_id": row.transactional_id.as_deref().map(short),
        "steps": row.steps, "steps_missing": row.steps_missing,
        "topics": items(row.topic_names(machine).into_iter(), |name| json!(name)),
        "names": items(row.names.iter(), |name| json!(short(name))),
        "partitions": partitions, "group_offsets": group_offsets,
    })
}

/// Returns the number of items, and the rows of the first [`ITEMS_MAX`].
fn items<T>(all: impl Iterator<Item = T> + Clone, row: impl FnMut(T) -> Value) -> Value {
    json!({ "count": all.clone().count(), "rows": all.take(ITEMS_MAX).map(row).collect::<Vec<_>>() })
}

/// The first offset that an entry wrote to a partition, if it is certain, and the last one.
type Offsets = (Option<i64>, i64);

/// Returns the offsets that the entry at `index` wrote to a partition, if the tail still has them.
///
/// For an index before its tail, a partition reports the tail's beginning as its high watermark. So `end` is exact if
/// it is above `start`, and `start` is exact if all `expected` offsets lie between the two. `end` is read first, so
/// that an eviction in between can only shrink the range.
fn offsets_in_tail(modules: &Modules, of: TopicPartition, index: LogIndex, expected: i64) -> Option<Offsets> {
    let high_watermark = |index| Some(modules.reader.segments().bounds(of, LogIndex(index)).ok()?.high_watermark.0);
    let (end, start) = (high_watermark(index.0)?, high_watermark(index.0.checked_sub(1)?)?);
    (end > start).then(|| ((end - start == expected).then_some(start), end - 1))
}

/// Returns the offsets of a transaction in a partition, if its producer's state still has its last batch there. A
/// transaction's records are consecutive, so the first offset follows if all its batches were read and are in sequence.
fn offsets_of_producer(machine: &Machine, of: TopicPartition, row: &Summary, sent: &Sent) -> Option<Offsets> {
    let newest = sent.newest.as_ref().filter(|newest| newest.is_transactional())?;
    let written = machine.producers().at(newest.producer_id(), of)?.find(newest)?;
    let end = written.base_offset.0 + i64::from(newest.offset_count());
    let sequences = i64::from(sequences_between(sent.first_sequence, newest.last_sequence())) + 1;
    Some(((row.steps_missing == 0 && sequences == sent.offsets).then_some(end - sent.offsets), end - 1))
}
