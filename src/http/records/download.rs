//! Returns the whole key or value of one record, as an attachment.

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use tokio::sync::Semaphore;

use super::decoder::{Decoder, bytes_of, name_of};
use super::problem::Problem;
use super::query::{Parameters, existing, missing, readable};
use crate::api::fetch::browser::Browser;
use crate::http::body;
use crate::read::SegmentError;
use crate::schemas::decode::{Choice, Decoded, Format, Part};
use crate::types::TopicPartition;
use crate::types::records::owned::{OwnedRecord, OwnedRecords, Unreadable};

const DOWNLOAD_BYTES_MAX: usize = 32 << 20;

/// The memory of the downloads that their clients have not read yet.
static UNSENT: Semaphore = Semaphore::const_new(2 * DOWNLOAD_BYTES_MAX);

pub(super) struct Download {
    topic: String,
    partition: i32,
    offset: i64,
    part: Part,
    /// `None` for the stored bytes.
    format: Option<Choice>,
    reads_tiered: bool,
}

impl Download {
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let given = Parameters::parse(query, "topic, partition, offset, part, format, tiered")?;
        let is_raw = given.text("format")?.is_none_or(|format| format.trim().eq_ignore_ascii_case("raw"));
        Ok(Self {
            topic: given.text("topic")?.ok_or_else(|| missing("topic"))?.trim().to_owned(),
            partition: given.number("partition")?.ok_or_else(|| missing("partition"))?,
            offset: given.number("offset")?.ok_or_else(|| missing("offset"))?,
            part: given.part()?,
            format: if is_raw { None } else { Some(given.format("format")?) },
            reads_tiered: given.flag("tiered")?,
        })
    }

    pub fn respond<'a>(&'a self, browser: &Browser, mut decoder: Decoder<'a>) -> Result<Response, Problem> {
        let (record, part) = (self.read(browser)?, name_of(self.part));
        let content = record.content().map_err(|why| match why {
            Unreadable::Malformed => Problem::new(StatusCode::UNPROCESSABLE_ENTITY, why.to_string()),
            _ => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, why.to_string()),
        })?;
        let raw = bytes_of(&content, self.part).ok_or_else(|| Problem::not_found(format!("the {part} is null")))?;
        let decoded =
            self.format.and_then(|it| decoder.decode(&self.topic, &content, (self.part, it), DOWNLOAD_BYTES_MAX));
        decoder.check_loaded()?;
        let (bytes, extension) = match decoded {
            // A slice would keep the whole batch in memory.
            None => (raw.to_vec(), "bin"),
            Some(Decoded { error: Some(why), .. }) if self.format != Some(Choice::Auto) => {
                return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, why));
            }
            Some(Decoded { is_cut: true, .. }) => {
                let message = "the decoded text is too large; download the bytes with format=raw";
                return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            }
            Some(Decoded { format: Format::Text | Format::Hex, text, .. }) => (text.into_bytes(), "txt"),
            Some(Decoded { text, .. }) => (text.into_bytes(), "json"),
        };
        let share = UNSENT.try_acquire_many(bytes.len() as u32);
        let share = share.map_err(|_| Problem::unavailable("too many large downloads are in progress"))?;
        // The name of an existing topic needs no escaping.
        let Self { topic, partition, offset, .. } = self;
        let attachment = format!("attachment; filename=\"{topic}-{partition}-{offset}-{part}.{extension}\"");
        let headers = [
            (CONTENT_TYPE, "application/octet-stream"),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (CONTENT_DISPOSITION, attachment.as_str()),
        ];
        Ok((headers, body::holding(bytes.into(), Some(share))).into_response())
    }

    fn read(&self, browser: &Browser) -> Result<OwnedRecord, Problem> {
        let topic = readable(browser, &self.topic)?;
        let topic = existing(&self.topic, topic.as_deref(), Some(self.partition))?.id;
        let (of, offsets) =
            (TopicPartition { topic, partition: self.partition }, self.offset..self.offset.saturating_add(1));
        let read = match browser.read(of, offsets.clone(), 0, self.reads_tiered) {
            Ok(Some(read)) => Some(read),
            Ok(None) => return Err(Problem::not_found("this offset is only in the object store; add tiered=true")),
            Err(SegmentError::OffsetOutOfRange | SegmentError::UnknownPartition) => None,
            Err(error) => return Err(error.into()),
        };
        let record = read.and_then(|it| OwnedRecords::new(it.batches.first()?, &offsets, DOWNLOAD_BYTES_MAX).next());
        record.ok_or_else(|| Problem::not_found(format!("this node has no committed record at offset {}", self.offset)))
    }
}
