//! Copies the records of the partitions that one broker of the source leads, on a thread of its own.
//!
//! It fetches while its previous entry is being committed. It uses the response only where that entry was applied.
//!
//! Redpanda charges a response the whole limit of each partition that is behind, even if it then serves nothing. So
//! only a partition with a backlog gets a large limit, and one that a transaction holds comes last.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use parking_lot::Mutex;

use super::cursor::{Cursor, Fetched, Problem, tombstone_ms};
use super::session::{Pending, Session};
use super::source::{Place, Source, fetch, list_offsets};
use crate::client::{EARLIEST, Error, LATEST};
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::config::security::client::LinkSource;
use crate::state::command::{Batch, Trim};
use crate::state::link::{CopiedRecords, LinkAction, LinkUpdate};
use crate::types::records::aborted::AbortedTransaction;
use crate::types::trees::CollectTree;
use crate::types::{Offset, RecordBatch, TopicPartition};

/// How long a broker may be silent. One that throttles reads no request for some seconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after an error, for the broker or for one partition.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The least time between two fetches that bring nothing.
const IDLE_EVERY: Duration = Duration::from_millis(100);
/// The limit of a partition in a fetch: at first, and at least.
const PARTITION_BYTES: (i32, i32) = (1 << 20, 64 << 10);

/// What a fetcher knows of a partition.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub place: Place,
    pub cursor: Cursor,
    pub problem: Option<Problem>,
    /// When it got that problem.
    failed_at: Option<Instant>,
    bytes_max: i32,
    /// The next `known_start` of the cursor. A request that is in flight may be older than this.
    stored_start: i64,
}

/// What the rounds and a fetcher exchange. The fetcher ends when the rounds drop it.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    pub partitions: Arc<BTreeMap<TopicPartition, Place>>,
    pub fetch_bytes_max: i32,
    /// Of the partitions as far as their entries are applied.
    pub progress: Arc<BTreeMap<TopicPartition, Progress>>,
    /// What has failed for all of them.
    pub error: Option<Error>,
    pub has_ended: bool,
}

struct Fetcher {
    session: Arc<Session>,
    source: Source,
    address: String,
    assignment: Weak<Mutex<Assignment>>,
    partitions: BTreeMap<TopicPartition, Progress>,
    /// The entry in flight, with its records and bytes.
    pending: Option<(Pending, u64, u64)>,
    /// The next fetch begins after this partition. Only the first one with records gets a batch of any size.
    first_served: Option<TopicPartition>,
}

/// Starts a fetcher for the broker at `address`.
pub(super) fn start(
    session: &Arc<Session>,
    source: &LinkSource,
    address: &str,
) -> Result<Arc<Mutex<Assignment>>, String> {
    let assignment = Arc::default();
    let mut fetcher = Fetcher {
        session: session.clone(),
        source: Source::of_node(source, TIMEOUT),
        address: address.to_owned(),
        assignment: Arc::downgrade(&assignment),
        partitions: BTreeMap::new(),
        pending: None,
        first_served: None,
    };
    let thread = std::thread::Builder::new().name(super::THREAD.to_owned()).spawn(move || fetcher.run());
    thread.map(|_| assignment).map_err(|error| format!("cannot start a thread for the link: {error}"))
}

impl Drop for Fetcher {
    /// Lets the rounds replace a fetcher that has panicked.
    fn drop(&mut self) {
        if let Some(assignment) = self.assignment.upgrade() {
            assignment.lock().has_ended = true;
        }
    }
}

impl Fetcher {
    fn run(&mut self) {
        while !self.session.is_over() {
            let Some(assignment) = self.assignment.upgrade() else { return };
            let (assigned, bytes_max) = {
                let assignment = assignment.lock();
                (assignment.partitions.clone(), assignment.fetch_bytes_max)
            };
            let began = Instant::now();
            let result = self.step(&assigned, bytes_max);
            assignment.lock().error = result.clone().err();
            drop(assignment);
            match result {
                Ok(true) => {}
                Ok(false) => self.session.sleep(IDLE_EVERY.saturating_sub(began.elapsed())),
                Err(_) => {
                    self.partitions.values_mut().for_each(|partition| partition.cursor.rewind());
                    self.publish();
                    self.session.sleep(RETRY_AFTER);
                }
            }
        }
    }

