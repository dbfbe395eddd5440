//! A segment's files in Kafka's format: the record batches, the offset index and the time index.

pub(super) mod offset_index;
pub(super) mod segment;
pub(super) mod time_index;
pub(super) mod walk;
