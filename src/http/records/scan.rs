//! Reads one partition's next window of offsets, in either direction, within the limits of a request.
//!
//! Segments can only be read forwards. So a scan for the newest records reads the last offsets that are left, and
//! sizes that window by what the previous one held. Every step shortens the lane, finds a row or halves the window.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::cursors::{Lane, Totals};
use super::problem::Problem;
use super::query::{Order, Query};
use super::rows::{Row, Rows};
use crate::api::fetch::browser::Browser;
use crate::read::SegmentError;
use crate::read::committed::Committed;
use crate::types::RecordBatch;
use crate::types::position::{self, Position};
use crate::types::records::owned::{OwnedRecord, OwnedRecords};

pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;
pub(super) const SCAN_TIME: Duration = Duration::from_secs(2);
const UNPACKED_BYTES_MAX: u64 = 64 << 20;
const RECORD_BYTES_MAX: usize = 16 << 20;
/// What a window should hold, and where its read is cut unless that is inside its first batch.
const WINDOW_BYTES: u64 = 512 << 10;
const READ_BYTES_MAX: usize = 4 << 20;
/// How many times larger a window may be than the previous one.
const GROWTH_MAX: i64 = 4;
/// How much of a batch is held unpacked. A larger batch is unpacked again for its other records.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Why a response ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stopped {
    End,
    Rows,
    Size,
    Bytes,
    Time,
}

/// The matches of one step, in the query's order.
#[derive(Default)]
pub(super) struct Found {
    pub rows: VecDeque<Row>,
    pub bytes: usize,
    /// The step ends at this many rows.
    wanted: usize,
}

impl Found {
    fn push(&mut self, row: Row) {
        self.bytes += row.json.get().len();
        self.rows.push_back(row);
    }
}

/// The reads of one request.
pub(super) struct Scan<'a> {
    pub browser: &'a Browser,
    pub query: &'a Query,
    pub rows: Rows<'a>,
    pub range: position::Range,
    pub totals: Totals,
    /// `totals.bytes` when the request began.
    pub bytes_before: u64,
    pub deadline: Instant,
}

