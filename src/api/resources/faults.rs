//! Errors with a message, which the topic and config APIs return for each resource.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;

use crate::api::errors::told;

/// An error code with its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::api) struct Fault {
    pub code: i16,
    pub message: String,
}

/// Kafka's message for NOT_CONTROLLER.
pub(in crate::api) const NOT_CONTROLLER: &str = "This is not the correct controller for this cluster.";

/// The longest error message, in bytes.
pub(in crate::api) const MESSAGE_BYTES_MAX: usize = 1_024;

pub(in crate::api) fn fault(api: ApiKey, error: E, message: impl Into<String>) -> Fault {
    let mut message: String = message.into();
    // A message may quote a name of 32 KiB, and would then exceed the protocol's limit for strings.
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    // Every element of a request may have a message, and all stay in memory until the response is sent.
    message.shrink_to_fit();
    Fault { code: told(error, api), message }
}

/// Checks a topic name like Kafka's `Topic.validate`.
///
/// # Errors
/// Kafka's message for the violated rule.
pub fn check_name(name: &str) -> Result<(), String> {
    crate::config::topic_name::check(name)
}
