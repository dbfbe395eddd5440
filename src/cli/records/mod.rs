//! `katomic topic produce` and `katomic topic consume`, and what they share: batches, formats and positions.

pub(super) mod batch;
pub(super) mod consume;
pub(super) mod format;
mod input;
pub(super) mod position;
pub(super) mod produce;
mod sender;

/// Returns the wall clock in milliseconds since 1970.
pub(super) fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