impl Scan<'_> {
    /// Returns which limit on its work the request has reached.
    pub fn spent(&self) -> Option<Stopped> {
        if self.totals.bytes - self.bytes_before >= UNPACKED_BYTES_MAX {
            return Some(Stopped::Bytes);
        }
        (Instant::now() >= self.deadline).then_some(Stopped::Time)
    }

    fn is_backwards(&self) -> bool {
        self.query.order == Order::Newest
    }

    /// Returns the rank of a record. One without a time is next at once.
    pub fn rank(&self, timestamp: Option<i64>) -> i64 {
        timestamp.map_or(i64::MAX, |time| if self.is_backwards() { time } else { !time }).min(i64::MAX - 1)
    }

    /// Moves a lane past these offsets, unless it is there already.
    fn pass(&mut self, lane: &mut Lane, offsets: &Range<i64>) {
        let before = lane.left();
        match self.is_backwards() {
            true => lane.offsets.end = lane.offsets.end.min(offsets.start).max(lane.offsets.start),
            false => lane.offsets.start = lane.offsets.start.max(offsets.end).min(lane.offsets.end),
        }
        self.totals.covered += before - lane.left();
    }

    /// Moves a lane back to a row that was found but not returned.
    pub fn put_back(&mut self, lane: &mut Lane, row: &Row) {
        let before = lane.left();
        match self.is_backwards() {
            true => lane.offsets.end = row.offsets.end,
            false => lane.offsets.start = row.offsets.start,
        }
        lane.rank = self.rank(row.timestamp);
        self.totals.covered -= lane.left() - before;
    }

    /// Places a new lane, or reads its next window until it has `wanted` rows.
    pub fn step(&mut self, lane: &mut Lane, wanted: usize) -> Result<Found, Problem> {
        let mut found = Found { wanted, ..Found::default() };
        match if lane.is_placed { self.read(lane, &mut found) } else { self.place(lane) } {
            Ok(()) => {}
            Err(SegmentError::OffsetOutOfRange | SegmentError::UnknownPartition) => self.trim(lane),
            Err(error) => return Err(error.into()),
        }
        Ok(found)
    }

    fn place(&mut self, lane: &mut Lane) -> Result<(), SegmentError> {
        let (reader, Range { start, end }) = (&self.browser.api.reader, &mut lane.offsets);
        if let Some(Position::Time(time)) = self.range.from {
            let found = reader.offsets_at(lane.of, time, self.query.reads_tiered)?;
            *start = found.map_or(*end, |it| it.start.clamp(*start, *end));
        }
        if let Some(Position::Time(time)) = self.range.until {
            let found = reader.offsets_at(lane.of, time, self.query.reads_tiered)?;
            *end = found.map_or(*end, |it| it.end.clamp(*start, *end));
        }
        lane.rank = self.rank(self.is_backwards().then(|| reader.time_bound(lane.of, *end - 1)).flatten());
        lane.is_placed = true;
        self.trim(lane);
        Ok(())
    }

    /// Removes and counts the offsets that are deleted, or only in the object store.
    fn trim(&mut self, lane: &mut Lane) {
        let extent = self.browser.api.reader.extent(lane.of);
        let mut raise = |start: i64| {
            let before = lane.left();
            lane.offsets.start = lane.offsets.start.max(start).min(lane.offsets.end);
            before - lane.left()
        };
        self.totals.gone += raise(extent.map_or(i64::MAX, |it| it.start));
        self.totals.tiered += raise(extent.filter(|_| !self.query.reads_tiered).map_or(0, |it| it.first_local));
    }

    fn read(&mut self, lane: &mut Lane, found: &mut Found) -> Result<(), SegmentError> {
        let (stride, Range { start, end }) = (lane.stride.min(lane.left()), lane.offsets.clone());
        let window = if self.is_backwards() { end - stride..end } else { start..start + stride };
        match self.browser.read(lane.of, window.clone(), READ_BYTES_MAX, self.query.reads_tiered) {
            Ok(Some(read)) if self.is_backwards() && read.next < end => {
                self.totals.bytes += read.bytes as u64;
                lane.stride = (stride / 2).clamp(1, end - read.next);
            }
            Ok(Some(read)) => self.search(lane, window.start, read, found),
            Ok(None) => self.trim(lane),
            Err(SegmentError::Damaged { .. }) => {
                self.pass(lane, &window);
                found.push(self.rows.failed(lane, window, None, &"this node's copy is damaged"));
                lane.stride = stride.saturating_mul(GROWTH_MAX);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Searches the batches of a window that begins at `start`, and sizes the next window.
    fn search(&mut self, lane: &mut Lane, start: i64, mut read: Committed, found: &mut Found) {
        let before = self.totals;
        self.totals.bytes += read.bytes as u64;
        if self.is_backwards() {
            read.batches.reverse();
        }
        let mut batches = read.batches.iter().enumerate();
        if batches.all(|(at, batch)| (at == 0 || self.spent().is_none()) && self.search_batch(lane, batch, found)) {
            self.pass(lane, &(start..read.next));
        }
        let (covered, bytes) = (self.totals.covered - before.covered, self.totals.bytes - before.bytes);
        let growth = (WINDOW_BYTES as f64 / bytes.max(1) as f64).min(GROWTH_MAX as f64);
        lane.stride = ((covered as f64 * growth) as i64).max(1);
    }

    /// Returns whether it has passed the whole batch. It passes at least one record.
    fn search_batch(&mut self, lane: &mut Lane, batch: &RecordBatch, found: &mut Found) -> bool {
        let mut records = OwnedRecords::new(batch, &lane.offsets, RECORD_BYTES_MAX);
        let (mut held, mut held_bytes, mut is_whole) = (VecDeque::new(), 0, true);
        for record in &mut records {
            held_bytes += record.memory_bytes();
            held.push_back(record);
            while held_bytes > HELD_BYTES_MAX && held.len() > 1 && self.is_backwards() {
                held_bytes -= held.pop_front().map_or(0, |it| it.memory_bytes());
                is_whole = false;
            }
            if held_bytes > HELD_BYTES_MAX && !self.is_backwards() {
                is_whole = false;
                break;
            }
        }
        let stored_bytes = batch.bytes().len() as u64;
        self.totals.bytes += records.unpacked_bytes.saturating_sub(stored_bytes);
        if records.unpacked_bytes.max(stored_bytes) > READ_BYTES_MAX as u64 {
            // It costs too much to come back for a few more rows.
            found.wanted = self.query.limit;
        }
        drop(records);
        // Even if unpacking took all the time, it must pay off.
        let deadline = self.deadline.max(Instant::now() + SCAN_TIME / 8);
        while let Some(record) = if self.is_backwards() { held.pop_back() } else { held.pop_front() } {
            self.visit(lane, &record, found);
            if found.rows.len() >= found.wanted || found.bytes >= RESPONSE_BYTES_MAX || Instant::now() >= deadline {
                return false;
            }
        }
        if is_whole {
            self.pass(lane, &(batch.base_offset()..batch.base_offset() + i64::from(batch.offset_count())));
        }
        is_whole
    }

    fn visit(&mut self, lane: &mut Lane, record: &OwnedRecord, found: &mut Found) {
        self.pass(lane, &record.offsets);
        lane.rank = self.rank(record.timestamp);
        if let Some(row) = self.rows.of(lane, record) {
            found.push(row);
        }
    }
}
