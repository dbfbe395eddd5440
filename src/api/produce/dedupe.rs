//! Extracts the keys of a batch for a deduplicated topic, and prepares a copy without the known duplicates.
//!
//! Decompression, hashing and recompression happen here, outside the leader's lock. The leader still makes its own
//! check, and has the batch rewritten only if it finds other duplicates.

use kafka_protocol::error::ResponseError as E;

use super::validate::Rejected;
use crate::api::Call;
use crate::config::limits::{DEDUPE_RECORDS_MAX, DEDUPE_UNPACKED_BYTES_MAX};
use crate::types::keys::{KeysFault, without};
use crate::types::settings::TopicSettings;
use crate::types::{RecordBatch, SentKeys, TopicPartition};

/// Returns the keys of a batch, or None if the topic is not deduplicated or no record has the deduplication header.
///
/// # Errors
/// If the records cannot be read, or are too many.
pub(super) fn of(
    call: &Call<'_>,
    transactional_id: Option<&str>,
    (to, settings): (TopicPartition, &TopicSettings),
    batch: &RecordBatch,
) -> Result<Option<SentKeys>, Rejected> {
    // A transaction's duplicates are known only when it commits.
    let prepare =
        |keys: SentKeys| if transactional_id.is_none() { prepared(call, to, settings, batch, keys) } else { keys };
    Ok(keys(to, settings, batch)?.map(prepare))
}

/// Does what [`of`] does, without preparing a copy.
pub(super) fn keys(
    to: TopicPartition,
    settings: &TopicSettings,
    batch: &RecordBatch,
) -> Result<Option<SentKeys>, Rejected> {
    let Some(header) = &settings.dedupe_header else { return Ok(None) };
    let found = SentKeys::of(batch, (to.topic, header), DEDUPE_RECORDS_MAX, DEDUPE_UNPACKED_BYTES_MAX);
    found.map_err(|fault| match fault {
        KeysFault::Malformed => Rejected::new(E::InvalidRecord, fault.to_string()),
        KeysFault::TooLarge => Rejected::new(E::MessageTooLarge, fault.to_string()),
    })
}

/// Rebuilds the batch without the records whose keys are already stored. If neither the first nor the last key is
/// stored, the batch is not a replay. The other keys are then looked up only if it is compressed, because all later
/// entries wait while the leader has such a batch rewritten.
fn prepared(
    call: &Call<'_>,
    to: TopicPartition,
    settings: &TopicSettings,
    batch: &RecordBatch,
    keys: SentKeys,
) -> SentKeys {
    let dropped: Vec<u32> = call.api.log.read(|machine| {
        let window = machine.dedupe().window(to, call.api.log.now().wall_ms, settings.dedupe_window_ms);
        let is_stored = |delta: usize| keys.keys.get(delta).is_some_and(|key| window.find(&key).is_some());
        if batch.codec() == 0 && !is_stored(0) && !is_stored(keys.keys.len() - 1) {
            return keys.repeats.clone();
        }
        let mut repeats = keys.repeats.iter().peekable();
        let is_duplicate = |(delta, key): (u32, Option<crate::types::Key>)| {
            let repeats = repeats.next_if_eq(&&delta).is_some();
            (repeats || key.is_some_and(|key| window.find(&key).is_some())).then_some(delta)
        };
        (0u32..).zip(keys.keys.iter()).filter_map(is_duplicate).collect()
    });
    let partly = !dropped.is_empty() && dropped.len() < keys.keys.len();
    let rest = partly.then(|| without(batch, &dropped, DEDUPE_UNPACKED_BYTES_MAX).ok()).flatten();
    SentKeys { prepared: rest.map(|rest| (dropped, rest)), ..keys }
}
