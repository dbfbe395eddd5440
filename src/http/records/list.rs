//! Answers a request for records: opens or resumes a scan, and merges its partitions by time.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::value::RawValue;

use super::cursors::{Cursor, Cursors, Lane, Totals};
use super::decoder::Decoder;
use super::problem::Problem;
use super::query::{Order, Query, existing, readable};
use super::rows::Rows;
use super::scan::{Found, RESPONSE_BYTES_MAX, SCAN_TIME, Scan, Stopped};
use crate::api::fetch::browser::Browser;
use crate::read::committed::Extent;
use crate::state::topics::Topic;
use crate::types::TopicPartition;
use crate::types::position::{Position, Range};

const PARTITIONS_MAX: usize = 100_000;
/// The offsets of a lane's first window, and the rows that a step finds ahead of those returned so far.
const FIRST_ROWS: usize = 4;
/// The rows that wait for other partitions. Beyond this they are dropped, and found again in their turn.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// The part of a response that is kept for other fields than the rows.
const ENVELOPE_BYTES: usize = 40 << 10;

#[derive(Serialize)]
pub(super) struct List {
    records: Vec<Box<RawValue>>,
    order: Order,
    cursor: Option<String>,
    stopped: Stopped,
    progress: Progress,
    skipped: i64,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Progress {
    #[serde(flatten)]
    totals: Totals,
    left: i64,
    partitions_left: usize,
}

pub(super) fn list<'a>(
    browser: &'a Browser,
    decoder: Decoder<'a>,
    cursors: &Mutex<Cursors>,
    query: &'a Query,
) -> Result<List, Problem> {
    let topics = query.topics.iter().map(|name| readable(browser, name)).collect::<Result<Vec<_>, _>>()?;
    let previous = cursors.lock().get(&browser.viewer.principal, query)?;
    let mut notes = previous.as_ref().map(|previous| replaced(query, &topics, previous)).unwrap_or_default();
    let Cursor { mut lanes, range, totals, ends } = match previous {
        Some(previous) if !query.is_tail => previous,
        previous => open(browser, query, &topics, previous.as_ref())?,
    };
    // A tail cannot come back, so a stall of the node must not make it skip what fits into the response.
    let is_short_tail = query.is_tail && left(&lanes) <= query.limit as i64;
    let deadline = Instant::now() + if is_short_tail { 5 * SCAN_TIME } else { SCAN_TIME };
    let rows = Rows::new(query, decoder);
    let mut scan = Scan { browser, query, rows, range, totals, bytes_before: totals.bytes, deadline };
    let (records, stopped) = merge(&mut scan, &mut lanes)?;
    scan.rows.decoder.check_loaded()?;
    notes.extend(scan.rows.undecoded.map(|why| format!("Some records were searched without decoding: {why}")));
    lanes.retain(|lane| lane.left() > 0);
    let progress = Progress { totals: scan.totals, left: left(&lanes), partitions_left: lanes.len() };
    let skipped = if query.is_tail && query.cursor.is_some() { progress.left } else { 0 };
    let next = match query.is_tail {
        true => Some(Cursor { ends, ..Cursor::default() }),
        false => (!lanes.is_empty()).then_some(Cursor { lanes, range, totals: scan.totals, ends }),
    };
    let cursor = next.map(|next| cursors.lock().put(browser.viewer.principal.clone(), query, next));
    Ok(List { records, order: query.order, cursor, stopped, progress, skipped, notes })
}

fn left(lanes: &[Lane]) -> i64 {
    lanes.iter().map(Lane::left).fold(0, i64::saturating_add)
}

/// Returns a note for each topic that is no longer the one that a cursor has read.
fn replaced(query: &Query, topics: &[Option<Arc<Topic>>], cursor: &Cursor) -> Vec<String> {
    let mut ids = vec![None; topics.len()];
    cursor.lanes.iter().for_each(|lane| ids[usize::from(lane.topic)] = Some(lane.of.topic));
    let is_new = |topic: &Topic, id| match query.is_tail {
        true => cursor.ends.binary_search_by_key(&topic.id, |(of, _)| of.topic).is_err(),
        false => Option::is_some_and(id, |id| topic.id != id),
    };
    let notes = query.topics.iter().zip(topics).zip(ids).filter_map(|((name, topic), id)| match topic {
        Some(topic) => is_new(topic, id).then(|| format!("The topic {name} was deleted and created again.")),
        None => Some(format!("The topic {name} was deleted.")),
    });
    notes.collect()
}

