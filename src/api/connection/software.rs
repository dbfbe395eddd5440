//! Tells from a client's ApiVersions request whether it can be trusted to come back from a follower.

use crate::api::Caller;
use crate::leader::request::software::Library;

/// How a client behaves when the follower that it reads from fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::api) enum Returns {
    /// Some such clients ignore redirects, and others stay with a dead node.
    #[default]
    Unknown,
    /// It returns to the leader by itself.
    Always,
    /// It stays until the leader epoch rises.
    WithNewEpoch,
    /// A refused fetch brings it back, but it repeats a refused ListOffsets for five minutes (librdkafka's #4616).
    OnlyByFetch,
    /// It may be a renamed client of either of the last two kinds.
    Unrecognised,
}

impl Returns {
    pub fn of(caller: &Caller, version: &str) -> Self {
        let library = caller.library();
        let (first, older) = match library {
            // Earlier versions stay with an offline replica (KAFKA-14379).
            Library::Java => ([3, 4, 0], Self::Unknown),
            Library::FranzGo => ([1, 22, 4], Self::WithNewEpoch),
            Library::Librdkafka => ([2, 6, 1], Self::OnlyByFetch),
            Library::Unrecognised => return Self::Unrecognised,
            Library::Sarama | Library::KafkaPython | Library::KafkaJs | Library::Unnamed => return Self::Unknown,
        };
        if library.version(version) >= first { Self::Always } else { older }
    }

    /// Returns whether it may stay with a lost follower until the leader epoch rises.
    pub fn needs_new_epoch(self) -> bool {
        matches!(self, Self::WithNewEpoch | Self::Unrecognised)
    }

    /// Returns whether it may send ListOffsets to its follower, and stay there when that is refused.
    pub fn lists_offsets_on_follower(self) -> bool {
        matches!(self, Self::OnlyByFetch | Self::Unrecognised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_are_known_to_leave_a_dead_follower_are_trusted() {
        for (name, version, expected) in [
            ("apache-kafka-java", "4.4.0", Returns::Always),
            ("apache-kafka-java", "3.3.1", Returns::Unknown),
            ("apache-kafka-java", "7.6.1-ccs", Returns::Always),
            ("apache-kafka-java", "6.2.0-ce", Returns::Unknown),
            ("apache-kafka-java", "unknown", Returns::Unknown),
            ("librdkafka", "2.6.1", Returns::Always),
            ("librdkafka", "2.6.0", Returns::OnlyByFetch),
            ("karafka", "v2.7.0-rdkafka-ruby-v0.17.0-librdkafka-v2.4.0", Returns::OnlyByFetch),
            ("shipping", "9.0.0", Returns::Unrecognised),
            ("confluent-kafka-python", "2.16.1-rdkafka-2.16.1", Returns::Always),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", Returns::Always),
            ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0", Returns::Always),
            ("kgo", "v1.22.4", Returns::Always),
            ("kgo", "1.23.0", Returns::Always),
            ("kgo", "v1.22.3", Returns::WithNewEpoch),
            ("sarama", "v1.61.0", Returns::Unknown),
        ] {
            let mut caller = Caller::this_node();
            caller.set_software(name, version);
            assert_eq!(Returns::of(&caller, version), expected, "{name} {version}");
        }
    }
}
