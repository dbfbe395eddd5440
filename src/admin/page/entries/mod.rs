//! The latest entries of the Raft log, read on request.
//!
//! A transaction is one row: its commit, with the batches of the earlier steps that the commit names. Steps and begin
//! markers have no rows of their own.
//!
//! Entries do not contain the offsets of their records, because apply assigns them. The partitions' tails know each
//! batch's log index, so the offsets come from there. A large transaction leaves the tails at once, but its producer's
//! state remembers its last batches. Offsets that neither knows any more are null.
//!
//! For a [`Viewer`], the commit ring adds each commit's inputs and outputs, and on request the purged commits.

mod flow;
mod rights;
mod scan;
mod summary;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};

use super::access::{Access, Denied};
use super::names::{Search, short};
use super::{LOG_READERS, Params, ROWS_MAX, Reply, params, read_in_turn};
use crate::admin::cluster::refused;
use crate::admin::{AdminState, Modules};
use crate::state::Machine;
use crate::state::producers::sequences_between;
use crate::state::security::Viewer;
use crate::types::{LogIndex, PartitionId, TopicPartition};
use scan::{Record, Wanted};
use summary::{Sent, Summary};

/// The most items of each list in a row.
const ITEMS_MAX: usize = 20;

const USAGE: &str = "use q and before; or index, with an optional skip; or topic, partition and offset, with an optional \
                     before. No number may be negative";

/// Which entries to list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EntriesParams {
    /// Text in an entry's kind, or in one of its names.
    q: Option<Search>,
    /// Only entries below this index.
    before: Option<u64>,
    /// Goes on with the commits that the log has purged. Their rows lack values that earlier releases always had.
    #[serde(default)]
    purged: bool,
    /// Only this entry.
    index: Option<u64>,
    /// How many of its inputs and outputs to leave out.
    skip: Option<usize>,
    /// Only the commits that wrote or consumed this record.
    topic: Option<String>,
    partition: Option<PartitionId>,
    offset: Option<i64>,
}

impl EntriesParams {
    fn names_entry(&self) -> bool {
        self.index.is_some() || self.skip.is_some()
    }

    fn names_record(&self) -> bool {
        self.topic.is_some() || self.partition.is_some() || self.offset.is_some()
    }

    fn needs_ring(&self) -> bool {
        self.purged || self.names_entry() || self.names_record()
    }

    /// Returns the entry or the record that is named, if any.
    fn named(&self, machine: &Machine, viewer: &Viewer) -> Result<Option<Wanted<'static>>, Reply> {
        match *self {
            _ if !self.names_entry() && !self.names_record() => Ok(None),
            Self { index: Some(index), q: None, before: None, .. } if !self.names_record() => {
                Ok(Some(Wanted::Index(index)))
            }
            Self {
                topic: Some(ref name),
                partition: Some(partition @ 0..),
                offset: Some(offset @ 0..),
                q: None,
                ..
            } if !self.names_entry() => {
                let topic = machine.topics().named(name).filter(|_| viewer.reads_topic(machine, name));
                let of = topic.map(|topic| TopicPartition { topic: topic.id, partition });
                let unknown = || refused(StatusCode::NOT_FOUND, "the partition does not exist, or you may not read it");
                let of = of.filter(|of| machine.topics().partition(*of).is_some()).ok_or_else(unknown)?;
                Ok(Some(Wanted::Record(Record(of, offset))))
            }
            _ => Err(refused(StatusCode::BAD_REQUEST, USAGE)),
        }
    }
}

/// `GET /v1/overview/entries`
pub(super) async fn entries(
    State(state): State<AdminState>,
    Extension(access): Extension<Access>,
    query: Params<EntriesParams>,
) -> Result<Reply, Denied> {
    let params = match params(query) {
        Ok(Query(params)) => params,
        Err(reply) => return Ok(reply),
    };
    let viewer = if params.needs_ring() { Some(access?) } else { access.ok() };
    let read = read_in_turn(&LOG_READERS, state, move |modules| match answer(modules, params, viewer.as_ref()) {
        Ok(answer) => (StatusCode::OK, Json(answer)),
        Err(reply) => reply,
    });
    Ok(read.await)
}

/// Returns the rows, and as `older` the value of `before` that continues them. It is null after the last.
fn answer(modules: &Modules, params: EntriesParams, viewer: Option<&Viewer>) -> Result<Value, Reply> {
    let machine = modules.log.state();
    let named = viewer.map_or(Ok(None), |viewer| params.named(&machine, viewer))?;
    let (lists_purged, search) = (params.needs_ring(), params.q.unwrap_or_default());
    let wanted = named.unwrap_or(Wanted::Matching(&search));
    // A later entry could name a topic that this state lacks.
    let last_index = machine.applied().map(|(index, _)| index.0);
    let before = params.index.map(|index| index.saturating_add(1)).or(params.before).unwrap_or(u64::MAX);
    let before = before.min(last_index.map_or(0, |last| last + 1));
    let (rows, older) = scan::rows(&modules.log, &machine, viewer, wanted, before, lists_purged)
        .map_err(|error| refused(StatusCode::INTERNAL_SERVER_ERROR, &format!("the log cannot be read: {error}")))?;
    if rows.is_empty() && params.index.is_some() {
        return Err(refused(StatusCode::NOT_FOUND, "this node does not list that entry, or you may not see it"));
    }
    let skip = params.skip.unwrap_or(0);
    let shown = skip..skip.saturating_add(if params.index.is_some() { ROWS_MAX } else { ITEMS_MAX });
    let rows = rows.into_iter().map(|summary| {
        let mut row = render(modules, &machine, &summary);
        if let Some(commit) = summary.commit {
            if let Wanted::Record(record) = wanted {
                row["wrote"] = json!(record.is_output_of(&commit));
                row["consumed"] = json!(record.is_input_of(&commit));
            }
            flow::render(&machine, commit, &shown, &mut row);
        } else if viewer.is_some() {
            ["inputs", "outputs", "is_partial"].into_iter().for_each(|field| row[field] = Value::Null);
        }
        row
    });
    let mut answer = json!({ "rows": Vec::from_iter(rows), "older": older });
    if viewer.is_some() {
        answer["ring"] = modules.log.commits().reach().map_or(
            Value::Null,
            |reach| json!({ "first_index": reach.first_index, "last_index": last_index, "since_ms": reach.since_ms }),
        );
    }
    Ok(answer)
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
        "names": items(row.names().into_iter(), |name| json!(short(name))),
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