    /// Fetches once, and submits what is new. Returns whether any partition has moved.
    fn step(&mut self, assigned: &BTreeMap<TopicPartition, Place>, bytes_max: i32) -> Result<bool, Error> {
        let (now, now_ms) = (Instant::now(), self.session.now_ms());
        let (due, from) = self.due(now);
        let response = match from.is_empty() {
            true => Ok(FetchResponse::default()),
            false => self.source.with(&self.address, |client| fetch(client, &from, bytes_max)),
        };
        let (took_ms, applied) = (now.elapsed().as_millis() as i64, self.settle());
        let renewed = self.follow_state(assigned)?;
        self.publish();
        applied?;
        let response = response?;
        let topics = response.responses.iter();
        let found: BTreeMap<_, _> = topics
            .flat_map(|of| of.partitions.iter().map(|it| ((of.topic.as_str(), it.partition_index), it)))
            .collect_tree();
        let (mut copied, mut has_moved, mut out_of_range) = (CopiedRecords::default(), false, Vec::new());
        let (mut first, mut doubted) = (None, Vec::new());
        for (of, &(ref place, position, _)) in due.into_iter().zip(&from) {
            let partition = self.partitions.get_mut(&of).filter(|_| renewed.binary_search(&of).is_err());
            let Some((partition, data)) = partition.zip(found.get(&(&*place.0, place.1))) else { continue };
            if data.error_code == E::OffsetOutOfRange.code() {
                out_of_range.push(of);
                continue;
            }
            let mut result = take(of, &mut partition.cursor, data, (now_ms, took_ms), &mut copied);
            let is_served = partition.cursor.position > position;
            let is_first = (is_served || position < data.high_watermark && !partition.cursor.is_held)
                && *first.get_or_insert(of) == of;
            // The first partition that is behind gets a batch, if the source has one for it.
            let has_none = is_first && !is_served && response.throttle_time_ms <= 0;
            if has_none && result.is_ok() && partition.cursor.seeks_compacted_batch() {
                result = Err(Problem::Doubt);
            }
            has_moved |= is_served;
            doubted.extend(std::mem::take(&mut partition.cursor.has_doubt).then_some(of));
            partition.adapt_limit(data, has_none);
            partition.note(result);
        }
        self.first_served = first.or(self.first_served);
        // The doubt must be in the log before the batches that cause it.
        for part in doubted.chunks(TRIMS_PER_ENTRY_MAX) {
            self.session.update(LinkUpdate::Doubt(part.to_vec())).inspect_err(|_| self.partitions.clear())?;
        }
        self.submit(copied, &response)?;
        Ok(self.find_starts(&out_of_range, now_ms)? || has_moved || !renewed.is_empty())
    }

    /// Returns the partitions to fetch, in order, and what to ask for each.
    fn due(&self, now: Instant) -> (Vec<TopicPartition>, Vec<(Place, i64, i32)>) {
        let mut due: Vec<_> = self.partitions.iter().filter(|(_, it)| it.is_due(now)).collect();
        let first = due.partition_point(|(of, _)| Some(**of) <= self.first_served);
        due.rotate_left(first);
        due.sort_by_key(|(_, it)| it.cursor.is_held);
        due.into_iter().map(|(of, it)| (*of, (it.place.clone(), it.cursor.position, it.bytes_max))).unzip()
    }

    /// Waits for the entry in flight.
    fn settle(&mut self) -> Result<(), String> {
        let Some((pending, records, bytes)) = self.pending.take() else { return Ok(()) };
        pending.wait()?;
        self.session.copied.0.fetch_add(records, Ordering::Relaxed);
        self.session.copied.1.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Makes the cursors agree with the assignment and the mirrors' ends. Returns the new ones, in order.
    fn follow_state(&mut self, assigned: &BTreeMap<TopicPartition, Place>) -> Result<Vec<TopicPartition>, String> {
        let ((machine, link), mut renewed) = (self.session.read()?, Vec::new());
        self.partitions.retain(|of, _| assigned.contains_key(of) && link.partitions.contains_key(of));
        for (of, place) in assigned {
            let (topic, stored) = (machine.topics().get(of.topic), machine.topics().partition(*of));
            let (Some(topic), Some(stored), Some(mirrored)) = (topic, stored, link.partitions.get(of)) else {
                continue;
            };
            let has_no_id = |_: &i64| link.mirrors.get(&of.topic) == Some(&None);
            let stored_start = Some(stored.log_start_offset.0).filter(has_no_id).unwrap_or(0);
            match self.partitions.get_mut(of).filter(|known| known.cursor.end == stored.next_offset.0) {
                Some(known) => {
                    known.cursor.tombstone_ms = tombstone_ms(topic);
                    known.cursor.known_start = std::mem::replace(&mut known.stored_start, stored_start);
                    if known.doubted_since().is_some_and(|at| self.session.checks.has_passed(*of, known.cursor.end, at))
                    {
                        known.cursor.skip_last();
                        known.note(Ok(()));
                    }
                }
                None => {
                    let cursor =
                        Cursor::new(stored.log_start_offset.0..stored.next_offset.0, mirrored, tombstone_ms(topic));
                    let (place, bytes_max) = (place.clone(), PARTITION_BYTES.0);
                    let new = Progress { place, cursor, problem: None, failed_at: None, bytes_max, stored_start };
                    self.partitions.insert(*of, new);
                    renewed.push(*of);
                }
            }
        }
        Ok(renewed)
    }

    fn publish(&self) {
        if let Some(assignment) = self.assignment.upgrade() {
            assignment.lock().progress = Arc::new(self.partitions.clone());
        }
    }

    fn submit(&mut self, mut copied: CopiedRecords, response: &FetchResponse) -> Result<(), String> {
        if copied.ends.is_empty() {
            return Ok(());
        }
        let fetched = response.responses.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.records);
        let bytes: usize = copied.batches.iter().map(Batch::size_bytes).sum();
        // A slice keeps the whole response in memory, and the limits of the tails count only the slice.
        if bytes < fetched.map(Bytes::len).sum::<usize>().max(64 << 10) / 4 * 3 {
            copied.batches.iter_mut().for_each(|batch| batch.records = Bytes::copy_from_slice(&batch.records));
        }
        let with_records = copied.batches.iter().map(Batch::view).filter(|batch| !batch.is_control());
        let records = with_records.map(|batch| u64::from(batch.record_count().unsigned_abs())).sum();
        self.pending = Some((self.session.submit(LinkAction::Copy(copied))?, records, bytes as u64));
        Ok(())
    }

