//! Tells from a client's ApiVersions request whether it can be trusted to come back from a follower.

use crate::api::Caller;

/// The software name of franz-go.
pub(in crate::api) const FRANZ_GO: &str = "kgo";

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
}

impl Returns {
    pub fn of(caller: &Caller, version: &str) -> Self {
        // Wrappers send `2.16.1-rdkafka-2.16.1`, with their own version first.
        let own = version.rsplit("rdkafka-").next().unwrap_or(version).trim_start_matches('v');
        let numbers: Vec<u32> = own.split(['.', '-']).take(3).map_while(|part| part.parse().ok()).collect();
        let (first, older): (&[u32], _) = match &*caller.software {
            // Confluent's 7.4 is Apache Kafka's 3.4. Earlier versions stay with an offline replica (KAFKA-14379).
            "apache-kafka-java" if own.ends_with("-ccs") || own.ends_with("-ce") => (&[7, 4], Self::Unknown),
            "apache-kafka-java" => (&[3, 4], Self::Unknown),
            FRANZ_GO => (&[1, 22, 4], Self::WithNewEpoch),
            _ if caller.is_librdkafka() || version.contains("rdkafka-") => (&[2, 3], Self::Unknown),
            _ => return Self::Unknown,
        };
        if numbers.as_slice() >= first { Self::Always } else { older }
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
            ("librdkafka", "2.3.0", Returns::Always),
            ("librdkafka", "2.0.2", Returns::Unknown),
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