/// Returns the offsets that a new scan covers, or those that are new since a tail's previous poll.
fn open(
    browser: &Browser,
    query: &Query,
    topics: &[Option<Arc<Topic>>],
    polled: Option<&Cursor>,
) -> Result<Cursor, Problem> {
    let mut cursor =
        Cursor { range: if polled.is_some() { Range::default() } else { query.range }, ..Cursor::default() };
    for ((name, topic), index) in query.topics.iter().zip(topics).zip(0..) {
        let topic = match existing(name, topic.as_deref(), query.partition) {
            Err(_) if polled.is_some() => continue,
            found => found?,
        };
        let numbers = query.partition.map_or(0..topic.partitions.len() as i32, |number| number..number + 1);
        cursor.totals.partitions += numbers.len();
        if cursor.totals.partitions > PARTITIONS_MAX {
            return Err(Problem::invalid(format!("these topics have more than {PARTITIONS_MAX} partitions")));
        }
        for of in numbers.map(|partition| TopicPartition { topic: topic.id, partition }) {
            // A new topic is in the state just before its partitions are visible.
            let extent = browser.api.reader.extent(of).unwrap_or_default();
            let resumed = polled.and_then(|it| Some(it.ends[it.ends.binary_search_by_key(&of, |end| end.0).ok()?].1));
            let start = resumed.or(offset(cursor.range.from, extent)).unwrap_or(extent.start);
            let wanted_end = offset(cursor.range.until, extent).unwrap_or(i64::MAX).min(extent.high_watermark);
            let end = wanted_end.min(extent.last_stable);
            cursor.totals.open += (wanted_end - end.max(start)).max(0);
            if query.is_tail {
                cursor.ends.push((of, end.max(start)));
            }
            if start < end {
                let (offsets, stride) = (start..end, FIRST_ROWS as i64);
                cursor.lanes.push(Lane { topic: index, of, offsets, stride, rank: i64::MAX, is_placed: false });
            }
        }
    }
    cursor.ends.sort_unstable();
    Ok(cursor)
}

/// Returns the offset of a position. A time needs a read, so the scan looks it up within its limits.
fn offset(position: Option<Position>, extent: Extent) -> Option<i64> {
    match position? {
        Position::AfterStart(count) => Some(extent.start.saturating_add(count).min(extent.last_stable)),
        Position::BeforeEnd(count) => Some(extent.last_stable.saturating_sub(count).max(extent.start)),
        Position::Offset(offset) => Some(offset),
        Position::Time(_) => None,
    }
}

/// Takes the next row of the lane with the highest rank, or else lets that lane read, until a limit is reached.
fn merge(scan: &mut Scan<'_>, lanes: &mut [Lane]) -> Result<(Vec<Box<RawValue>>, Stopped), Problem> {
    let mut turns: BinaryHeap<_> = lanes.iter().enumerate().map(|(at, lane)| (lane.rank, Reverse(at))).collect();
    let (mut waiting, mut waiting_bytes) = (HashMap::<usize, Found>::new(), 0);
    let (mut rows, mut bytes, mut has_stepped) = (Vec::new(), ENVELOPE_BYTES, false);
    let stopped = loop {
        let Some((_, Reverse(at))) = turns.pop() else { break Stopped::End };
        let room = scan.query.limit - rows.len();
        if room == 0 {
            break Stopped::Rows;
        }
        if let Some(found) = waiting.get_mut(&at).filter(|found| !found.rows.is_empty()) {
            bytes += found.rows[0].json.get().len();
            if bytes > RESPONSE_BYTES_MAX && !rows.is_empty() {
                break Stopped::Size;
            }
            rows.extend(found.rows.pop_front().map(|row| row.json));
        } else {
            let spent = scan.spent().or_else(|| scan.browser.debt().map(|_| Stopped::Bytes));
            if let Some(stopped) = spent.filter(|_| has_stepped) {
                break stopped;
            }
            if waiting_bytes > WAITING_BYTES_MAX {
                put_back(scan, lanes, std::mem::take(&mut waiting));
                waiting_bytes = 0;
            }
            let wanted = if turns.is_empty() { room } else { room.min(rows.len() + FIRST_ROWS) };
            let found = scan.step(&mut lanes[at], wanted)?;
            (has_stepped, waiting_bytes) = (true, waiting_bytes + found.bytes);
            if !found.rows.is_empty() {
                waiting.insert(at, found);
            }
        }
        match waiting.get(&at).and_then(|found| found.rows.front()) {
            Some(row) => turns.push((scan.rank(row.timestamp), Reverse(at))),
            None if lanes[at].left() > 0 => turns.push((lanes[at].rank, Reverse(at))),
            None => {}
        }
    };
    put_back(scan, lanes, waiting);
    Ok((rows, stopped))
}

fn put_back(scan: &mut Scan<'_>, lanes: &mut [Lane], waiting: HashMap<usize, Found>) {
    for (at, found) in waiting {
        if let Some(row) = found.rows.front() {
            scan.put_back(&mut lanes[at], row);
        }
    }
}