    /// Asks where the logs are whose offsets were out of range. Returns whether any can go on.
    fn find_starts(&mut self, partitions: &[TopicPartition], now_ms: i64) -> Result<bool, Error> {
        if partitions.is_empty() {
            return Ok(false);
        }
        let places: Vec<Place> = partitions.iter().map(|of| self.partitions[of].place.clone()).collect();
        let mut list = |timestamp| self.source.with(&self.address, |client| list_offsets(client, &places, timestamp));
        let (bounds, mut has_moved) = (list(EARLIEST)?.into_iter().zip(list(LATEST)?), false);
        for (of, (start, end)) in partitions.iter().zip(bounds) {
            let partition = self.partitions.get_mut(of).expect("it was just fetched");
            let bounds = start.and_then(|start| Ok((start, end?))).map_err(|error| Problem::Error(error.into()));
            let result = bounds.and_then(|(start, end)| partition.cursor.out_of_range(start, end, now_ms));
            has_moved |= result.is_ok();
            partition.note(result);
        }
        Ok(has_moved)
    }
}

impl Progress {
    fn note(&mut self, result: Result<(), Problem>) {
        if matches!(result, Err(Problem::Error(_))) {
            self.cursor.rewind();
        }
        self.failed_at = result.is_err().then(Instant::now);
        self.problem = result.err();
    }

    fn is_due(&self, now: Instant) -> bool {
        self.failed_at.is_none_or(|at| match self.problem {
            Some(Problem::Error(_)) => at + RETRY_AFTER <= now,
            Some(Problem::Doubt) => false,
            // A fetch after a stop may bring megabytes that cannot be used.
            _ => at + 4 * RETRY_AFTER <= now,
        })
    }

    /// Returns whether it is being copied from the log that the mirror has.
    pub fn is_confirmed(&self) -> bool {
        self.cursor.is_confirmed() && self.problem.is_none()
    }

    /// Returns since when it waits for a comparison of its keys, if it does.
    pub fn doubted_since(&self) -> Option<Instant> {
        self.failed_at.filter(|_| self.problem == Some(Problem::Doubt))
    }

    fn adapt_limit(&mut self, data: &PartitionData, has_none: bool) {
        self.bytes_max = match data.records.as_ref().map_or(0, Bytes::len) {
            0 if has_none => PARTITION_BYTES.1,
            0 => self.bytes_max,
            _ if self.cursor.position < data.high_watermark && !self.cursor.is_held => i32::MAX,
            bytes => i32::try_from(4 * bytes).unwrap_or(i32::MAX).max(PARTITION_BYTES.1),
        };
    }
}

/// Adds what a partition's mirror needs of a response to `copied`.
fn take(
    of: TopicPartition,
    cursor: &mut Cursor,
    data: &PartitionData,
    (now_ms, took_ms): (i64, i64),
    copied: &mut CopiedRecords,
) -> Result<(), Problem> {
    match E::try_from_code(data.error_code) {
        Some(E::TopicAuthorizationFailed) => return Err(Problem::Stop(super::topics::DENIED.to_owned())),
        Some(error) => return Err(Problem::Error(format!("Fetch: {error:?}"))),
        None => {}
    }
    let end = Offset(cursor.end);
    let taken = cursor.take(Fetched { took_ms, ..fetched(data) }, now_ms)?;
    if cursor.end > end.0 {
        copied.ends.push((of, end));
        copied.batches.extend(taken.batches.iter().map(|batch: &RecordBatch| Batch::new(of, batch)));
        copied.starts.extend(taken.start.map(|start| Trim { of, to: Offset(start) }));
    }
    Ok(())
}

/// Converts a partition of a response.
pub(super) fn fetched(data: &PartitionData) -> Fetched {
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| AbortedTransaction { producer_id: it.producer_id.0, first_offset: it.first_offset });
    let (high_watermark, stable) = (data.high_watermark, data.last_stable_offset);
    Fetched {
        records: data.records.clone().unwrap_or_default(),
        aborted: aborted.collect(),
        high_watermark,
        last_stable_offset: if stable < 0 { high_watermark } else { stable },
        log_start_offset: Some(data.log_start_offset).filter(|start| *start >= 0),
        took_ms: 0,
    }
}
