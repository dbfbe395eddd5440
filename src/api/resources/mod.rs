//! Topics, groups and their settings, as far as the handlers of several subjects check and describe them.

pub(super) mod faults;
pub(crate) mod folders;
pub(super) mod groups;
pub(super) mod level;
pub(super) mod long_lists;
pub(super) mod mirrors;
pub(super) mod registry;
pub(super) mod replicas;
pub(super) mod tiering;
pub(super) mod values;

use uuid::Uuid;

use crate::types::TopicId;

/// Kafka's `ConfigResource.Type`.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS: Kafka's `AclOperation` codes as bits.
pub(super) const TOPIC_OPERATIONS: i32 = 1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;

/// Returns a random topic id. As with Kafka's `Uuid.randomUuid`, its text form never starts with `-`, which command
/// lines would take for an option.
pub fn fresh_topic_id() -> TopicId {
    /// The value of `-` in base64url, Kafka's text form. The first character encodes the first six bits.
    const DASH: u8 = 62;
    loop {
        let bytes = *Uuid::new_v4().as_bytes();
        if bytes[0] >> 2 != DASH {
            return TopicId(bytes);
        }
    }
}
