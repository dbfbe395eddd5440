//! Writes fetched records as the JSON list of one response, within its byte limit and the memory that is free.

use base64::Engine;
use kafka_protocol::messages::fetch_response::PartitionData;
use metrics::counter;
use serde_json::value::RawValue;

use super::errors::unreadable;
use super::media::Format;
use crate::http::body::{self, Share};
use crate::http::json::BASE64;
use crate::http::reply::{Failure, Reply};
use crate::types::records::aborted::AbortedTransaction;
use crate::types::records::reader::{Record, read_from};

/// The size of a response at which it takes no further record.
pub(super) const PAGE_BYTES_MAX: usize = 16 << 20;
/// The most that one record, or one snappy block, may decompress to.
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// More than the names, numbers and punctuation of one record.
const FIELD_BYTES_MAX: usize = 128;

/// Why a partition's records were not all taken.
pub(super) enum Stop {
    /// The page has reached a limit.
    Full,
    /// The next record needs a share of this size, which is not free.
    Memory(usize),
    Failed(Failure),
}

/// A response that is being filled.
pub(super) struct Page {
    format: Format,
    text: Vec<u8>,
    records: u64,
    /// How many more bytes of keys and values it takes. The first record may have more.
    room: usize,
    /// The size of the fetch, which the same share covers.
    fetched_bytes: usize,
}

impl Page {
    pub fn new(format: Format, max_bytes: usize, fetched_bytes: usize) -> Self {
        Self { format, text: Vec::new(), records: 0, room: max_bytes, fetched_bytes }
    }

    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Returns the size that its text is expected to reach.
    pub fn expected_bytes(&self) -> usize {
        self.fetched_bytes.min(self.room) * 3 / 2
    }

    /// Adds a partition's records from the offset `next` on, and moves `next` past them.
    pub fn add(
        &mut self,
        place: (&str, i32),
        data: &PartitionData,
        next: &mut i64,
        share: &mut Share,
    ) -> Result<(), Stop> {
        let (opening, mut result) = (format!(r#"{{"topic":{},"key":"#, serde_json::Value::from(place.0)), Ok(()));
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted =
            aborted.map(|it| AbortedTransaction { producer_id: it.producer_id.0, first_offset: it.first_offset });
        let batches = data.records.clone().unwrap_or_default();
        let read = read_from(place, batches, &mut aborted.collect(), next, DECOMPRESSED_BYTES_MAX, |record| {
            result = self.push(&opening, record, share);
            result.is_ok()
        });
        read.map_err(|why| Stop::Failed(unreadable(place, *next, &why))).and(result)
    }

    fn push(&mut self, opening: &str, record: &Record<'_>, share: &mut Share) -> Result<(), Stop> {
        let (key, value) = (record.content.key, record.content.value);
        let bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let end = self.text.len() + opening.len() + bytes / 3 * 4 + FIELD_BYTES_MAX;
        if !self.is_empty() && (bytes > self.room || end > PAGE_BYTES_MAX) {
            return Err(Stop::Full);
        }
        if let Some((field, _)) = [("key", key), ("value", value)].iter().find(|(_, it)| !self.can_hold(*it)) {
            let why = format!("the {field} is not JSON; read it in the binary format");
            return Err(Stop::Failed(unreadable((record.topic, record.partition), record.offset, &why)));
        }
        if end > self.text.capacity() {
            let capacity = (2 * self.text.capacity()).max(self.expected_bytes()).min(PAGE_BYTES_MAX).max(end);
            if !body::try_reserve(share, self.fetched_bytes + capacity) {
                return Err(Stop::Memory(self.fetched_bytes + capacity));
            }
            self.text.reserve_exact(capacity - self.text.len());
        }
        self.text.push(if self.is_empty() { b'[' } else { b',' });
        self.write_bytes(opening, key);
        self.write_bytes(r#","value":"#, value);
        self.write_number(r#","partition":"#, record.partition.into());
        self.write_number(r#","offset":"#, record.offset);
        self.text.push(b'}');
        (self.records, self.room) = (self.records + 1, self.room.saturating_sub(bytes));
        Ok(())
    }

    fn can_hold(&self, bytes: Option<&[u8]>) -> bool {
        self.format == Format::Binary
            || bytes.is_none_or(|bytes| bytes.is_empty() || serde_json::from_slice::<&RawValue>(bytes).is_ok())
    }

    fn write_bytes(&mut self, before: &str, bytes: Option<&[u8]>) {
        self.text.extend_from_slice(before.as_bytes());
        match (bytes, self.format) {
            (None, _) | (Some([]), Format::Json) => self.text.extend_from_slice(b"null"),
            (Some(json), Format::Json) => self.text.extend_from_slice(json),
            (Some(bytes), Format::Binary) => {
                // The first and the last quote stay.
                let start = self.text.len() + 1;
                self.text.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
                BASE64.encode_slice(bytes, &mut self.text[start..]).expect("four characters hold three bytes");
            }
        }
    }

    fn write_number(&mut self, before: &str, number: i64) {
        self.text.extend_from_slice(before.as_bytes());
        serde_json::to_writer(&mut self.text, &number).expect("writing to memory cannot fail");
    }

    /// Returns the response, and reduces the share to its size.
    pub fn into_reply(mut self, share: &mut Share) -> Reply {
        counter!("katomic_http_proxy_records_total", "direction" => "fetched").increment(self.records);
        self.text.extend_from_slice(if self.is_empty() { b"[]\n" } else { b"]\n" });
        body::reduce(share, self.text.capacity());
        self.format.reply(self.text)
    }
}
