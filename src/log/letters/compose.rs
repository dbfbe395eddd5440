//! Builds a batch of dead letters with Kafka's headers (KIP-1191).

use std::sync::Arc;

use bytes::Bytes;

use crate::segments::{SegmentError, Segments, Span};
use crate::state::Machine;
use crate::state::command::Batch;
use crate::state::command::queue::Letters;
use crate::state::queues::Debt;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::read_from;
use crate::types::records::writer::{Builder, Content, Origin};
use crate::types::varint::{put_signed, put_sized};
use crate::types::{Offset, PartitionId, TopicPartition};

/// The most letters of one batch, and the size at which it takes no more.
const LETTERS_MAX: usize = 500;
const BATCH_BYTES: usize = 256 << 10;
/// The most that a record takes besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 20;
/// A snappy block may be this large, however small the record in it is.
const UNPACKED_BYTES_MAX: usize = 32 << 20;

const HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];
/// Kafka's values of the last header, which consumers may compare with.
const REJECTED: &str = "Offset rejected by client.";
const EXHAUSTED: &str = "Offset delivery count exceeded the threshold.";

/// The header that says why a letter lacks the copy that its group asks for, and its values.
const COPY_MISSING: &str = "__dlq.errors.copy.missing";
const DELETED: &str = "The record was deleted.";
const TOO_LARGE: &str = "The record is too large for the dead-letter topic.";
const UNREADABLE: &str = "The record is too large to decompress, or damaged.";
/// Precedes the name of the header by which the record's topic deduplicates. Under its own name, the id would make that
/// topic drop a replay of the letter.
const ORIGINAL: &str = "__dlq.original.";

/// A record to copy, or why there is none.
type Original<'a> = Result<Content<'a>, &'static str>;

/// The first debts of a queue, and all else that their letters need of the state.
pub(super) struct Order {
    group: Arc<str>,
    topic: String,
    dedupe_header: Option<String>,
    of: TopicPartition,
    to: TopicPartition,
    debts: Vec<(i64, Debt)>,
    copies: bool,
    bytes_max: usize,
    codec: i16,
}

pub(super) enum Unwritten {
    Evicted,
    Failed(String),
}

/// The letters for the first debts of an order.
#[derive(Default)]
struct Draft {
    builder: Builder,
    count: usize,
    is_full: bool,
}

impl Order {
    pub fn of(machine: &Machine, (id, of): (&Arc<str>, TopicPartition), prefix: &str, node_max: u32) -> Option<Self> {
        let group = machine.share_groups().get(id)?;
        let (target, queue) = (machine.letter_target(group, prefix).ok()?, group.queue(of)?);
        let debts = queue.owed.iter().flat_map(|(offsets, debt)| offsets.map(|offset| (offset, *debt)));
        let source = machine.topics().get(of.topic)?;
        Some(Self {
            group: id.clone(),
            topic: source.name.clone(),
            dedupe_header: source.settings.dedupe_header.as_deref().map(str::to_owned),
            of,
            to: TopicPartition { topic: target.id, partition: of.partition % target.partitions.len() as PartitionId },
            debts: Some(debts.take(LETTERS_MAX).collect::<Vec<_>>()).filter(|debts| !debts.is_empty())?,
            copies: group.copies_records(),
            bytes_max: machine.batch_bytes_max().min(target.message_bytes_max(machine.configs(), node_max) as usize),
            codec: target.packing().map_or(0, |choice| choice.codec),
        })
    }

    /// Returns at least one letter. It may block on the disk, or on the object store.
    pub fn compose(self, segments: &Segments, may_download: bool, now_ms: i64) -> Result<Letters, Unwritten> {
        let mut draft = Draft::default();
        while let Some(mut offset) = self.next_offset(&draft) {
            let (count, stored) = (draft.count, self.read(segments, offset, may_download));
            let stored = match stored {
                Ok(stored) => stored,
                Err(_) if count > 0 => break,
                Err(error) => return Err(error),
            };
            let bytes_max = self.bytes_max.max(UNPACKED_BYTES_MAX);
            let read = read_from(("", 0), stored, &mut AbortedFilter::default(), &mut offset, bytes_max, |record| {
                if self.next_offset(&draft) == Some(record.offset) {
                    self.add(&mut draft, Ok(record.content));
                }
                self.next_offset(&draft).is_some_and(|next| next > record.offset)
            });
            if draft.count == count && !draft.is_full {
                self.add(&mut draft, Err(if read.is_ok() { DELETED } else { UNREADABLE }));
            }
        }
        let batch = draft.builder.finish(Origin { codec: self.codec, ..Origin::anonymous(now_ms) });
        let offsets = self.debts[..draft.count].iter().map(|(offset, _)| *offset).collect();
        Ok(Letters {
            group: self.group,
            of: self.of,
            offsets,
            batch: Batch::new(self.to, &batch.map_err(Unwritten::Failed)?),
        })
    }

    fn next_offset(&self, draft: &Draft) -> Option<i64> {
        self.debts.get(draft.count).filter(|_| !draft.is_full).map(|(offset, _)| *offset)
    }

    /// Returns the batch with an offset. It is empty if the record is gone, or is not to be copied.
    fn read(&self, segments: &Segments, from: i64, may_download: bool) -> Result<Bytes, Unwritten> {
        let (pin, span) = (segments.pin(), Span { from, until: from + 1, bytes_max: 0, at_least_one: true });
        let Some(visible) = pin.visible().filter(|_| self.copies) else { return Ok(Bytes::new()) };
        let local = segments.read_local(self.of, visible, span).transpose();
        drop(pin);
        let read = match local {
            Some(read) => read.map(|(batches, _)| batches),
            None if may_download => segments.read_archived(self.of, Offset(from), 0, 0),
            None => return Err(Unwritten::Evicted),
        };
        match read {
            Ok(batches) => batches.concat().map_err(|error| Unwritten::Failed(error.to_string())),
            Err(SegmentError::OffsetOutOfRange | SegmentError::UnknownPartition) => Ok(Bytes::new()),
            Err(error) => Err(Unwritten::Failed(error.to_string())),
        }
    }

    /// Adds the next letter, unless it must begin another batch.
    fn add(&self, draft: &mut Draft, original: Original<'_>) {
        let encoded_headers = &self.headers(self.debts[draft.count], original);
        let (key, value) = original.map(|it| (it.key, it.value)).unwrap_or_default();
        let letter = Content { key, value, encoded_headers };
        let bytes = letter.size_bytes() + RECORD_OVERHEAD_BYTES;
        if original.is_ok() && HEADER_BYTES + bytes > self.bytes_max {
            self.add(draft, Err(TOO_LARGE));
        } else if draft.count > 0 && draft.builder.size_bytes() + bytes > self.bytes_max.min(BATCH_BYTES) {
            draft.is_full = true;
        } else {
            draft.builder.push(letter);
            draft.count += 1;
        }
    }

    /// Encodes the record's own headers, and then the letter's. Those of an earlier letter are replaced.
    fn headers(&self, (offset, debt): (i64, Debt), original: Original<'_>) -> Vec<u8> {
        let [partition, offset, deliveries] =
            [self.of.partition.into(), offset, debt.deliveries.into()].map(|it| it.to_string());
        let message = if debt.is_rejected { REJECTED } else { EXHAUSTED };
        let values: [&str; 6] = [&self.topic, &partition, &offset, &self.group, &deliveries, message];
        let is_kept = |name: &[u8]| !HEADERS.iter().chain([&COPY_MISSING]).any(|known| known.as_bytes() == name);
        let own = || original.iter().flat_map(Content::headers).filter(|(name, _)| is_kept(name));
        let (mut out, missing) = (Vec::new(), original.err().filter(|_| self.copies));
        put_signed(&mut out, (own().count() + HEADERS.len() + usize::from(missing.is_some())) as i64);
        let mut put = |name: &[u8], value: Option<&[u8]>| {
            put_sized(&mut out, Some(name));
            put_sized(&mut out, value);
        };
        for (name, value) in own() {
            match self.dedupe_header.as_ref().filter(|id| id.as_bytes() == name) {
                Some(id) => put(format!("{ORIGINAL}{id}").as_bytes(), value),
                None => put(name, value),
            }
        }
        HEADERS.iter().zip(values).for_each(|(name, value)| put(name.as_bytes(), Some(value.as_bytes())));
        missing.into_iter().for_each(|why| put(COPY_MISSING.as_bytes(), Some(why.as_bytes())));
        out
    }
}
